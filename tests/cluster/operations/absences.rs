//! Nodes that stay away: they are rebuilt elsewhere or removed, and hear of it when they are back.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::harness::host::VIOLATION;
use crate::harness::length::is_long;
use crate::harness::membership::{address, homes, operate, wait_spread};
use crate::harness::shim::Shim;
use crate::harness::strangers::call_and_say_removed;
use crate::harness::{Cluster, ClusterClient, LIMIT, Node, eventually, eventually_with_backoff};

#[test]
#[ignore = "long"]
fn a_node_that_stays_away_is_rebuilt_elsewhere_and_is_brought_up_to_date_when_it_is_back() {
    let flags = ["--node-down-after", "3"];
    let mut cluster = Cluster::start(4, &flags);
    let mut client = cluster.client();
    let keys: Vec<String> = (0..100).map(|index| format!("k{index}")).collect();
    for key in &keys {
        let mut set = || client.call(&["SET", key, "v"]).is_ok_and(|reply| reply.text() == "OK");
        eventually(LIMIT, || format!("{key} is written"), &mut set);
    }
    cluster.nodes[3].kill();
    let rest: Vec<&Node> = cluster.nodes[..3].iter().collect();
    wait_spread(rest[0], &rest, &[4, 4, 4]);
    let story = operate(rest[0], &["events"]).expect("answers");
    assert!(story.contains(" s: its replicas are rebuilt elsewhere"), "{story}");
    assert!(operate(rest[0], &["status"]).expect("answers").contains("LOST"));
    let nodes = rest[0].ask(&["CLUSTER", "NODES"]).text();
    assert!(nodes.lines().any(|line| line.contains("master,fail")), "{nodes}");
    cluster.nodes[3].start();
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    wait_spread(all[0], &all, &[3, 3, 3, 3]);
    assert!(operate(all[0], &["events"]).expect("answers").contains(&format!("{} is back", address(all[3]))));
    let mut client = cluster.client();
    keys.iter()
        .for_each(|key| assert_eq!(client.call(&["GET", key]).expect("answers").text(), "v", "{VIOLATION}{key}"));
}

#[test]
#[ignore = "long"]
fn every_founder_is_lost_in_turn_and_the_nodes_that_join_meanwhile_get_their_votes() {
    let flags = ["--node-down-after", "3", "--groups", "1"];
    let mut cluster = Cluster::start(3, &flags);
    assert_eq!(cluster.client().call(&["SET", "k", "v"]).expect("answers").text(), "OK");
    for lost in 0..3 {
        cluster.nodes[lost].kill();
        let member = address(&cluster.nodes[lost + 1]);
        let joined = cluster.add(&[&["--join", &member], &flags[..]].concat());
        cluster.nodes[joined].start();
        let living = &cluster.nodes[lost + 1..];
        let votes = |group| BTreeSet::from_iter(homes(&living[0], group, true)) == living.iter().map(address).collect();
        let status = || operate(&living[0], &["status"]).unwrap_or_else(|error| error);
        eventually_with_backoff(LIMIT, status, || votes(0) && votes(1));
    }
    let last = &cluster.nodes[5];
    operate(last, &["remove-node", &address(&cluster.nodes[1]), "--force"]).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(ClusterClient::new(&[last.port]).call(&["GET", "k"]).expect("answers").text(), "v", "{VIOLATION}");
}

#[test]
#[ignore = "ci"]
fn ci_a_voter_leaves_also_when_only_a_lost_node_could_take_its_vote() {
    let flags = ["--node-down-after", "3", "--groups", "1", "--replicas", "1"];
    let mut cluster = Cluster::start(4, &flags);
    cluster.nodes[3].kill();
    let member = &cluster.nodes[0];
    assert_eq!(member.ask(&["CLUSTER", "KVORUM", "REMOVE", &address(&cluster.nodes[2])]).text(), "OK");
    assert_eq!(cluster.nodes[2].wait(LIMIT), Some(0));
}

#[test]
#[ignore = "long"]
fn a_vote_that_is_one_too_many_is_taken_from_a_node_that_is_away_and_not_from_one_that_is_there() {
    let mut cluster = Cluster::start(5, &["--groups", "1"]);
    let voters = |cluster: &Cluster| BTreeSet::from_iter(homes(&cluster.nodes[2], 0, true));
    let status = |cluster: &Cluster| operate(&cluster.nodes[2], &["status"]).unwrap_or_else(|error| error);
    eventually_with_backoff(
        LIMIT,
        || status(&cluster),
        || voters(&cluster).len() == 5 && status(&cluster).contains("all well"),
    );
    let wished: BTreeSet<String> = cluster.nodes[1..4].iter().map(address).collect();
    let living: BTreeSet<String> = cluster.nodes[2..].iter().map(address).collect();
    cluster.nodes[1].kill();
    let ask = || cluster.nodes[2].ask(&["CLUSTER", "KVORUM", "REMOVE", &address(&cluster.nodes[0])]).text();
    eventually(LIMIT, || status(&cluster), || ask() == "OK");
    assert_eq!(cluster.nodes[0].wait(LIMIT), Some(0), "{}", status(&cluster));
    eventually_with_backoff(Duration::from_secs(30), || status(&cluster), || voters(&cluster) == living);
    cluster.nodes[1].start();
    eventually_with_backoff(
        LIMIT,
        || status(&cluster),
        || voters(&cluster) == wished && status(&cluster).contains("all well"),
    );
}

/// As when machines lose power: their connections are not reset.
#[test]
#[ignore = "ci"]
fn ci_votes_are_not_left_to_nodes_that_are_silent_and_not_yet_missed() {
    let mut cluster = Cluster::start(5, &["--groups", "1"]);
    let status = |cluster: &Cluster| operate(&cluster.nodes[0], &["status"]).unwrap_or_else(|error| error);
    eventually_with_backoff(LIMIT, || status(&cluster), || status(&cluster).contains("all well"));
    for node in &cluster.nodes[2..4] {
        node.signal("STOP");
        node.wait_stopped();
    }
    // Refused, if this machine is so slow that they are missed by now.
    cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "REMOVE", &address(&cluster.nodes[1])]);
    // The driver looks twice a second.
    std::thread::sleep(Duration::from_secs(2));
    cluster.nodes[2..4].iter_mut().for_each(Node::kill);
    let decides = || cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "PAUSE"]).text() == "OK";
    eventually(Duration::from_secs(30), || status(&cluster), decides);
}

#[test]
#[ignore = "ci"]
fn ci_a_voter_that_is_silent_and_not_yet_missed_does_not_keep_its_vote_instead_of_one_that_is_there() {
    let cluster = Cluster::start(5, &["--groups", "1"]);
    let status = || operate(&cluster.nodes[0], &["status"]).unwrap_or_else(|error| error);
    eventually_with_backoff(LIMIT, status, || status().contains("all well"));
    cluster.nodes[1].signal("STOP");
    cluster.nodes[1].wait_stopped();
    let ask = || cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "REMOVE", &address(&cluster.nodes[4])]).text();
    eventually(LIMIT, status, || ask() == "OK");
    let living = BTreeSet::from([0, 2, 3].map(|index| address(&cluster.nodes[index])));
    eventually_with_backoff(Duration::from_secs(60), status, || {
        BTreeSet::from_iter(homes(&cluster.nodes[0], 0, true)) == living
    });
}

/// What makes that node's disk hang.
fn start_with_disk_of(node: usize, cluster: &mut Cluster) -> Option<Shim> {
    let shim = Shim::build(cluster.directory(), "control")?;
    shim.load_into(&mut cluster.nodes[node]);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    Some(shim)
}

#[test]
#[ignore = "long"]
fn writes_do_not_wait_for_a_preferred_leader_whose_disk_hangs() {
    let mut cluster = Cluster::prepare(3, &["--groups", "1"]);
    let Some(shim) = start_with_disk_of(0, &mut cluster) else { return };
    let leader = &cluster.nodes[1];
    let set = || leader.ask(&["SET", "k", "v"]).text() == "OK";
    eventually(LIMIT, || leader.log(), || leader.ask(&["CLUSTER", "FAILOVER"]).text() == "OK" && set());
    shim.slow_syncs(LIMIT);
    eventually(LIMIT, || leader.log(), set);
    // It would be handed back after twelve seconds, in a turn that comes every three.
    std::thread::sleep(Duration::from_secs(16));
    assert!(!leader.log().contains("did not catch up"), "{}", leader.log());
}

#[test]
#[ignore = "long"]
fn a_learner_whose_disk_hangs_gets_no_vote() {
    let flags = ["--groups", "1"];
    let mut cluster = Cluster::start(3, &flags);
    let Some(shim) = Shim::build(cluster.directory(), "control") else { return };
    let status = |cluster: &Cluster| operate(&cluster.nodes[0], &["status"]).unwrap_or_else(|error| error);
    let hung = cluster.add(&[&["--join", &address(&cluster.nodes[0])], &flags[..]].concat());
    shim.load_into(&mut cluster.nodes[hung]);
    cluster.nodes[hung].start();
    eventually_with_backoff(
        LIMIT,
        || status(&cluster),
        || cluster.nodes[hung].is_ready() && status(&cluster).contains("all well"),
    );
    shim.slow_syncs(LIMIT);
    let ask = || cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "REMOVE", &address(&cluster.nodes[2])]).text();
    eventually(LIMIT, || status(&cluster), || ask() == "OK");
    // A voter that is connected and silent is waited for for eleven seconds.
    std::thread::sleep(Duration::from_secs(13));
    cluster.nodes[1].kill();
    let decides = || cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "PAUSE"]).text() == "OK";
    eventually(Duration::from_secs(30), || status(&cluster), decides);
}

/// The leader leaves, and the next one has never had an answer of that voter.
#[test]
#[ignore = "long"]
fn a_voter_whose_disk_hangs_does_not_keep_its_vote_instead_of_one_that_answers() {
    let mut cluster = Cluster::prepare(5, &["--groups", "1"]);
    let Some(shim) = start_with_disk_of(3, &mut cluster) else { return };
    let status = || operate(&cluster.nodes[1], &["status"]).unwrap_or_else(|error| error);
    eventually_with_backoff(LIMIT, status, || status().contains("all well"));
    shim.slow_syncs(LIMIT);
    let ask = || cluster.nodes[1].ask(&["CLUSTER", "KVORUM", "REMOVE", &address(&cluster.nodes[0])]).text();
    eventually(LIMIT, status, || ask() == "OK");
    let well = BTreeSet::from([1, 2, 4].map(|index| address(&cluster.nodes[index])));
    eventually_with_backoff(Duration::from_secs(60), status, || {
        BTreeSet::from_iter(homes(&cluster.nodes[1], 0, true)) == well
    });
}

#[test]
#[ignore = "long"]
fn the_meta_group_is_not_handed_to_a_voter_whose_disk_hangs() {
    let flags = ["--groups", "1"];
    let mut cluster = Cluster::prepare(3, &flags);
    let Some(shim) = start_with_disk_of(1, &mut cluster) else { return };
    let status = |cluster: &Cluster| operate(&cluster.nodes[3], &["status"]).unwrap_or_else(|error| error);
    // With the fifth node two would get a vote, if the second answered.
    for hangs in [Duration::ZERO, LIMIT] {
        shim.slow_syncs(hangs);
        let index = cluster.add(&[&["--join", &address(&cluster.nodes[0])], &flags[..]].concat());
        cluster.nodes[index].start();
        eventually(LIMIT, || status(&cluster), || cluster.nodes[index].is_ready());
    }
    for leaving in [0, 2].map(|index| address(&cluster.nodes[index])) {
        let ask = || cluster.nodes[3].ask(&["CLUSTER", "KVORUM", "REMOVE", &leaving]).text();
        eventually(LIMIT, || status(&cluster), || ask() == "OK");
    }
    let votes = |index: usize| homes(&cluster.nodes[3], 0, true).contains(&address(&cluster.nodes[index]));
    eventually_with_backoff(Duration::from_secs(60), || status(&cluster), || votes(3) && votes(4));
}

#[test]
#[ignore = "long"]
fn a_learner_that_is_away_holds_up_no_vote_that_goes_to_another() {
    let flags = ["--groups", "1"];
    let mut cluster = Cluster::start(3, &flags);
    let status = |cluster: &Cluster| operate(&cluster.nodes[2], &["status"]).unwrap_or_else(|error| error);
    let join = address(&cluster.nodes[2]);
    // The first is the next to get a vote.
    for is_killed in [true, false] {
        let index = cluster.add(&[&["--join", &join], &flags[..]].concat());
        cluster.nodes[index].start();
        eventually(LIMIT, || status(&cluster), || cluster.nodes[index].is_ready());
        if is_killed {
            cluster.nodes[index].kill();
        }
    }
    let old = address(&cluster.nodes[0]);
    let new = address(&cluster.nodes[4]);
    let ask = || cluster.nodes[2].ask(&["CLUSTER", "KVORUM", "REPLACE", &old, &new]).text();
    eventually(LIMIT, || status(&cluster), || ask() == "OK");
    assert_eq!(cluster.nodes[0].wait(Duration::from_secs(60)), Some(0), "{}", status(&cluster));
    let living = BTreeSet::from([1, 2, 4].map(|index| address(&cluster.nodes[index])));
    eventually_with_backoff(
        LIMIT,
        || status(&cluster),
        || BTreeSet::from_iter(homes(&cluster.nodes[2], 0, true)) == living,
    );
}

/// As when it is removed just as it has been found again.
#[test]
#[ignore = "ci"]
fn ci_a_node_hears_of_its_removal_from_a_member_that_it_does_not_know() {
    let mut cluster = Cluster::start(2, &[]);
    cluster.nodes[1].kill();
    let record = kvorum_raft::NodeFile::read(&cluster.nodes[0].directory).unwrap().unwrap();
    call_and_say_removed(&cluster.nodes[0], record.key);
    assert_eq!(cluster.nodes[0].wait(LIMIT), Some(0), "{}", cluster.nodes[0].log());
}

#[test]
#[ignore = "ci"]
fn ci_a_node_does_not_believe_its_removal_from_a_caller_without_the_key() {
    let mut cluster = Cluster::start(2, &[]);
    cluster.nodes[1].kill();
    // It could not ask a second time if it had believed the first answer.
    (0..2).for_each(|_| call_and_say_removed(&cluster.nodes[0], None));
    assert!(!cluster.nodes[0].has_ended());
}

#[test]
#[ignore = "ci"]
fn ci_a_node_that_has_only_just_died_is_forgotten_at_the_first_asking() {
    let mut cluster = Cluster::start(4, &["--groups", "1"]);
    let status = |cluster: &Cluster| operate(&cluster.nodes[0], &["status"]).unwrap_or_else(|error| error);
    eventually_with_backoff(LIMIT, || status(&cluster), || status(&cluster).contains("all well"));
    let id = cluster.nodes[3].ask(&["CLUSTER", "MYID"]).text();
    cluster.nodes[3].kill();
    let is_linked = || cluster.nodes[0].ask(&["CLUSTER", "LINKS"]).text().contains(&id);
    eventually(LIMIT, || status(&cluster), || !is_linked());
    assert_eq!(cluster.nodes[0].ask(&["CLUSTER", "FORGET", &id]).text(), "OK");
}

#[test]
#[ignore = "long"]
fn a_dead_node_is_removed_by_force_and_told_so_when_it_is_back() {
    let mut cluster = Cluster::start(4, &[]);
    cluster.nodes[2].kill();
    let dead = address(&cluster.nodes[2]);
    let refusal = |cluster: &Cluster| operate(&cluster.nodes[0], &["remove-node", &dead]).unwrap_err();
    eventually_with_backoff(
        LIMIT,
        || "it is missed".to_owned(),
        || refusal(&cluster).contains("use --force if it will not come back"),
    );
    let refusal = operate(&cluster.nodes[0], &["remove-node", &address(&cluster.nodes[1])]).unwrap_err();
    let expected = format!("{dead} is not connected; 2 node(s) that are up would be left for 3 replicas");
    assert!(refusal.contains(&expected), "{refusal}");
    let told = operate(&cluster.nodes[0], &["remove-node", &dead, "--force"]).unwrap_or_else(|error| panic!("{error}"));
    assert!(told.contains("has left the cluster"), "{told}");
    let story = operate(&cluster.nodes[0], &["events"]).expect("answers");
    let why = "because an operator asked for it, and said that it will not come back";
    assert!(story.contains(&format!("{dead} is to leave the cluster, {why}")), "{story}");
    cluster.nodes[2].start();
    assert_eq!(cluster.nodes[2].wait(LIMIT), Some(0), "{}", cluster.nodes[2].log());
    assert!(cluster.nodes[2].log().contains("this node was removed from its cluster and stops"));
    // Its place is free again once its directory is.
    cluster.nodes[2].wipe();
    cluster.nodes[2].start();
    let all: Vec<&Node> = cluster.nodes.iter().collect();
    wait_spread(all[0], &all, &[3, 3, 3, 3]);
}

/// It knows none of the nodes that are there then.
#[test]
#[ignore = "long"]
fn a_node_whose_peers_were_all_replaced_while_it_was_away_is_brought_up_to_date_or_told_that_it_was_removed() {
    let flags = ["--groups", "1", "--node-down-after", "2"];
    let mut cluster = Cluster::start(5, &flags);
    let set = || cluster.client().call(&["SET", "k", "v"]).is_ok_and(|reply| reply.text() == "OK");
    eventually(LIMIT, || "k is written".to_owned(), set);
    let voters = homes(&cluster.nodes[0], 1, true);
    cluster.nodes.sort_by_key(|node| !voters.contains(&address(node)));
    cluster.nodes[3..].iter_mut().for_each(Node::kill);
    let join = address(&cluster.nodes[0]);
    for _ in 0..3 {
        let index = cluster.add(&[&["--join", &join], &flags[..]].concat());
        cluster.nodes[index].start();
        eventually(LIMIT, || "it joins".to_owned(), || cluster.nodes[index].log().contains("serving clients"));
    }
    let order = |cluster: &Cluster, words: &[&str]| {
        let ask = || cluster.nodes[5].ask(&[&["CLUSTER", "KVORUM"], words].concat()).text();
        eventually(LIMIT, || format!("{words:?}: {}", ask()), || ask() == "OK");
    };
    order(&cluster, &["REMOVE", &address(&cluster.nodes[4]), "force"]);
    for old in 0..3 {
        order(&cluster, &["REMOVE", &address(&cluster.nodes[old])]);
    }
    for old in &mut cluster.nodes[..3] {
        assert_eq!(old.wait(LIMIT), Some(0));
    }

    // The others ask for it where it was.
    cluster.nodes[3].start();
    let is_back = || operate(&cluster.nodes[3], &["status"]).is_ok_and(|text| text.contains("all well"));
    eventually_with_backoff(LIMIT, || cluster.nodes[3].log(), is_back);
    // Nobody asks for this one: it is given the address of a member.
    let listed = [4, 5].map(|index| address(&cluster.nodes[index])).join(",");
    cluster.nodes[4].replace_flag("--initial-cluster", &listed);
    cluster.nodes[4].start();
    assert_eq!(cluster.nodes[4].wait(LIMIT), Some(0), "{}", cluster.nodes[4].log());
    assert!(cluster.nodes[4].log().contains("this node was removed from its cluster and stops"));
}

#[test]
#[ignore = "long"]
fn a_dead_node_that_its_groups_cannot_do_without_is_not_removed() {
    for replicas in ["1", "2"] {
        let mut cluster = Cluster::start(3, &["--replicas", replicas]);
        cluster.nodes[2].kill();
        let dead = address(&cluster.nodes[2]);
        let ask = |words: &[&str]| cluster.nodes[0].ask(&[&["CLUSTER", "KVORUM", "REMOVE", &dead], words].concat());
        let story = || operate(&cluster.nodes[0], &["events"]).unwrap_or_else(|error| error);
        eventually_with_backoff(LIMIT, story, || story().contains("NOT SERVED"));
        let refusal = ask(&["force"]).text();
        assert!(refusal.contains(&format!("no quorum without {dead}")), "{refusal}");
        // Also by a node that has no replica of the group.
        for node in &cluster.nodes[..2] {
            let status = operate(node, &["status"]).expect("answers");
            assert!(status.contains(&format!("{replicas} group(s) WITHOUT LEADER")), "{status}");
        }
        assert!(ask(&["cancel"]).text().contains("is not to leave"));
        // As the refusal advises.
        cluster.nodes[2].start();
        cluster.wait_ready();
        // The removal moves a third of all slots, which the short form does only once.
        if replicas == "2" && !is_long() {
            continue;
        }
        let respelt = dead.replace(':', ":0");
        let told = operate(&cluster.nodes[0], &["remove-node", &respelt]).unwrap_or_else(|error| panic!("{error}"));
        assert!(told.contains(&format!("{dead} has left the cluster")), "{told}");
    }
}
