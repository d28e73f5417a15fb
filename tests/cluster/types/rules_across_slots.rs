//! Compaction rules between keys without a common hash tag. `time_series.rs` compares them with a model.

use crate::harness::flags::{PLAIN, SMALL_FILES};
use crate::harness::membership::{address, group_count, operate};
use crate::harness::requests::{connect, say};
use crate::harness::{Cluster, LONG_WAIT, eventually};

const RULE: &str = "TS.CREATE a ; TS.CREATE b LABELS kind sum ; TS.CREATERULE a b AGGREGATION sum 10";

#[test]
fn reads_and_watches_see_what_a_rule_does_in_another_key_slot() {
    let cluster = Cluster::start(1, PLAIN);
    let client = &mut connect(&cluster.nodes[0]);
    for (lines, replies) in [
        (RULE, "OK ; OK ; OK"),
        ("TS.MADD a 1 2 a 2 3 a 11 7 ; TS.GET b ; TS.GET b LATEST", "1 2 11 ; 0 5 ; 10 7"),
        ("TS.MRANGE - + LATEST WITHLABELS FILTER kind=sum", "b kind sum 0 5 10 7"),
        ("WATCH b ; TS.INCRBY a 1 TIMESTAMP 21 ; MULTI ; PING ; EXEC", "OK ; 21 ; OK ; QUEUED ; (nil)"),
        ("RENAME a {a}2 ; RENAMENX b c ; TS.DEL {a}2 1 1 ; TS.RANGE c - + LATEST", "OK ; 1 ; 1 ; 0 3 10 7 20 8"),
        ("SET c text ; TS.ADD {a}2 31 1 ; GET c", "OK ; 31 ; text"),
    ] {
        assert_eq!(say(client, lines), replies, "{lines}");
    }
}

#[test]
#[ignore = "long"]
fn rules_are_replayed_exactly_over_snapshots_that_were_taken_among_their_writes() {
    let mut cluster = Cluster::start(1, &[PLAIN, SMALL_FILES].concat());
    let for_all =
        |line: &str| (0..100).map(|pair| line.replace('#', &pair.to_string())).collect::<Vec<_>>().join(" ; ");
    say(
        &mut connect(&cluster.nodes[0]),
        &for_all("TS.CREATE a# ; TS.CREATE b# ; TS.CREATERULE a# b# AGGREGATION sum 1"),
    );
    let mut time = 0;
    let ballast = for_all(&format!("SET # {}", "x".repeat(1000)));
    for _ in 0..3 {
        let snapshot_count = || cluster.nodes[0].log().matches("wrote a snapshot").count();
        let client = &mut connect(&cluster.nodes[0]);
        let count_before = snapshot_count();
        while snapshot_count() == count_before || time < 2 {
            time += 1;
            assert!(time < 100_000, "no snapshot is written");
            say(client, &format!("{} ; {ballast}", for_all(&format!("TS.ADD a# {time} 1"))));
        }
        cluster.nodes[0].kill();
        cluster.nodes[0].start();
        cluster.wait_ready();
        let sums = say(&mut connect(&cluster.nodes[0]), &for_all("TS.RANGE b# - + LATEST AGGREGATION sum 1000000"));
        assert_eq!(sums, for_all(&format!("0 {time}")));
    }
}

#[test]
#[ignore = "ci"]
fn ci_such_rules_keep_the_cluster_at_one_group_and_are_named() {
    let mut cluster = Cluster::start(1, &["--replicas", "1"]);
    let client = &mut connect(&cluster.nodes[0]);
    assert_eq!(say(client, RULE), "OK ; OK ; OK");
    let joiner = cluster.add(&["--join", &address(&cluster.nodes[0])]);
    cluster.nodes[joiner].start();
    let first = &cluster.nodes[0];
    let named = r#"need one group: "a" to "b""#;
    let events = || operate(first, &["events"]).unwrap_or_default();
    eventually(LONG_WAIT, events, || events().contains(named));
    for (node, count) in cluster.nodes.iter().zip(["auto", "3"]) {
        let refusal = || node.ask(&["CLUSTER", "KVORUM", "SET-GROUPS", count]).text();
        eventually(LONG_WAIT, refusal, || refusal().contains(named));
    }
    assert_eq!(group_count(first), 1);
    // The half of a rule that a deletion leaves behind is no obstacle.
    assert_eq!(say(client, "DEL a"), "1");
    let set_groups = || first.ask(&["CLUSTER", "KVORUM", "SET-GROUPS", "2"]).text();
    eventually(LONG_WAIT, set_groups, || set_groups() == "OK");
    eventually(LONG_WAIT, events, || group_count(first) == 2);
}
