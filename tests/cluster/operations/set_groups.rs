//! `kvorum cluster set-groups` on running clusters.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::harness::flags::REPLICAS_FOR_MANY_MOVES;
use crate::harness::length::ByLength;
use crate::harness::membership::{address, group_count, operate, status, wait_even};
use crate::harness::queries::wait_ready;
use crate::harness::standby::{check_equal, start_standby, url_of};
use crate::harness::writers::{Written, check_nothing_lost, write_at_ease};
use crate::harness::{Cluster, LIMIT, Node, eventually, eventually_with_backoff};

/// The keys lie in different groups of a cluster of three.
const ACROSS_SLOTS: [&str; 5] = ["MSET", "a", "1", "b", "2"];

fn set_groups(node: &Node, count: &str) -> String {
    operate(node, &["set-groups", count]).unwrap_or_else(|error| panic!("{error}"))
}

fn meta_leader(cluster: &Cluster) -> Option<usize> {
    cluster
        .nodes
        .iter()
        .map(status)
        .position(|status| !status.is_null() && status["groups"][0]["leader"] == status["asked"])
}

#[test]
#[ignore = "long"]
fn three_groups_become_one_and_three_again_under_load() {
    let cluster = Cluster::start(3, &REPLICAS_FOR_MANY_MOVES.get());
    let node = &cluster.nodes[1];
    let mut client = cluster.client();
    let stop = Arc::new(AtomicBool::new(false));
    let writers = write_at_ease(&stop, &cluster.ports(), Duration::from_millis(ByLength { short: 50, long: 10 }.get()));
    assert!(client.call(&ACROSS_SLOTS).unwrap().text().starts_with("CROSSSLOT"));

    let told = set_groups(node, "1");
    assert!(told.contains("slot(s) left to move") && told.ends_with("Done: 1 group(s), set to 1.\n"), "{told}");
    assert_eq!(cluster.nodes.iter().map(group_count).collect::<Vec<_>>(), [1; 3]);
    assert_eq!(client.call(&ACROSS_SLOTS).unwrap().text(), "OK");
    assert_eq!(client.call(&["RENAME", "a", "c"]).unwrap().text(), "OK");

    let told = set_groups(node, "auto");
    assert!(told.ends_with("Done: 3 group(s), set to auto (one per node).\n"), "{told}");
    wait_even(node, 3);
    assert!(client.call(&ACROSS_SLOTS).unwrap().text().starts_with("CROSSSLOT"));
    assert_eq!(["b", "c"].map(|key| client.call(&["GET", key]).unwrap().text()), ["2", "1"]);
    let story = operate(node, &["events"]).unwrap();
    assert!(story.contains("is dissolved, because the number of groups is set to 1"), "{story}");

    stop.store(true, Ordering::Relaxed);
    let written: Vec<Written> = writers.into_iter().map(|writer| writer.join().expect("no panic")).collect();
    check_nothing_lost(&cluster, &written);
    let errors: Vec<&String> = written.iter().flat_map(|written| &written.errors).collect();
    assert!(errors.is_empty(), "{errors:?}");
}

#[test]
#[ignore = "long"]
fn a_change_outlasts_the_meta_leader_and_a_restart_with_the_founding_flags() {
    // Many groups, so that few slots have to move.
    let mut cluster = Cluster::start(3, &["--groups", "12"]);
    cluster.nodes.iter().for_each(wait_ready);
    let keys: Vec<String> = (0..200).map(|number| format!("key{number}")).collect();
    let mut client = cluster.client();
    keys.iter().for_each(|key| assert_eq!(client.call(&["SET", key, key]).unwrap().text(), "OK"));

    assert_eq!(cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "SET-GROUPS", "11"]).text(), "OK");
    let is_moving = |node: &Node| status(node)["moves"].as_array().is_some_and(|moves| !moves.is_empty());
    eventually(LIMIT, || "slots move".to_owned(), || is_moving(&cluster.nodes[0]));
    let mut leader = None;
    eventually(
        LIMIT,
        || "the meta group has a leader".to_owned(),
        || {
            leader = meta_leader(&cluster);
            leader.is_some()
        },
    );
    let leader = leader.unwrap();
    cluster.nodes[leader].kill();
    let survivor = &cluster.nodes[(leader + 1) % 3];
    eventually_with_backoff(LIMIT, || status(survivor).to_string(), || group_count(survivor) == 11);

    // One node has missed the end of the change, and one is told the new count.
    cluster.nodes[(leader + 1) % 3].replace_flag("--groups", "11");
    [1, 2].into_iter().for_each(|offset| cluster.nodes[(leader + offset) % 3].kill());
    cluster.nodes.iter_mut().for_each(Node::start);
    for node in &cluster.nodes {
        eventually_with_backoff(LIMIT, || node.log(), || group_count(node) == 11);
        wait_ready(node);
        assert!(operate(node, &["status"]).unwrap().contains("11 group(s), set to 11"));
    }
    let mut client = cluster.client();
    keys.iter().for_each(|key| assert_eq!(&client.call(&["GET", key]).unwrap().text(), key));
}

#[test]
#[ignore = "long"]
fn a_node_leads_several_new_groups_and_a_joiner_may_name_the_new_count() {
    let mut cluster = Cluster::start(1, &["--groups", "15"]);
    let told = set_groups(&cluster.nodes[0], "16");
    assert!(told.ends_with("Done: 16 group(s), set to 16.\n"), "{told}");
    wait_even(&cluster.nodes[0], 16);
    let joiner = cluster.add(&["--join", &address(&cluster.nodes[0]), "--groups", "16"]);
    cluster.nodes[joiner].start();
    wait_ready(&cluster.nodes[joiner]);
    assert_eq!(group_count(&cluster.nodes[joiner]), 16);
}

#[test]
fn a_refused_change_says_why_and_changes_nothing() {
    let mut cluster = Cluster::prepare(1, &[]);
    let node = &mut cluster.nodes[0];
    let refusal =
        |node: &Node, words: &[&str]| node.ask(&[&["CLUSTER", "KVORUM", "SET-GROUPS"], words].concat()).text();
    node.start();
    wait_ready(node);

    for count in ["0", "1025", "many"] {
        assert_eq!(refusal(node, &[count]), "ERR the number of groups must be 1 to 1024, or auto");
        assert!(operate(node, &["set-groups", count]).unwrap_err().contains("must be 1 to 1024, or auto"));
    }
    assert!(refusal(node, &[]).contains("takes one argument"));
    operate(node, &["pause-rebalance"]).unwrap();
    assert!(operate(node, &["set-groups", "2"]).unwrap_err().contains("resume-rebalance"));
    assert!(operate(node, &["status"]).unwrap().contains("1 group(s), set to auto"));
}

#[test]
#[ignore = "long"]
fn no_slot_moves_for_balance_while_an_empty_group_waits_for_the_standby() {
    let source = Cluster::start(1, &["--groups", "3"]);
    let node = &source.nodes[0];
    let standby = start_standby(1, &url_of([node.address()]), &["--groups", "3"]);
    // Group 1 is left with more slots than the two others together.
    operate(node, &["move-slots", "--slots", "0-799", "--to", "1"]).unwrap();
    set_groups(node, "2");
    let log = node.log();
    let (before, _) = log.split_once("is dissolved").expect("the log names the change");
    assert!(!before.contains("% of its share"), "{before}");
    check_equal(&source, &standby);
}
