//! `kvorum cluster reset-groups`, and `CLUSTER FAILOVER`, in clusters on disk that have lost a quorum.

use kvorum_protocol::slot::KeySlot;

use crate::harness::membership::{address, homes, operate, status, wait_spread};
use crate::harness::queries::{say, wait_ready};
use crate::harness::{Cluster, LIMIT, Node, eventually, eventually_with_backoff};

const RESET: [&str; 4] = ["reset-groups", "--yes", "--groups", "1"];

/// Group n has its replicas on node n - 1 and those after it.
fn start(count: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(count, flags);
    cluster.nodes.sort_by_key(|node| node.port);
    cluster.nodes.iter().for_each(wait_ready);
    cluster
}

/// Five nodes whose replicas are evened out. The first two are a majority of group 1, and of no other group.
fn start_five() -> Cluster {
    let mut cluster = start(5, &["--groups", "3"]);
    let nodes: Vec<&Node> = cluster.nodes.iter().collect();
    nodes.iter().for_each(|node| wait_spread(node, &nodes, &[1, 2, 2, 2, 2]));
    let mut voters: [Vec<String>; 3] = Default::default();
    let are_known = || {
        voters = [1, 2, 3].map(|group| homes(nodes[0], group, true));
        voters.iter().all(|group| group.len() == 3)
    };
    eventually_with_backoff(LIMIT, || status(nodes[0]).to_string(), are_known);
    let pairs = [[0, 1], [0, 2], [1, 2]].map(|pair| pair.map(|index: usize| voters[0][index].clone()));
    let is_shared = |pair: &[String; 2]| voters[1..].iter().any(|group| pair.iter().all(|home| group.contains(home)));
    let pair = pairs.into_iter().find(|pair| !is_shared(pair)).expect("two nodes share only group 1");
    cluster.nodes.sort_by_key(|node| pair.iter().position(|home| *home == address(node)).unwrap_or(2));
    cluster
}

fn key_in(slot: u16) -> String {
    (0..)
        .map(|number| format!("key{number}"))
        .find(|key| KeySlot::of_key(key.as_bytes()).slot().get() == slot)
        .expect("every slot has keys")
}

fn expect(cluster: &Cluster, words: &[&str], expected: &str) {
    let reply = || cluster.client().call(words).map_or_else(|error| error.to_string(), |reply| reply.text());
    eventually(LIMIT, || format!("{words:?} gives {}", reply()), || reply() == expected);
}

/// Waits out elections of the meta group.
fn preview(node: &Node) -> String {
    let preview = || operate(node, &["reset-groups"]).unwrap_or_else(|error| error);
    eventually_with_backoff(LIMIT, preview, || preview().contains("Nothing was changed"));
    preview()
}

#[test]
#[ignore = "long"]
fn a_lost_group_starts_again_empty_and_its_removed_majority_serves_nothing() {
    let mut cluster = start_five();
    let [lost, leaving, arriving, kept] = [0, 1, 400, 1000].map(key_in);
    [&lost, &leaving, &arriving, &kept].iter().for_each(|key| expect(&cluster, &["SET", key, "old"], "OK"));
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    let asked = &cluster.nodes[4];
    let dead = [0, 1].map(|index| address(&cluster.nodes[index]));

    let told = preview(asked);
    let line = |up: &Node| format!("Slots: 0-340. Up: {}. Missing: {}.\nNothing", address(up), dead.join(", "));
    assert!(cluster.nodes[2..].iter().any(|up| told.contains(&line(up))), "{told}");
    assert!(told.contains("kvorum backup FILE --data-dir DIR --slots 0-340\n"), "{told}");
    assert!(say(asked, "CLUSTER KVORUM RESET-GROUPS 1 2").starts_with("ERR group 2 is not among those"));
    assert!(operate(asked, &["remove-node", &dead[0], "--force"]).unwrap_err().contains("reset-groups"));
    assert_eq!(["1 2", "400 1"].map(|words| say(asked, &format!("CLUSTER KVORUM MOVE {words}"))), ["OK"; 2]);

    assert!(told.ends_with("--yes --groups 1\n"), "{told}");
    for words in [&["reset-groups", "--yes", "--groups", "2"], &["reset-groups", "--yes", "--groups", "1,2"]] {
        let refusal = operate(asked, words).unwrap_err();
        assert!(refusal.contains("Nothing was changed") && refusal.contains("--yes --groups 1"), "{refusal}");
    }
    let told = operate(asked, &RESET).unwrap();
    assert!(told.contains("Done: slots 0-340 are empty"), "{told}");
    eventually_with_backoff(LIMIT, || status(asked).to_string(), || status(asked)["moves"] == serde_json::json!([]));
    for (key, value) in [(&lost, "(nil)"), (&leaving, "(nil)"), (&arriving, "old"), (&kept, "old")] {
        expect(&cluster, &["GET", key], value);
        expect(&cluster, &["SET", key, "new"], "OK");
    }
    dead.iter().for_each(|node| drop(operate(asked, &["remove-node", node, "--force"]).unwrap()));

    cluster.nodes[..2].iter_mut().for_each(Node::start);
    for node in &mut cluster.nodes[..2] {
        eventually(
            LIMIT,
            || "a removed node ends".to_owned(),
            || {
                assert_ne!(node.ask(&["GET", &lost]).text(), "old");
                node.has_ended()
            },
        );
        assert!(node.log().contains("its replica does not run"), "{}", node.log());
    }
    expect(&cluster, &["GET", &lost], "new");
}

#[test]
#[ignore = "long"]
fn a_majority_that_still_runs_is_not_reset_and_an_old_one_stops_at_its_first_contact() {
    let mut cluster = start_five();
    let key = key_in(0);
    expect(&cluster, &["SET", &key, "old"], "OK");
    // A paused node loses its links and keeps its port.
    cluster.nodes[0].signal("STOP");
    cluster.nodes[1].kill();
    let asked = &cluster.nodes[4];
    let paused = address(&cluster.nodes[0]);
    let refusal = || operate(asked, &RESET).unwrap_err();
    eventually_with_backoff(LIMIT, refusal, || refusal().contains(&format!("can be reached from here: {paused}.")));
    cluster.nodes[0].kill();
    operate(&cluster.nodes[4], &RESET).unwrap();
    let is_known = || status(&cluster.nodes[4])["groups"].as_array().unwrap().iter().all(|group| group["id"] != 1);
    eventually_with_backoff(LIMIT, || status(&cluster.nodes[4]).to_string(), is_known);

    // The old majority meets no member at its start. Then it meets one member, which cannot lead the meta group.
    cluster.nodes[2..].iter_mut().for_each(Node::kill);
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    let serves = |nodes: &[Node]| nodes[..2].iter().any(|node| node.ask(&["GET", &key]).text() == "old");
    eventually(LIMIT, || cluster.nodes[0].log(), || serves(&cluster.nodes));
    cluster.nodes[4].start();
    for node in &cluster.nodes[..2] {
        eventually(LIMIT, || node.log(), || node.log().contains("its replica does not run"));
    }
    eventually(LIMIT, || cluster.nodes[0].log(), || !serves(&cluster.nodes));
}

#[test]
#[ignore = "long"]
fn the_only_replica_of_a_reset_group_returns_without_its_old_keys() {
    let mut cluster = start(3, &["--replicas", "1"]);
    let key = key_in(0);
    expect(&cluster, &["SET", &key, "old"], "OK");
    // The survivors restart too, and so have never heard of a leader of the lost group.
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    assert!(preview(&cluster.nodes[1]).contains("Up: none."));
    operate(&cluster.nodes[1], &RESET).unwrap();
    expect(&cluster, &["SET", &key, "new"], "OK");

    cluster.nodes[0].start();
    let node = &cluster.nodes[0];
    eventually(
        LIMIT,
        || node.log(),
        || {
            let reply = node.ask(&["GET", &key]).text();
            assert_ne!(reply, "old");
            reply.starts_with("MOVED") || reply == "new"
        },
    );
    wait_ready(node);
    expect(&cluster, &["GET", &key], "new");
}

#[test]
#[ignore = "long"]
fn a_reset_or_a_takeover_that_can_do_nothing_says_so() {
    let mut cluster = start(3, &["--groups", "1"]);
    let node = &cluster.nodes[2];
    assert!(operate(node, &["reset-groups"]).unwrap().contains("nothing to reset"));
    assert!(operate(node, &["reset-groups", "--yes"]).unwrap_err().contains("nothing to reset"));
    for words in ["RESET-GROUPS", "RESET-GROUPS x", "RESET-GROUPS 0", "RESET-GROUPS 1", "RESET-GROUPS 9"] {
        assert!(say(node, &format!("CLUSTER KVORUM {words}")).starts_with("ERR"), "{words}");
    }
    eventually(LIMIT, || node.log(), || say(node, "CLUSTER FAILOVER TAKEOVER").contains("nothing to take over"));

    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    let node = &cluster.nodes[2];
    for request in ["CLUSTER FAILOVER TAKEOVER", "CLUSTER FAILOVER FORCE", "CLUSTER FAILOVER"] {
        let reply = say(node, request);
        assert!(reply.starts_with("ERR group 1 has no leader with a quorum"), "{reply}");
    }
    let refusal = operate(node, &["reset-groups", "--yes"]).unwrap_err();
    assert!(refusal.contains("no quorum of the meta group") && refusal.contains("--data-dir"), "{refusal}");
}
