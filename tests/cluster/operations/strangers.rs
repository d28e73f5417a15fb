//! Nodes that clients could take for a member of another cluster than their own.

use crate::harness::flags::PLAIN;
use crate::harness::launch::failpoints_of;
use crate::harness::membership::{address, operate};
use crate::harness::proxies::prepare_proxy;
use crate::harness::queries::{say, wait_for_page, wait_for_reply, wait_ready};
use crate::harness::tls::Site;
use crate::harness::transfer::keys_in;
use crate::harness::{Cluster, KVORUM, LONG_WAIT, Node, eventually, eventually_with_backoff, skip};

const CLAIMED: &str = "has a member at this node's address";

/// Nodes that were started without a list, and added to the first. They hold the key `lock`.
fn start_by_adding(count: usize) -> Cluster {
    let mut cluster = Cluster::start(1, PLAIN);
    for _ in 1..count {
        let index = cluster.add(PLAIN);
        cluster.nodes[index].start();
        cluster.wait_ready();
        operate(&cluster.nodes[0], &["add-node", &address(&cluster.nodes[index])]).expect("it is added");
    }
    wait_for_reply(&cluster.nodes[0], "SET lock first", "OK");
    wait_for_votes(&cluster);
    cluster
}

fn wait_for_votes(cluster: &Cluster) {
    let member = &cluster.nodes[0];
    let status = || say(member, "CLUSTER KVORUM STATUS");
    // Each node votes in the meta group and in the only data group.
    let all_vote = || status().matches(r#""voter":true"#).count() == 2 * cluster.nodes.len();
    eventually_with_backoff(LONG_WAIT, status, all_vote);
    cluster.nodes.iter().for_each(wait_ready);
}

fn lose_disk(node: &mut Node) {
    node.kill();
    node.wipe();
    node.start();
}

/// Asks for the held lock from the first instant, until a reply contains `expected`.
fn check_lock_is_held(node: &Node, expected: &str) {
    let is_expected = || {
        let reply = say(node, "SET lock second NX");
        assert_ne!(reply, "OK", "{}", node.log());
        reply.contains(expected)
    };
    eventually(LONG_WAIT, || node.log(), is_expected);
}

#[test]
#[ignore = "ci"]
fn ci_an_added_node_and_the_founder_rejoin_without_their_disks_and_grant_no_held_lock() {
    let mut cluster = start_by_adding(3);
    for index in [2, 0] {
        lose_disk(&mut cluster.nodes[index]);
        check_lock_is_held(&cluster.nodes[index], "(nil)");
        wait_for_reply(&cluster.nodes[index], "GET lock", "first");
        wait_for_votes(&cluster);
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_claimed_node_with_keys_keeps_them_serves_nothing_and_says_what_to_do() {
    let mut cluster = start_by_adding(3);
    let [first, second, stranger] = &mut cluster.nodes[..] else { unreachable!() };
    [&mut *first, second].into_iter().for_each(Node::kill);
    lose_disk(stranger);
    wait_for_reply(stranger, "SET own 1", "OK");
    [&mut *first, second].into_iter().for_each(Node::start);
    eventually(LONG_WAIT, || stranger.log(), || stranger.log().contains(CLAIMED));
    wait_for_page(stranger, "/readyz/node", CLAIMED);
    wait_for_page(stranger, "/metrics", "\nkvorum_cluster_split 1\n");

    // The claim outlasts a restart at which the cluster is silent.
    [&mut *first, second, stranger].into_iter().for_each(Node::kill);
    stranger.start();
    drop(stranger.connect());
    for line in
        ["GET own", "SET lock second NX", "DBSIZE", "FLUSHALL", "PUBLISH news x", "EVAL return 0", "CLUSTER SLOTS"]
    {
        let reply = say(stranger, line);
        assert!(reply.starts_with("CLUSTERDOWN") && reply.contains("move its data directory away"), "{line}: {reply}");
    }
    let backup =
        std::process::Command::new(KVORUM).args(["backup", "-", "--node", &address(stranger)]).output().unwrap();
    assert!(backup.status.success() && keys_in(&backup.stdout).into_keys().eq(["own"]), "{backup:?}");

    [&mut *first, second].into_iter().for_each(Node::start);
    wait_for_reply(first, "GET lock", "first");
    lose_disk(stranger);
    check_lock_is_held(stranger, "(nil)");
}

#[test]
#[ignore = "ci"]
fn ci_a_claimed_node_waits_for_a_quorum_and_admits_no_proxy() {
    let mut cluster = Cluster::start(2, PLAIN);
    wait_for_reply(&cluster.nodes[0], "SET lock first", "OK");
    cluster.nodes[1].remove_flag("--initial-cluster");
    lose_disk(&mut cluster.nodes[1]);
    check_lock_is_held(&cluster.nodes[1], CLAIMED);
    let mut proxy = prepare_proxy(&cluster, &[]);
    proxy.replace_flag("--join", &address(&cluster.nodes[1]));
    proxy.start();
    eventually(LONG_WAIT, || proxy.log(), || proxy.log().contains(CLAIMED));
    let stranger = &cluster.nodes[1];
    eventually(LONG_WAIT, || stranger.log(), || stranger.log().contains("cannot_rejoin"));
    assert!(!stranger.log().contains("starts again"), "{}", stranger.log());
}

#[test]
#[ignore = "ci"]
fn ci_a_lone_node_whose_join_names_another_cluster_joins_it_once_it_has_no_keys() {
    let mut cluster = Cluster::start(1, PLAIN);
    cluster.add(PLAIN);
    let [member, stranger] = &mut cluster.nodes[..] else { unreachable!() };
    wait_for_reply(member, "SET lock first", "OK");
    stranger.start();
    wait_for_reply(stranger, "SET own 1 EX 5", "OK");
    stranger.kill();
    stranger.flags.extend(["--join".to_owned(), address(member)]);
    stranger.start();
    check_lock_is_held(stranger, "(nil)");
}

#[test]
#[ignore = "ci"]
fn ci_a_lone_node_keeps_the_keys_that_it_has_yet_to_replay_when_its_join_names_another_cluster() {
    if !cfg!(debug_assertions) {
        return skip("a build with debug assertions, for its failpoints");
    }
    let mut cluster = Cluster::start(1, PLAIN);
    cluster.add(PLAIN);
    let [member, stranger] = &mut cluster.nodes[..] else { unreachable!() };
    stranger.start();
    wait_for_reply(stranger, "SET own 1", "OK");
    stranger.kill();
    let halts = failpoints_of(stranger);
    std::fs::create_dir_all(&halts).unwrap();
    std::fs::write(halts.join("apply-1"), "").unwrap();
    stranger.set_environment("_KVORUM_HALTS", &halts.display().to_string());
    stranger.flags.extend(["--join".to_owned(), address(member)]);
    stranger.start();
    let has_decided = || ["cannot_rejoin", "starts again"].iter().any(|text| stranger.log().contains(text));
    eventually(LONG_WAIT, || stranger.log(), has_decided);
    std::fs::remove_file(halts.join("apply-1")).unwrap();
    assert!(!stranger.log().contains("starts again"), "{}", stranger.log());

    stranger.kill();
    stranger.remove_flag("--join");
    stranger.start();
    wait_for_reply(stranger, "GET own", "1");
}

#[test]
#[ignore = "long"]
fn a_claim_needs_the_password_of_the_node_and_travels_over_tls() {
    let site = Site::generate();
    let mut cluster = Cluster::prepare(3, &[PLAIN, &["--requirepass", "sesame"]].concat());
    cluster.nodes.iter_mut().for_each(|node| site.launch(node));
    let ask = |node: &Node, password: &str, words: &[&str]| {
        let mut client = site.open(node.port, Some(&site.authority.issue())).ok()?;
        client.try_call(&["AUTH", password]).ok()?;
        client.try_call(words).ok().map(|reply| reply.text())
    };
    let wait_for = |node: &Node, password: &str, words: &[&str], expected: &str| {
        eventually(LONG_WAIT, || node.log(), || ask(node, password, words).is_some_and(|text| text.contains(expected)));
    };
    wait_for(&cluster.nodes[0], "sesame", &["SET", "lock", "first"], "OK");
    let node = &mut cluster.nodes[2];
    node.remove_flag("--initial-cluster");

    node.replace_flag("--requirepass", "another");
    lose_disk(node);
    let denied =
        |text: String| text.lines().any(|line| line.starts_with("acl_access_denied_auth:") && !line.ends_with(":0"));
    eventually(LONG_WAIT, || node.log(), || ask(node, "another", &["INFO"]).is_some_and(denied));
    wait_for(node, "another", &["SET", "own", "1"], "OK");

    node.replace_flag("--requirepass", "");
    lose_disk(node);
    wait_for(node, "", &["GET", "lock"], CLAIMED);

    node.kill();
    node.replace_flag("--requirepass", "sesame");
    node.start();
    wait_for(node, "sesame", &["GET", "lock"], "first");
}

#[test]
#[ignore = "long"]
fn a_forgotten_node_does_not_take_down_the_cluster_that_has_its_peers_addresses_now() {
    let mut cluster = Cluster::start(3, PLAIN);
    let [forgotten, first, second] = &mut cluster.nodes[..] else { unreachable!() };
    let list = format!("{},{}", address(first), address(second));
    for node in [&mut *first, second] {
        node.kill();
        node.wipe();
        node.replace_flag("--initial-cluster", &list);
    }
    [&mut *first, second].into_iter().for_each(Node::start);
    wait_for_reply(first, "SET key 1 EX 2", "OK");
    // The expiry lets the time pass in which claims arrive.
    wait_for_reply(first, "EXISTS key", "0");
    assert!(!forgotten.has_ended());
    [&*first, second].into_iter().for_each(|node| wait_for_reply(node, "SET key 2", "OK"));
}

#[test]
#[ignore = "ci"]
fn ci_a_node_joins_through_a_member_whose_clients_writes_are_paused() {
    let mut cluster = Cluster::start(1, PLAIN);
    assert_eq!(say(&cluster.nodes[0], "CLIENT PAUSE 600000 WRITE"), "OK");
    let member = address(&cluster.nodes[0]);
    let index = cluster.add(&[PLAIN, &["--join", &member]].concat());
    cluster.nodes[index].start();
    wait_for_votes(&cluster);
}
