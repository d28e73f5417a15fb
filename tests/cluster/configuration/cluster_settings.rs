//! Cluster-wide settings on real nodes: CONFIG SET and REWRITE, flags, restarts, joins and upgrades.

use std::fs;

use crate::harness::launch::restart;
use crate::harness::membership::{address, operate};
use crate::harness::queries::{setting, wait_ready};
use crate::harness::{Cluster, LIMIT, Node};

fn set(node: &Node, words: &[&str]) -> String {
    let mut connection = node.connect();
    connection.set_timeout(LIMIT);
    connection.call(&[&["CONFIG", "SET"], words].concat()).expect("the node answers").text()
}

#[track_caller]
fn check_everywhere(cluster: &Cluster, name: &str, value: &str) {
    let values: Vec<String> = cluster.nodes.iter().map(|node| setting(node, name)).collect();
    assert_eq!(values, vec![value; values.len()], "{name}");
}

fn add_flags(node: &mut Node, flags: &[&str]) {
    node.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
}

fn start_all(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
}

#[test]
#[ignore = "long"]
fn config_set_on_any_node_is_in_force_on_all_when_it_returns() {
    let cluster = Cluster::start(3, &["--lua-time-limit", "7000"]);
    check_everywhere(&cluster, "lua-time-limit", "7000");
    assert_eq!(set(&cluster.nodes[1], &["lua-time-limit", "60000"]), "OK");
    check_everywhere(&cluster, "lua-time-limit", "60000");
    for round in 1..=9 {
        let bytes = (round << 20).to_string();
        let samples = round.to_string();
        let words = ["MaxMemory", &format!("{round}mb"), "timeout", "77", "maxmemory-samples", &samples];
        assert_eq!(set(&cluster.nodes[round % 3], &words), "OK");
        check_everywhere(&cluster, "maxmemory", &bytes);
        check_everywhere(&cluster, "maxmemory-samples", &samples);
        if round == 1 {
            assert_eq!(cluster.nodes.iter().map(|node| setting(node, "timeout")).collect::<Vec<_>>(), ["0", "77", "0"]);
        }
    }
    for wrong in [["maxmemory", "1gb", "timeout", "x"], ["timeout", "5", "maxmemory", "101%"]] {
        assert!(set(&cluster.nodes[0], &wrong).starts_with("ERR CONFIG SET failed"));
    }
    check_everywhere(&cluster, "maxmemory", "9437184");
    check_everywhere(&cluster, "timeout", "77");

    let events = operate(&cluster.nodes[2], &["events"]).unwrap();
    assert!(events.contains("maxmemory is set to 9437184, maxmemory-samples is set to 9"), "{events}");
    assert!(events.contains(&format!("CONFIG SET on {}", address(&cluster.nodes[0]))), "{events}");
}

#[test]
#[ignore = "long"]
fn a_restarted_node_answers_with_the_clusters_values_from_its_first_reply() {
    let mut cluster = Cluster::prepare(3, &["--maxmemory-policy", "allkeys-lru"]);
    start_all(&mut cluster);
    cluster.nodes[2].kill();
    assert_eq!(set(&cluster.nodes[0], &["maxmemory-policy", "allkeys-weighted"]), "OK");
    // From its peers, since it missed the change.
    cluster.nodes[2].start();
    check_everywhere(&cluster, "maxmemory-policy", "allkeys-weighted");

    // From its own directory, since it is alone.
    assert_eq!(set(&cluster.nodes[1], &["maxmemory-policy", "volatile-weighted"]), "OK");
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes[..2] {
        node.start();
        assert_eq!(setting(node, "maxmemory-policy"), "volatile-weighted");
        node.kill();
    }
    start_all(&mut cluster);
    check_everywhere(&cluster, "maxmemory-policy", "volatile-weighted");
}

#[test]
#[ignore = "long"]
fn without_a_quorum_nothing_changes_and_the_error_says_so() {
    let mut cluster = Cluster::start(3, &[]);
    // The first node founded the meta group, so it leads and would keep an entry in its log.
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    let error = set(&cluster.nodes[0], &["timeout", "77", "maxmemory", "1gb"]);
    assert!(error.contains("needs a quorum of the meta group; nothing was changed"), "{error}");
    assert_eq!(set(&cluster.nodes[0], &["maxclients", "99"]), "OK");

    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    assert_eq!(set(&cluster.nodes[0], &["maxmemory-samples", "7"]), "OK");
    check_everywhere(&cluster, "maxmemory", "0");
    check_everywhere(&cluster, "timeout", "0");
}

#[test]
#[ignore = "long"]
fn a_flag_counts_at_founding_and_when_it_changes_but_not_when_it_is_repeated_absent_or_a_joiners() {
    let mut cluster = Cluster::prepare(3, &[]);
    add_flags(&mut cluster.nodes[2], &["--maxmemory", "1000"]);
    start_all(&mut cluster);
    check_everywhere(&cluster, "maxmemory", "1000");

    assert_eq!(set(&cluster.nodes[0], &["maxmemory", "2000"]), "OK");
    restart(&mut cluster.nodes[2]);
    check_everywhere(&cluster, "maxmemory", "2000");

    cluster.nodes[2].replace_flag("--maxmemory", "3000");
    restart(&mut cluster.nodes[2]);
    check_everywhere(&cluster, "maxmemory", "3000");

    cluster.nodes[2].remove_flag("--maxmemory");
    restart(&mut cluster.nodes[2]);
    check_everywhere(&cluster, "maxmemory", "3000");

    let flags = ["--join", &address(&cluster.nodes[0]), "--maxmemory", "4000", "--maxmemory-samples", "9"];
    let joiner = cluster.add(&flags);
    cluster.nodes[joiner].start();
    wait_ready(&cluster.nodes[joiner]);
    restart(&mut cluster.nodes[joiner]);
    check_everywhere(&cluster, "maxmemory", "3000");
    check_everywhere(&cluster, "maxmemory-samples", "5");

    // A value that is given counts even if it is the default.
    cluster.nodes[1].set_environment("KVORUM_MAXMEMORY", "0");
    restart(&mut cluster.nodes[1]);
    check_everywhere(&cluster, "maxmemory", "0");
}

#[test]
#[ignore = "ci"]
fn ci_a_changed_flag_survives_a_crash_before_it_could_be_logged() {
    let mut cluster = Cluster::prepare(2, &[]);
    start_all(&mut cluster);
    cluster.nodes.iter_mut().for_each(Node::kill);
    add_flags(&mut cluster.nodes[0], &["--maxmemory", "1000"]);
    cluster.nodes[0].start();
    assert_eq!(setting(&cluster.nodes[0], "maxmemory"), "1000");
    cluster.nodes[0].kill();
    start_all(&mut cluster);
    check_everywhere(&cluster, "maxmemory", "1000");
}

#[test]
#[ignore = "ci"]
fn ci_a_rewritten_file_keeps_the_percentage_and_does_not_undo_a_later_change() {
    let mut cluster = Cluster::prepare(1, &[]);
    let file = cluster.directory().join("kvorum.toml");
    fs::write(&file, "maxmemory = 1000\n").unwrap();
    let node = &mut cluster.nodes[0];
    add_flags(node, &["--config", file.to_str().unwrap()]);
    node.start();
    wait_ready(node);
    let bytes_of = |percent| {
        assert_eq!(set(node, &["maxmemory", percent]), "OK");
        setting(node, "maxmemory").parse::<u64>().unwrap()
    };
    let all = bytes_of("100%");
    let half = bytes_of("50%");
    assert!(all > 64 << 20 && half == all / 2, "{all} {half}");
    assert_eq!(node.ask(&["CONFIG", "REWRITE"]).text(), "OK");
    assert_eq!(fs::read_to_string(&file).unwrap(), "maxmemory = \"50%\"\n");

    assert_eq!(set(node, &["maxmemory", "2000"]), "OK");
    restart(node);
    assert_eq!(setting(node, "maxmemory"), "2000");
    fs::write(&file, "maxmemory = 1000\n").unwrap();
    restart(node);
    assert_eq!(setting(node, "maxmemory"), "1000");
}
