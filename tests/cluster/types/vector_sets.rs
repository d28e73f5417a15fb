//! The graph that a node derives from a large vector set. The transcripts cover the replies.

use crate::harness::{Cluster, LONG_WAIT, eventually};

const FILL: &str = "for n = 1, 8200 do redis.call('VADD', KEYS[1], 'VALUES', 2, n, 4000, n, 'NOQUANT', 'M', 4) end";

#[test]
#[ignore = "long"]
fn a_search_starts_a_graph_that_hides_no_write_counts_as_memory_and_goes_with_its_key() {
    let cluster = Cluster::start(1, &["--cluster-enabled", "no", "--appendfsync", "no"]);
    let mut connection = cluster.nodes[0].connect();
    connection.set_timeout(LONG_WAIT);
    let used_bytes = || -> u64 {
        let info = cluster.nodes[0].ask(&["INFO", "memory"]).text();
        info.lines().find_map(|line| line.strip_prefix("used_memory:")?.parse().ok()).expect("INFO has it")
    };
    let empty_bytes = used_bytes();
    connection.call(&["EVAL", FILL, "1", "k"]).unwrap();
    let mut ask = |line: &str| connection.call(&line.split(' ').collect::<Vec<_>>()).expect("answers").text();
    let data_bytes = used_bytes();
    let opposite = "VSIM k VALUES 2 -1 -1 COUNT 1 EF 5";
    assert_eq!(ask(opposite), "1");
    eventually(LONG_WAIT, || "a graph is built".to_owned(), || used_bytes() > data_bytes + 300_000);
    for name in ["7", "new"] {
        ask(&format!("VADD k VALUES 2 -1 -1 {name} NOQUANT M 4"));
        assert_eq!(ask(opposite), name);
        assert_eq!(ask(&format!("VREM k {name}")), "1");
        assert_ne!(ask(opposite), name);
    }
    ask("DEL k");
    eventually(LONG_WAIT, || "the graph is freed".to_owned(), || used_bytes() < empty_bytes + 100_000);
}
