//! Clusters that grow, shrink and have nodes replaced while clients write: no error, nothing lost, and no command but the one that says so.

use std::collections::BTreeSet;
use std::io::Read;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::harness::flags::{DEFAULT_TIMERS, REPLICAS_FOR_MANY_MOVES, SPREAD};
use crate::harness::host::VIOLATION;
use crate::harness::length::ByLength;
use crate::harness::membership::{address, homes, operate, wait_even, wait_spread};
use crate::harness::requests::{connect, say};
use crate::harness::writers::{Written, check_nothing_lost, write_at_ease};
use crate::harness::{
    Cluster, ClusterClient, Connection, LIMIT, Node, Reply, eventually, eventually_with_backoff, holds_within,
};

fn finish(cluster: &Cluster, stop: &AtomicBool, clients: Vec<std::thread::JoinHandle<Written>>) {
    stop.store(true, Ordering::Relaxed);
    let written: Vec<Written> = clients.into_iter().map(|client| client.join().expect("no panic")).collect();
    check_nothing_lost(cluster, &written);
    let errors: Vec<&String> = written.iter().flat_map(|written| &written.errors).collect();
    assert!(errors.is_empty(), "{errors:?}");
    assert_eq!(
        written.iter().map(|written| written.unknown).sum::<usize>(),
        0,
        "no connection ended with a request on it"
    );
    let gap = written.iter().map(|written| written.longest_gap).max().expect("clients");
    println!("longest gap: {gap:?}");
}

#[test]
#[ignore = "long"]
fn three_nodes_grow_to_five_shrink_to_three_and_one_is_replaced_under_load() {
    let mut cluster = Cluster::start(3, &[]);
    let stop = Arc::new(AtomicBool::new(false));
    let clients = write_at_ease(&stop, &cluster.ports(), Duration::from_millis(ByLength { short: 100, long: 2 }.get()));
    let join = format!("127.0.0.1:1,{}", address(&cluster.nodes[1]));
    for _ in 0..2 {
        let index = cluster.add(&["--join", &join]);
        cluster.nodes[index].start();
    }
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    wait_spread(all[0], &all, &[3; 5]);
    wait_even(all[0], 5);

    // Whoever it is: the last one added, then a founding node, which is asked itself.
    for index in [4, 0] {
        let leaving = address(&cluster.nodes[index]);
        let told = operate(&cluster.nodes[0], &["remove-node", &leaving]).unwrap_or_else(|error| panic!("{error}"));
        assert!(told.contains("replica(s) left") && told.contains("has left the cluster"), "{told}");
        assert_eq!(cluster.nodes[index].wait(LIMIT), Some(0), "{}", cluster.nodes[index].log());
        let log = cluster.nodes[index].log();
        assert!(log.contains("this node was removed from its cluster and stops"), "{log}");
    }
    let left = [&cluster.nodes[1], &cluster.nodes[2], &cluster.nodes[3]];
    wait_spread(left[0], &left, &[3, 3, 3]);
    wait_even(left[0], 3);
    let refusal = operate(left[0], &["remove-node", &address(left[2])]).unwrap_err();
    assert!(refusal.contains("2 node(s) that are up would be left for 3 replicas"), "{refusal}");

    let index = cluster.add(&["--join", &join]);
    cluster.nodes[index].start();
    let old = address(&cluster.nodes[2]);
    let new = address(&cluster.nodes[index]);
    // It is a member before it is connected to the others.
    let is_named = || operate(&cluster.nodes[1], &["status"]).is_ok_and(|text| text.contains(&new));
    eventually(LIMIT, || "it joins".to_owned(), is_named);
    operate(&cluster.nodes[1], &["replace-node", &old, &new]).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(cluster.nodes[2].wait(LIMIT), Some(0));
    let heir = cluster.nodes[index].log();
    assert!(heir.contains("this node leads the group"), "it was handed the old one's leadership:\n{heir}");
    let left = [&cluster.nodes[1], &cluster.nodes[3], &cluster.nodes[index]];
    wait_spread(left[0], &left, &[3, 3, 3]);
    wait_even(left[0], 3);
    let story = operate(left[0], &["events"]).expect("answers");
    for part in [
        "the cluster was founded",
        &format!("{new} joined, which makes 4 nodes"),
        &format!("{old} is to be replaced by {new}, because an operator asked for it"),
        &format!("{old} left the cluster"),
    ] {
        assert!(story.contains(part), "{part} is missing in\n{story}");
    }
    // The successor may have got a replica of the old node's group before it was named, and then leads it at once.
    let to_another = |line: &str| line.contains("is to be led by") && !line.contains(&format!("led by {new}"));
    let hands_over = |line: &str| to_another(line) && line.ends_with("leaves the cluster");
    assert!(!story.lines().any(hands_over), "no node had to lead two groups meanwhile:\n{story}");
    // Clients that were given only nodes that have left since find the others by those that they know.
    let survivors = [1, 3, index];
    cluster.nodes =
        cluster.nodes.into_iter().enumerate().filter(|(at, _)| survivors.contains(at)).map(|(_, node)| node).collect();
    finish(&cluster, &stop, clients);
}

#[test]
#[ignore = "long"]
fn a_node_whose_settings_do_not_fit_is_refused_at_once_and_not_registered() {
    let mut cluster = Cluster::start(1, &[]);
    let member = address(&cluster.nodes[0]);
    // Or MEET would have this one join the other.
    eventually(LIMIT, || "a key is written".to_owned(), || cluster.nodes[0].ask(&["SET", "k", "v"]).text() == "OK");
    for (flags, reason) in [
        (&["--groups", "8"][..], "groups 8 here, one per node in the cluster"),
        (&["--replicas", "1"], "replicas 1 here, 3 in the cluster"),
        (DEFAULT_TIMERS, "election-timeout-max-ms differs by more than half"),
    ] {
        let [alone, joiner] = [flags.to_vec(), [&["--join", &member], flags].concat()].map(|flags| {
            let node = cluster.add(&flags);
            cluster.nodes[node].start();
            node
        });
        assert_eq!(cluster.nodes[joiner].wait(LIMIT), Some(1));
        assert!(cluster.nodes[joiner].log().contains(reason), "{}", cluster.nodes[joiner].log());
        let member = &cluster.nodes[0];
        let alone = &cluster.nodes[alone];
        eventually(LIMIT, || alone.log(), || alone.is_ready());
        let refusal = operate(member, &["add-node", &address(alone)]).unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
        let refusal = member.ask(&["CLUSTER", "MEET", "127.0.0.1", &alone.port.to_string()]).text();
        assert!(refusal.contains(reason), "{refusal}");
    }
    let story = operate(&cluster.nodes[0], &["events"]).expect("answers");
    assert!(!story.contains("joined"), "{story}");
}

#[test]
#[ignore = "long"]
fn a_node_that_would_connect_to_some_members_only_is_refused_and_one_that_does_is_told_of() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.nodes[0].set_environment("KVORUM_ELECTION_TIMEOUT_MAX_MS", "3000");
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let status = |cluster: &Cluster| operate(&cluster.nodes[0], &["status"]).expect("answers");
    eventually_with_backoff(LIMIT, || status(&cluster), || status(&cluster).contains("all well"));
    let joiner = cluster.add(&["--join", &address(&cluster.nodes[0])]);
    cluster.nodes[joiner].set_environment("KVORUM_ELECTION_TIMEOUT_MAX_MS", "4500");
    cluster.nodes[joiner].start();
    assert_eq!(cluster.nodes[joiner].wait(LIMIT), Some(1));
    assert!(cluster.nodes[joiner].log().contains("4500 here, 2000 there"), "{}", cluster.nodes[joiner].log());

    assert_eq!(cluster.nodes[2].stop(), Some(0));
    cluster.nodes[2].set_environment("KVORUM_ELECTION_TIMEOUT_MAX_MS", "4500");
    cluster.nodes[2].start();
    eventually_with_backoff(
        LIMIT,
        || status(&cluster),
        || status(&cluster).contains("1 pair(s) of nodes NOT CONNECTED"),
    );
}

#[test]
#[ignore = "long"]
fn a_removal_that_is_taken_back_leaves_the_cluster_as_it_was() {
    let cluster = Cluster::start(4, &[]);
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    wait_spread(all[0], &all, &[3, 3, 3, 3]);
    let leaving = address(all[3]);
    for words in [&["REMOVE", &leaving][..], &["PAUSE"]] {
        let reply = all[0].ask(&[&["CLUSTER", "KVORUM"], words].concat());
        assert_eq!(reply.text(), "OK", "{words:?}");
    }
    assert!(operate(all[1], &["status"]).expect("answers").contains("leaving"));
    // The last word of `redis-cli --cluster del-node`.
    let mut deleting = all[3].connect();
    let reset = std::thread::spawn(move || deleting.call(&["CLUSTER", "RESET"]).expect("is answered").text());
    let waits = || all[3].ask(&["CLIENT", "LIST"]).text().contains("cmd=cluster|reset");
    eventually(LIMIT, || "RESET waits".to_owned(), waits);
    let refusal = all[0].ask(&["CLUSTER", "KVORUM", "MOVE", "0", "4"]).text();
    assert!(
        refusal.contains("group 4 is to be dissolved, as there are more groups than the cluster should have"),
        "{refusal}"
    );
    let cancel = || operate(all[0], &["remove-node", &leaving, "--cancel"]);
    let told = cancel().unwrap_or_else(|error| panic!("{error}"));
    assert!(told.contains(&format!("{leaving} stays")), "{told}");
    assert_eq!(reset.join().expect("no panic"), "ERR this node is to stay after all: its removal was cancelled");
    let refusal = cancel().unwrap_err();
    assert!(refusal.contains(&format!("{leaving} is not to leave")), "{refusal}");
    operate(all[0], &["resume-rebalance"]).unwrap_or_else(|error| panic!("{error}"));
    wait_spread(all[0], &all, &[3, 3, 3, 3]);
    wait_even(all[0], 4);
    let story = operate(all[0], &["events"]).expect("answers");
    assert!(story.contains(&format!("{leaving} is to stay after all, because an operator asked for it")), "{story}");

    let told = operate(all[0], &["add-node", &leaving]).unwrap_or_else(|error| panic!("{error}"));
    assert!(told.contains(&format!("{leaving} is a member already")), "{told}");
    let refusal = operate(all[0], &["replace-node", &leaving, &leaving]).unwrap_err();
    assert!(refusal.contains("cannot take its own place"), "{refusal}");
}

#[test]
#[ignore = "long"]
fn a_node_that_is_alone_and_empty_is_taken_in_and_one_that_holds_a_key_is_not() {
    let mut cluster = Cluster::start(1, &[]);
    let index = cluster.add(&[]);
    cluster.nodes[index].start();
    cluster.wait_ready();
    let [member, fresh] = &cluster.nodes[..] else { unreachable!("two nodes") };
    // So that its log is much larger than its data.
    let large = "v".repeat(1 << 20);
    for _ in 0..24 {
        let set = || member.ask(&["SET", "kept", &large]).text() == "OK";
        eventually(LIMIT, || "a large value is written".to_owned(), set);
    }
    // On a machine with much else to do a first write may have no known outcome.
    for (node, key) in [(member, "kept"), (fresh, "k")] {
        eventually(LIMIT, || format!("{key} is written"), || node.ask(&["SET", key, "v"]).text() == "OK");
    }
    let refusal = operate(member, &["add-node", &address(fresh)]).unwrap_err();
    assert!(refusal.contains("holds 1 keys: it joins no other cluster until it is empty"), "{refusal}");
    assert_eq!(
        fresh.ask(&["CLUSTER", "RESET"]).text(),
        "ERR CLUSTER RESET can't be called with master nodes containing keys"
    );
    let is_gone = || fresh.ask(&["DEL", "k"]).text() == "0";
    eventually(LIMIT, || "the key is deleted".to_owned(), is_gone);
    // By another name than it is registered by.
    let named = format!("localhost:{}", fresh.port);
    for expected in ["is a member.", "is a member already"] {
        let told = operate(member, &["add-node", &named]).unwrap_or_else(|error| panic!("{error}\n{}", fresh.log()));
        assert!(told.contains(expected), "{told}");
    }
    wait_spread(member, &[member, fresh], &[2, 2]);
    assert!(fresh.log().contains("installed a snapshot"), "it was sent the whole log: {}", member.log());
    wait_even(member, 2);
    assert!(fresh.directory.join("set-aside").is_dir());
    assert_eq!(cluster.client().call(&["GET", "kept"]).expect("answers").text(), "v", "{VIOLATION}kept");
    // Once more is no error; a node that has others is no node to be taken in.
    assert_eq!(member.ask(&["CLUSTER", "MEET", "127.0.0.1", &fresh.port.to_string()]).text(), "OK");
    for (words, refusal) in
        [(&["x"][..], "ERR Invalid TCP base port specified: x"), (&["1", "y"], "ERR Invalid TCP bus port specified: y")]
    {
        assert_eq!(member.ask(&[&["CLUSTER", "MEET", "127.0.0.1"], words].concat()).text(), refusal);
    }
    assert_eq!(
        fresh.ask(&["CLUSTER", "RESET"]).text().split(':').next(),
        Some("ERR CLUSTER RESET can't be called with members of a cluster")
    );
    assert_eq!(
        fresh.ask(&["CLUSTER", "FORGET", &fresh.ask(&["CLUSTER", "MYID"]).text()]).text(),
        "ERR I tried hard but I can't forget myself..."
    );
    for words in [&["remove-node", &address(fresh)][..], &["replace-node", &address(fresh), &address(member)]] {
        let refusal = operate(member, words).unwrap_err();
        assert!(refusal.contains("1 node(s) would be left for 3 replicas"), "{refusal}");
    }
}

#[test]
#[ignore = "long"]
fn a_node_answers_its_meet_as_a_member_with_the_same_id_which_a_copy_of_it_does_not_get() {
    let mut cluster = Cluster::start(1, &[]);
    let [fresh, copy] = [(); 2].map(|()| cluster.add(&[]));
    let refused = cluster.add(&["--replicas", "2"]);
    let start = |node: &mut Node| {
        node.start();
        eventually(LIMIT, || node.log(), || node.is_ready());
    };
    start(&mut cluster.nodes[fresh]);
    let id = cluster.nodes[fresh].ask(&["CLUSTER", "MYID"]).text();
    cluster.nodes[fresh].stop();
    let copied = Command::new("cp").arg("-a").args([fresh, copy].map(|at| &cluster.nodes[at].directory)).status();
    assert!(copied.expect("cp runs").success());
    let port = cluster.nodes[0].port.to_string();
    for (at, reply, members) in [(fresh, "OK", 2), (copy, "OK", 3), (refused, "ERR settings differ", 1)] {
        start(&mut cluster.nodes[at]);
        let mut connection = cluster.nodes[at].connect();
        let mut say = |words: &[&str]| connection.call(words).expect("the connection lasts").text();
        let met = say(&["CLUSTER", "MEET", "127.0.0.1", &port]);
        assert!(met.starts_with(reply), "{met}");
        assert_eq!(say(&["CLUSTER", "NODES"]).lines().count(), members);
        assert_eq!(say(&["CLUSTER", "MYID"]) == id, at == fresh);
    }
}

/// Whoever decides about members asks the leaders, which prove without a lease that they lead.
#[test]
#[ignore = "long"]
fn without_leases_a_node_joins_gets_its_share_and_leaves_too() {
    let flags = ["--read-mode", "read-index", "--replicas", "2"];
    let mut cluster = Cluster::start(2, &flags);
    let join = address(&cluster.nodes[1]);
    let index = cluster.add(&[&["--join", &join], &flags[..]].concat());
    cluster.nodes[index].start();
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    wait_spread(all[0], &all, &[2, 2, 2]);
    wait_even(all[0], 3);
    let status = operate(all[0], &["status"]).expect("answers");
    assert!(!status.contains('?'), "a leader is not heard: {status}");
    let leaving = address(all[index]);
    assert_eq!(all[0].ask(&["CLUSTER", "KVORUM", "REMOVE", &leaving]).text(), "OK");
    assert_eq!(cluster.nodes[index].wait(LIMIT), Some(0));
}

#[test]
#[ignore = "long"]
fn a_node_is_drained_also_when_the_one_that_was_to_take_its_place_dies() {
    let flags = ["--groups", "1", "--replicas", "3", "--node-down-after", "2"];
    let mut cluster = Cluster::start(5, &flags);
    let set = || cluster.client().call(&["SET", "k", "v"]).is_ok_and(|reply| reply.text() == "OK");
    eventually(LIMIT, || "k is written".to_owned(), set);
    let leader = cluster.leader_of("k");
    let voters = homes(&cluster.nodes[0], 1, true);
    let is_home = |index: &usize| voters.contains(&address(&cluster.nodes[*index]));
    let (with, free): (Vec<usize>, Vec<usize>) = (0..5).partition(is_home);
    let [one, other] = free[..] else { panic!("three of five have it: {voters:?}") };
    let drained = *with.iter().find(|index| **index != leader).expect("two follow");
    // Both nodes without a replica are silent, but not yet missed, when one of them is chosen.
    for index in [one, other] {
        cluster.nodes[index].signal("STOP");
        cluster.nodes[index].wait_stopped();
    }
    let id = cluster.nodes[drained].ask(&["CLUSTER", "MYID"]).text();
    let asked = || cluster.nodes[leader].ask(&["CLUSTER", "FORGET", &id]).text();
    eventually(LIMIT, || format!("it is to leave: {}", asked()), || asked() == "OK");
    let chosen = || homes(&cluster.nodes[leader], 1, false);
    eventually(LIMIT, || format!("a successor is chosen: {:?}", chosen()), || !chosen().is_empty());
    let (dead, left) = if chosen()[0] == address(&cluster.nodes[one]) { (one, other) } else { (other, one) };
    cluster.nodes[dead].kill();
    cluster.nodes[left].signal("CONT");
    assert_eq!(cluster.nodes[drained].wait(LIMIT), Some(0), "{}", cluster.nodes[leader].log());
    assert_eq!(cluster.client().call(&["GET", "k"]).expect("answers").text(), "v", "{VIOLATION}k");
}

#[test]
#[ignore = "long"]
fn a_replacement_whose_new_node_dies_costs_no_copy_and_no_vote() {
    let flags = ["--node-down-after", "2"];
    let mut cluster = Cluster::start(3, &flags);
    let order =
        |cluster: &Cluster, words: &[&str]| cluster.nodes[0].ask(&[&["CLUSTER", "KVORUM"], words].concat()).text();
    eventually(LIMIT, || "it is paused".to_owned(), || order(&cluster, &["PAUSE"]) == "OK");
    let join = address(&cluster.nodes[1]);
    let index = cluster.add(&[&["--join", &join], &flags[..]].concat());
    cluster.nodes[index].start();
    cluster.wait_ready();
    let old = address(&cluster.nodes[2]);
    let new = address(&cluster.nodes[index]);
    let status = |cluster: &Cluster| operate(&cluster.nodes[0], &["status"]).unwrap_or_else(|error| error);
    assert_eq!([order(&cluster, &["RESUME"]), order(&cluster, &["REPLACE", &old, &new])], ["OK"; 2]);
    eventually(LIMIT, || status(&cluster), || homes(&cluster.nodes[0], 0, true).contains(&new));
    cluster.nodes[index].kill();
    let founders: BTreeSet<String> = cluster.nodes[..index].iter().map(address).collect();
    let votes = || BTreeSet::from_iter(homes(&cluster.nodes[0], 0, true)) == founders;
    eventually_with_backoff(LIMIT, || status(&cluster), votes);
    let refusal = order(&cluster, &["REMOVE", &new, "force"]);
    assert!(refusal.contains(&format!("`kvorum cluster remove-node {old} --cancel` keeps it")), "{refusal}");

    assert_eq!(order(&cluster, &["REMOVE", &old, "cancel"]), "OK");
    eventually(LIMIT, || status(&cluster), || order(&cluster, &["REMOVE", &new, "force"]) == "OK");
    eventually_with_backoff(LIMIT, || status(&cluster), || !status(&cluster).contains(&new));
    let rest: Vec<&Node> = cluster.nodes[..index].iter().collect();
    wait_spread(rest[0], &rest, &[3; 3]);
}

#[test]
#[ignore = "long"]
fn a_node_that_dies_as_it_gets_its_first_replica_holds_nobody_up_and_can_be_removed() {
    let flags = ["--node-down-after", "2"];
    let mut cluster = Cluster::start(3, &flags);
    let order = |cluster: &Cluster, words: &[&str]| {
        eventually(LIMIT, || format!("{words:?} is taken"), || operate(&cluster.nodes[0], words).is_ok());
    };
    order(&cluster, &["pause-rebalance"]);
    let join = address(&cluster.nodes[1]);
    let index = cluster.add(&[&["--join", &join], &flags[..]].concat());
    cluster.nodes[index].start();
    cluster.wait_ready();
    // Silent, but not yet missed, when it is chosen.
    cluster.nodes[index].signal("STOP");
    cluster.nodes[index].wait_stopped();
    order(&cluster, &["resume-rebalance"]);
    let fourth = address(&cluster.nodes[index]);
    let on_its_way = || operate(&cluster.nodes[0], &["status"]).is_ok_and(|status| status.contains(" leaving ("));
    eventually(LIMIT, || "a replica is to move".to_owned(), on_its_way);
    cluster.nodes[index].kill();
    let told =
        operate(&cluster.nodes[0], &["remove-node", &fourth, "--force"]).unwrap_or_else(|error| panic!("{error}"));
    assert!(told.contains("has left the cluster"), "{told}");
    let events = operate(&cluster.nodes[0], &["events"]).expect("answers");
    assert!(events.contains("a replica of group ") && events.contains(&format!("none comes to {fourth}")), "{events}");
    let rest: Vec<&Node> = cluster.nodes[..index].iter().collect();
    wait_spread(rest[0], &rest, &[3; 3]);
}

/// Slots of each data group, by the topology that `member` knows, once no slot is on its way.
fn slot_counts(member: &Node) -> Option<Vec<u64>> {
    let text = member.ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
    let status: serde_json::Value = serde_json::from_str(&text).ok()?;
    let groups = status["groups"].as_array()?.iter().filter(|group| group["id"] != 0);
    status["moves"].as_array()?.is_empty().then(|| groups.map(|group| group["slot_count"].as_u64()).collect())?
}

#[test]
#[ignore = "long"]
fn rebalance_shows_what_it_would_do_and_why_and_then_does_it() {
    let cluster = Cluster::start(3, &REPLICAS_FOR_MANY_MOVES.get());
    cluster.wait_ready();
    let member = &cluster.nodes[0];
    let told = |words: &[&str]| operate(member, words).unwrap_or_else(|error| panic!("{words:?}: {error}"));
    let groups = slot_counts(member).expect("nothing moves").len();
    // Half of the first group's slots go to the last group by hand, so they stay there.
    let status: serde_json::Value = serde_json::from_str(&told(&["status", "--json"])).expect("it is JSON");
    let first = &status["groups"][1]["slot_ranges"][0];
    let last = &status["groups"][groups]["id"];
    let from = first[0].as_u64().expect("a slot");
    let to = first[1].as_u64().expect("a slot");
    let half = format!("{from}-{}", from.midpoint(to));
    told(&["move-slots", "--slots", &half, "--to", &last.to_string()]);
    let uneven = slot_counts(member).expect("the command waits until all have moved");
    assert!(uneven.iter().max() > uneven.iter().min().map(|count| 2 * count).as_ref(), "{uneven:?}");
    let held = told(&["status"]);
    assert!(held.contains("stay where an operator has moved them, until `kvorum cluster rebalance` is run"), "{held}");

    let plan = told(&["rebalance", "--dry-run"]);
    assert!(plan.contains("   1. ") && plan.contains(" slot(s) ") && plan.contains(", because "), "{plan}");
    assert!(plan.contains("this plan is what that does"), "{plan}");
    assert_eq!(slot_counts(member), Some(uneven), "it was shown only");
    told(&["pause-rebalance"]);
    let refused = operate(member, &["rebalance"]).expect_err("it would wait for ever");
    assert!(refused.contains("REBALANCING IS PAUSED"), "{refused}");
    told(&["resume-rebalance"]);
    let done = told(&["rebalance"]);
    assert!(done.ends_with("Done.\n"), "{done}");
    let even = slot_counts(member).expect("the command waits until all have moved");
    let share = even.iter().sum::<u64>() as f64 / groups as f64;
    assert!(even.iter().all(|count| (0.97..=1.03).contains(&(*count as f64 / share))), "{even:?}");
    assert!(told(&["rebalance", "--dry-run"]).contains("Nothing is to be moved"));
    let events = told(&["events"]);
    assert!(events.contains("slots are to be evened out, because an operator asked for it"), "{events}");
}

#[test]
#[ignore = "long"]
fn slots_are_weighed_by_their_requests_also_by_the_next_meta_leader() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.wait_ready();
    let plan = |member: &Node| operate(member, &["rebalance", "--dry-run"]).unwrap_or_default();
    let is_uneven = |member: &Node| plan(member).contains("of its share of slots, bytes and requests");
    assert!(plan(&cluster.nodes[0]).contains("Nothing is to be moved"));
    // No key is there: requests alone make the difference.
    let mut connection = cluster.nodes[cluster.leader_of("hot")].connect();
    let mut ask_much = || {
        connection.send_raw(&b"GET hot\r\n".repeat(1000)).expect("sent");
        (0..1000).for_each(|_| drop(connection.receive().expect("answered")));
    };
    let mut seen = None;
    // Until the other voters have heard of it, too.
    let is_known = || {
        ask_much();
        is_uneven(&cluster.nodes[0]) && seen.get_or_insert_with(Instant::now).elapsed() > Duration::from_secs(7)
    };
    eventually(LIMIT, || plan(&cluster.nodes[0]), is_known);

    let meta_leader = |member: &Node| {
        let status: serde_json::Value = serde_json::from_str(&operate(member, &["status", "--json"]).ok()?).ok()?;
        status["groups"][0]["leader"].as_str().map(str::to_owned)
    };
    let old = meta_leader(&cluster.nodes[0]).expect("there is one");
    let index = cluster.nodes.iter().position(|node| node.ask(&["CLUSTER", "MYID"]).text() == old).expect("a node");
    assert_eq!(cluster.nodes[index].stop(), Some(0));
    cluster.nodes[index].start();
    cluster.wait_ready();
    assert_ne!(meta_leader(&cluster.nodes[0]), Some(old));
    // Nothing is asked for any more: the new leader has counted none of it.
    eventually(Duration::from_secs(20), || plan(&cluster.nodes[0]), || is_uneven(&cluster.nodes[0]));
}

#[test]
#[ignore = "long"]
fn hundreds_of_decisions_are_all_told_also_by_a_node_that_joined_later() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.wait_ready();
    for order in ["RESUME", "PAUSE"].repeat(200) {
        assert_eq!(cluster.nodes[0].ask(&["CLUSTER", "KVORUM", order]).text(), "OK");
    }
    let join = address(&cluster.nodes[0]);
    let joined = cluster.add(&["--join", &join]);
    cluster.nodes[joined].start();
    for node in &cluster.nodes {
        let events = || operate(node, &["events"]).unwrap_or_default();
        let is_whole = |told: String| told.contains("was founded") && told.matches("is paused").count() == 200;
        eventually_with_backoff(LIMIT, events, || is_whole(events()));
    }
}

#[test]
#[ignore = "long"]
fn nobody_takes_the_place_of_a_lost_node_that_has_what_no_other_has() {
    let flags = ["--replicas", "1", "--node-down-after", "2"];
    let mut cluster = Cluster::start(3, &flags);
    let keys: Vec<String> = (0..50).map(|number| format!("k{number}")).collect();
    let mut client = cluster.client();
    keys.iter().for_each(|key| assert_eq!(client.call(&["SET", key, key]).expect("answers").text(), "OK"));
    cluster.nodes[2].kill();
    let lost = address(&cluster.nodes[2]);
    let status = || operate(&cluster.nodes[0], &["status"]).unwrap_or_default();
    let is_lost = || status().lines().any(|line| line.starts_with(&lost) && line.contains(" LOST "));
    eventually_with_backoff(LIMIT, status, is_lost);
    let port = cluster.nodes[2].port;
    let directory = cluster.directory().join("another");
    let member = address(&cluster.nodes[0]);
    let words = ["--port", &port.to_string(), "--data-dir", &directory.display().to_string(), "--join", &member];
    let mut stranger =
        Node::new(port, directory, [&words[..], &flags].concat().iter().map(|word| (*word).to_owned()).collect());
    stranger.start();
    let waits = || stranger.log().contains("whose address this is, no quorum goes on in group");
    eventually(LIMIT, || stranger.log(), waits);
    stranger.kill();
    cluster.nodes[2].start();
    cluster.wait_ready();
    let mut client = cluster.client();
    keys.iter()
        .for_each(|key| assert_eq!(client.call(&["GET", key]).expect("answers").text(), **key, "{VIOLATION}{key}"));
}

/// RedisRaft's "split brain", as it can come about: a majority gives its group other voters while the leader, which knows nothing of it, is away.
#[test]
#[ignore = "long"]
fn a_leader_that_comes_back_to_a_group_with_other_voters_neither_writes_nor_reads() {
    let flags = ["--groups", "1", "--replicas", "3", "--node-down-after", "2"];
    let cluster = Cluster::start(4, &flags);
    let set = |value: &str, ports: &[u16]| {
        let mut client = ClusterClient::new(ports);
        let mut set = || client.call(&["SET", "k", value]).is_ok_and(|reply| reply.text() == "OK");
        eventually(LIMIT, || format!("k is {value}"), &mut set);
    };
    set("old", &cluster.ports());
    let leader = &cluster.nodes[cluster.leader_of("k")];
    leader.signal("STOP");
    leader.wait_stopped();
    let other = cluster.nodes.iter().find(|node| node.port != leader.port).expect("there are four");
    let voters = || homes(other, 1, true);
    eventually_with_backoff(
        LIMIT,
        || format!("others than {} vote: {:?}", address(leader), voters()),
        || voters().len() == 3 && !voters().contains(&address(leader)),
    );
    let others: Vec<u16> = cluster.ports().into_iter().filter(|port| *port != leader.port).collect();
    set("new", &others);
    leader.signal("CONT");
    let back = Instant::now();
    let mut answers = 0;
    let mut taken = false;
    while back.elapsed() < Duration::from_secs(2) {
        let Ok(mut connection) = Connection::open(leader.port) else { continue };
        let read = connection.call(&["GET", "k"]);
        let written = connection.call(&["SET", "k", "lost", "XX", "GET"]);
        answers += usize::from(read.is_ok());
        // As one of the new voters it may lead again.
        taken |= matches!(written, Ok(Reply::Bulk(_)));
        for reply in [read, written].into_iter().flatten() {
            let is_current = matches!(&reply, Reply::Bulk(value) if value == b"new" || value == b"lost");
            assert!(matches!(reply, Reply::Error(_)) || is_current, "{VIOLATION}{reply:?}");
        }
    }
    assert!(answers > 0, "it answered nobody");
    let found = cluster.client().call(&["GET", "k"]).expect("answers").text();
    assert!(found == "lost" || found == "new" && !taken, "{VIOLATION}{found}, taken: {taken}");
}

/// Under this load the scheduler would otherwise move half batches, and rest for two seconds after each.
#[test]
#[ignore = "long"]
fn a_fourth_node_relieves_a_full_store_without_rests_however_busy_it_is() {
    let flags = [SPREAD, &["--maxmemory", "8mb"]].concat();
    let mut cluster = Cluster::start(3, &flags);
    let writer = &mut connect(&cluster.nodes[0]);
    let value = "v".repeat(1000);
    let mut numbers = 0..;
    let mut count_stored = || {
        let sets: Vec<_> = numbers.by_ref().take(50).map(|number| format!("SET cache:{number} {value}")).collect();
        say(writer, &sets.join(" ; ")).split(" ; ").filter(|reply| *reply == "OK").count()
    };
    while count_stored() > 0 {}
    let reader = &mut connect(&cluster.nodes[cluster.leader_of("k")]);
    let is_done = AtomicBool::new(false);
    let index = cluster.add(&[&flags[..], &["--join", &address(&cluster.nodes[0])]].concat());
    let is_relieved = std::thread::scope(|scope| {
        scope.spawn(|| {
            let gets = b"GET k\r\n".repeat(4000);
            let mut replies = vec![0; 4000 * "$-1\r\n".len()];
            while !is_done.load(Ordering::Relaxed) {
                reader.send_raw(&gets).and_then(|()| reader.reader().read_exact(&mut replies)).expect("it answers");
                std::thread::sleep(Duration::from_millis(50));
            }
        });
        cluster.nodes[index].start();
        // More data than moving one batch of slots frees memory for, and then no refusal.
        let mut stored_count = 0;
        let is_relieved = holds_within(LIMIT, || {
            let count = count_stored();
            stored_count += count;
            std::thread::sleep(Duration::from_millis(200));
            stored_count > 200 && count == 50
        });
        is_done.store(true, Ordering::Relaxed);
        is_relieved
    });
    let events = operate(&cluster.nodes[0], &["events"]).expect("the events are listed");
    let logs: String = cluster.nodes.iter().map(Node::log).collect();
    assert!(is_relieved && !logs.contains("what=\"8 slot(s) are to move"), "{events}");
}
