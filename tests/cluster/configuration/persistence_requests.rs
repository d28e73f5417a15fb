//! A request for persistence is honoured or refused, however it is spelled.

use crate::harness::launch::{check_refused, edit, node_with_file, restart};
use crate::harness::queries::wait_ready;
use crate::harness::requests::check;
use crate::harness::{Cluster, WAIT, eventually};

const OFF: &str = "save \"\"\nappendonly no\n";
const WAY_ROUND: &str = "start with a new data directory";

#[test]
#[ignore = "ci"]
fn ci_a_node_in_memory_refuses_a_file_under_which_redis_would_keep_the_keys() {
    let directory = tempfile::tempdir().unwrap();
    let (mut node, file) = node_with_file(directory.path(), OFF);
    node.start();
    wait_ready(&node);
    node.kill();
    let at_stop = format!("{OFF}shutdown-on-sigterm save");
    let mut before = OFF;
    for text in ["save 60 1\nappendonly no", "appendonly no", "hz 10", &at_stop, "save ''\nappendonly yes"] {
        edit(&file, std::mem::replace(&mut before, text), text);
        check_refused(&mut node, WAY_ROUND);
    }
    std::fs::remove_dir_all(directory.path().join("kvorum-data")).unwrap();
    node.start();
    wait_ready(&node);
    check(&mut node.connect(), &[("SET k kept", "OK")]);
    restart(&mut node);
    check(&mut node.connect(), &[("GET k", "kept")]);
    assert!(node.ask(&["CONFIG", "SET", "save", "60 1"]).text().contains("BGSAVE"));
    assert!(node.ask(&["CONFIG", "SET", "appendfsync", "no"]).text().contains("restart the nodes"));
}

#[test]
fn a_cluster_in_memory_refuses_flags_variables_and_commands_that_ask_for_persistence() {
    let mut cluster = Cluster::start(1, &["--storage", "memory"]);
    let address = cluster.nodes[0].address().to_string();
    for (name, value) in [("appendonly", "yes"), ("save", "60 1"), ("appendfsync", "always")] {
        let flag = format!("--{name}");
        let contradictory = cluster.add(&["--storage", "memory", &flag, value]);
        check_refused(&mut cluster.nodes[contradictory], "asks for persistence");
        let joiner = cluster.add(&["--join", &address]);
        cluster.nodes[joiner].set_environment(&format!("KVORUM_{}", name.to_uppercase()), value);
        check_refused(&mut cluster.nodes[joiner], WAY_ROUND);
    }
    let node = &cluster.nodes[0];
    for (name, value) in [("appendonly", "YES"), ("save", "1 1"), ("storage", "disk"), ("shutdown-on-sigint", "save")] {
        assert!(node.ask(&["CONFIG", "SET", name, value]).text().contains("kvorum import"), "{name}");
    }
    check(&mut node.connect(), &[("BGREWRITEAOF", "Background append only file rewriting started")]);
    assert!(node.ask(&["INFO", "persistence"]).text().contains("aof_rewrite_in_progress:0"));
    check(&mut node.connect(), &[("SHUTDOWN SAVE", "ERR with storage memory")]);
}

#[test]
#[ignore = "ci"]
fn ci_bgrewriteaof_takes_a_snapshot_that_covers_the_writes_before_it() {
    let mut cluster = Cluster::start(1, &["--groups", "2", "--cluster-enabled", "no"]);
    let node = &mut cluster.nodes[0];
    let value = "v".repeat(100_000);
    for round in 1..=2 {
        let field = |name: &str| -> u64 {
            let info = node.ask(&["INFO", "persistence"]).text();
            info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).unwrap()
        };
        let uncovered_bytes = || field("aof_current_size").saturating_sub(field("aof_base_size"));
        ["a", "b"].iter().for_each(|key| assert_eq!(node.ask(&["SET", key, &value]).text(), "OK"));
        assert!(uncovered_bytes() > 200_000);
        assert_eq!(node.ask(&["BGREWRITEAOF"]).text(), "Background append only file rewriting started");
        eventually(WAIT, || node.log(), || field("aof_rewrite_in_progress") == 0);
        assert!(uncovered_bytes() < 10_000);
        assert_eq!(field("aof_rewrites"), round);
    }
    restart(node);
    check(&mut node.connect(), &[("STRLEN a", "100000"), ("STRLEN b", "100000")]);
}
