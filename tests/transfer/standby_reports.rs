//! Neither side of a pair hides what an operator must know: a standby that is gone, old data, or other settings.

use std::time::SystemTime;

use crate::harness::launch::restart;
use crate::harness::membership::operate;
use crate::harness::queries::wait_for_reply;
use crate::harness::standby::{start_standby, url_of};
use crate::harness::transfer::succeed;
use crate::harness::{Cluster, LIMIT, Node, eventually_with_backoff};

const LAG: &str = "kvorum_standby_lag_seconds";

#[test]
#[ignore = "long"]
fn every_node_of_a_source_says_that_its_standby_is_gone() {
    let source = Cluster::start(3, &[]);
    let mut standby = start_standby(1, &url_of([source.nodes[0].address()]), &["--groups", "2"]);
    let wait_until_all = |is_warned: bool| {
        for node in &source.nodes {
            let table = || operate(node, &["status"]).unwrap_or_else(|table| table);
            let agrees =
                || table().contains("standby LAGGING OR GONE") == is_warned && (gauge(node, LAG) > 30.0) == is_warned;
            eventually_with_backoff(LIMIT, || format!("{LAG} is {}\n{}", gauge(node, LAG), table()), agrees);
        }
    };
    wait_until_all(false);
    standby.nodes[0].kill();
    wait_until_all(true);
    standby.nodes[0].start();
    wait_until_all(false);
}

#[test]
#[ignore = "ci"]
fn ci_the_backup_of_a_standby_that_is_cut_off_is_as_old_as_its_data() {
    let mut source = Cluster::start(1, &[]);
    wait_for_reply(&source.nodes[0], "SET kept 1", "OK");
    let standby = start_standby(1, &url_of([source.nodes[0].address()]), &[]);
    assert!(!succeed(&source, &["backup", "source.rdb"]).contains("standby"));
    source.nodes[0].kill();
    let node = &standby.nodes[0];
    let cut_at = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs_f64();
    eventually_with_backoff(LIMIT, || node.log_tail(), || gauge(node, LAG) > 2.0);

    let printed = succeed(&standby, &["backup", "standby.rdb"]);
    assert!(printed.contains("is a standby, and the data is "), "{printed}");
    let recorded = || gauge(node, "kvorum_last_backup_timestamp_seconds");
    eventually_with_backoff(LIMIT, || node.log_tail(), || recorded() > 0.0);
    assert!((cut_at - 60.0..=cut_at + 0.5).contains(&recorded()), "{} and {cut_at}", recorded());
}

#[test]
#[ignore = "ci"]
fn ci_the_settings_that_differ_are_listed_even_when_the_source_is_lost() {
    let mut source = Cluster::start(1, &["--maxmemory-policy", "allkeys-lru"]);
    let mut standby = start_standby(1, &url_of([source.nodes[0].address()]), &[]);
    let expected = r#"maxmemory-policy is "noeviction" here, and "allkeys-lru" at the source"#;
    let table = || operate(&standby.nodes[0], &["status"]).unwrap_or_else(|table| table);
    eventually_with_backoff(LIMIT, table, || table().contains(expected));
    assert_eq!(table().matches(" at the source").count(), 1, "{}", table());
    source.nodes[0].kill();
    restart(&mut standby.nodes[0]);
    let printed = succeed(&standby, &["cluster", "promote", "--force", "--yes"]);
    assert!(printed.contains(expected), "{printed}");
    assert!(!succeed(&standby, &["cluster", "status"]).contains(" at the source"));
}

fn gauge(node: &Node, name: &str) -> f64 {
    let page = node.ask_http("/metrics");
    page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0.0)
}
