//! Text that users choose can neither break /metrics, INFO or the log, nor grow them without limit.

use std::collections::BTreeSet;

use crate::harness::http_client::get;
use crate::harness::queries::say;
use crate::harness::{Cluster, Node};

const FAIL: &str = "return {err = ARGV[1] .. ' x'}";

/// The codes and their counts, which /metrics and INFO must agree on.
fn error_counts(node: &Node) -> Vec<String> {
    let page = String::from_utf8(get(node, "/metrics").body).expect("text");
    let series = page.lines().filter_map(|line| line.strip_prefix("kvorum_error_replies_total{error=\""));
    let counts: Vec<_> = series.map(|line| line.replace("\"} ", ":count=")).collect();
    let info = say(node, "INFO errorstats");
    assert_eq!(info.lines().skip(1).map(|line| line.replacen("errorstat_", "", 1)).collect::<Vec<_>>(), counts);
    assert_eq!(counts.iter().filter_map(|line| line.split(':').next()).collect::<BTreeSet<_>>().len(), counts.len());
    counts
}

#[test]
fn the_error_codes_of_scripts_make_distinct_series_up_to_a_limit() {
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    let mut client = cluster.nodes[0].connect();
    say(node, "CONFIG RESETSTAT");
    for code in ["no-stock", "no.stock", "no:stock", "no\"stock", "no\\stock", "no\x1cstock", ""] {
        client.call(&["EVAL", FAIL, "0", code]).unwrap();
    }
    assert_eq!(error_counts(node), ["OTHER:count=1", "no-stock:count=1", "no.stock:count=1", "no_stock:count=4"]);
    for number in 0..200 {
        client.call(&["EVAL", FAIL, "0", &format!("{number}{}", "x".repeat(1000))]).unwrap();
    }
    say(node, "EVALSHA 0 0");
    let counts = error_counts(node);
    assert!(counts.len() == 129 && counts.iter().all(|line| line.len() <= 40), "{counts:?}");
    assert!(counts.contains(&"NOSCRIPT:count=1".to_owned()), "{counts:?}");
    assert!(say(node, "INFO stats").contains("total_error_replies:208\r"));
}

#[test]
fn line_breaks_in_names_and_paths_start_no_line() {
    let mut cluster = Cluster::prepare(1, &["--loglevel", "debug"]);
    let directory = cluster.directory().join("a\nforged");
    std::fs::create_dir(&directory).unwrap();
    std::fs::write(directory.join("kvorum.toml"), "").unwrap();
    let path = directory.display();
    cluster.nodes[0].flags.extend([format!("--config={path}/kvorum.toml"), format!("--dir={path}")]);
    cluster.nodes[0].start();
    cluster.wait_ready();
    let node = &cluster.nodes[0];
    assert_eq!(say(node, "SAVE"), "OK");
    for line in [
        "SET ? 1",
        "CLIENT SETNAME ?",
        "CLIENT SETINFO lib-name ?",
        "ACL SETUSER ?",
        "AUTH ? x",
        "?",
        "EVAL redis.log(3,ARGV[1]) 0 ?",
    ] {
        say(node, &line.replace('?', "a\r\nforged"));
    }
    assert!(node.log().contains("a\\nforged/dump.rdb"));
    for text in [node.log(), say(node, "INFO everything"), node.ask_http("/metrics")] {
        assert!(!text.contains("\nforged"), "{text}");
    }
}
