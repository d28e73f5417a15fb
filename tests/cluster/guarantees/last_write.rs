//! A crashed node's last write is torn or damaged, and the node asks the other replicas which of the two it is.

use std::process::Command;
use std::time::Duration;

use crate::harness::host::VIOLATION;
use crate::harness::last_write::{damage_from, tear};
use crate::harness::membership::{address, operate};
use crate::harness::queries::{say, wait_for_page};
use crate::harness::{Cluster, KVORUM, LIMIT, Node, Reply, eventually, eventually_with_backoff};

const VALUE: &str = "the-acknowledged-value";

/// The numbers of the three nodes.
struct Roles {
    damaged: usize,
    intact: usize,
    lagging: usize,
}

/// Two nodes acknowledge `VALUE` and crash, and the write is damaged on one of them. All nodes are down afterwards.
fn crash() -> (Cluster, Roles) {
    let mut cluster = Cluster::start(3, &["--groups", "1"]);
    assert_eq!(cluster.client().call(&["SET", "key", "old"]).unwrap().text(), "OK");
    let intact = cluster.leader_of("key");
    let roles = Roles { intact, damaged: (intact + 1) % 3, lagging: (intact + 2) % 3 };
    eventually(LIMIT, || cluster.nodes[roles.lagging].log(), || is_logged(&cluster.nodes[roles.lagging], b"old"));
    cluster.nodes[roles.lagging].kill();
    let is_set = || cluster.client().call(&["SET", "key", VALUE]).is_ok_and(|reply| reply.text() == "OK");
    eventually(LIMIT, || cluster.nodes[intact].log(), is_set);
    cluster.nodes[roles.damaged].kill();
    cluster.nodes[intact].kill();
    damage_from(&cluster.nodes[roles.damaged], VALUE);
    (cluster, roles)
}

fn is_logged(node: &Node, value: &[u8]) -> bool {
    let files = std::fs::read_dir(node.directory.join("log")).unwrap().flatten();
    files.filter_map(|file| std::fs::read(file.path()).ok()).any(|log| log.windows(value.len()).any(|at| at == value))
}

/// Waits until `node` tells its clients that it waits for `absent`, and fails if it serves the key instead.
fn wait_until_it_waits(node: &Node, absent: &Node) {
    let waits = || {
        let reply = node.ask(&["GET", "key"]).text();
        assert!(
            reply != "old" && !reply.starts_with("MOVED"),
            "{VIOLATION}the group serves without the write: {reply}"
        );
        reply.starts_with("CLUSTERDOWN") && reply.contains(&format!("waits for {}, which", address(absent)))
    };
    eventually(LIMIT, || node.log(), waits);
}

fn check_value(cluster: &Cluster, expected: &str) {
    let mut found = Reply::Null;
    let is_served = || {
        found = cluster.client().call(&["GET", "key"]).unwrap_or(Reply::Error(String::new()));
        !matches!(found, Reply::Error(_))
    };
    eventually(LIMIT, || cluster.nodes.iter().map(Node::log_tail).collect(), is_served);
    assert_eq!(found.text(), expected, "{VIOLATION}the key");
}

fn wait_until_settled(node: &Node) {
    let marks = ["log/in-doubt", "log/floors", "damaged-tail.txt", "accept-loss"];
    eventually(LIMIT, || node.log(), || marks.iter().all(|name| !node.directory.join(name).exists()));
}

fn accept_loss(node: &Node) -> String {
    let mut command = Command::new(KVORUM);
    let output = command.args(["cluster", "accept-loss", "--yes", "--data-dir"]).arg(&node.directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn check_backup_is_refused(cluster: &Cluster, damaged: usize) {
    let mut backup = Command::new(KVORUM);
    backup.arg("backup").arg(cluster.directory().join("saved.rdb"));
    let output = backup.arg("--data-dir").arg(&cluster.nodes[damaged].directory).output().unwrap();
    let names_doubt = String::from_utf8_lossy(&output.stderr).contains("may have been acknowledged");
    assert!(!output.status.success() && names_doubt, "{output:?}");
}

#[test]
fn a_damaged_write_is_kept_although_its_node_and_one_that_lags_start_first() {
    let (mut cluster, Roles { damaged, intact, lagging }) = crash();
    check_backup_is_refused(&cluster, damaged);
    cluster.nodes[damaged].start();
    cluster.nodes[lagging].start();
    wait_until_it_waits(&cluster.nodes[damaged], &cluster.nodes[intact]);
    wait_for_page(&cluster.nodes[damaged], "/readyz", &address(&cluster.nodes[intact]));
    let cut = std::fs::read(cluster.nodes[damaged].directory.join("log/cut-tail")).unwrap();
    assert!(String::from_utf8_lossy(&cut).contains(&VALUE[..VALUE.len() - 1]), "the cut bytes are kept");
    // The tail is cut by now, and the doubt remains.
    cluster.nodes[damaged].kill();
    check_backup_is_refused(&cluster, damaged);
    cluster.nodes[damaged].start();
    wait_until_it_waits(&cluster.nodes[damaged], &cluster.nodes[intact]);
    cluster.nodes[intact].start();
    check_value(&cluster, VALUE);
    wait_until_settled(&cluster.nodes[damaged]);
    assert!(!cluster.nodes[damaged].directory.join("set-aside").exists(), "it is the member that it was");
}

#[test]
#[ignore = "long"]
fn three_torn_logs_start_without_an_operator_even_at_new_addresses() {
    let mut cluster = Cluster::start(3, &[]);
    assert_eq!(cluster.client().call(&["SET", "key", VALUE]).unwrap().text(), "OK");
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter().for_each(tear);
    // Two of them come back at each other's addresses.
    let [one, other, _] = &mut cluster.nodes[..] else { unreachable!("there are three") };
    let aside = one.directory.with_extension("moved");
    for (from, to) in [(&one.directory, &aside), (&other.directory, &one.directory), (&aside, &other.directory)] {
        std::fs::rename(from, to).unwrap();
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    check_value(&cluster, VALUE);
    for node in &cluster.nodes {
        assert!(node.directory.join("log/cut-tail").exists() && !node.directory.join("set-aside").exists());
        wait_until_settled(node);
    }
}

#[test]
#[ignore = "long"]
fn the_operator_can_end_the_wait_for_a_node_that_is_gone() {
    let (mut cluster, Roles { damaged, intact, lagging }) = crash();
    cluster.nodes[damaged].start();
    cluster.nodes[lagging].start();
    wait_until_it_waits(&cluster.nodes[damaged], &cluster.nodes[intact]);
    let told = accept_loss(&cluster.nodes[damaged]);
    assert!(told.contains("torn or damaged") && told.contains("group 1, replica"), "{told}");
    check_value(&cluster, "old");
    wait_until_settled(&cluster.nodes[damaged]);
}

#[test]
#[ignore = "long"]
fn a_floor_whose_only_holder_is_gone_outlasts_a_restart_and_yields_to_the_operator() {
    let (mut cluster, Roles { damaged, intact, lagging }) = crash();
    cluster.nodes[damaged].start();
    cluster.nodes[intact].start();
    wait_until_it_waits(&cluster.nodes[damaged], &cluster.nodes[lagging]);
    cluster.nodes[intact].kill();
    cluster.nodes[lagging].start();
    for waits in 1..=2 {
        let node = &cluster.nodes[damaged];
        let told = node.log().matches("waits for a leader that has").count();
        eventually(LIMIT, || node.log(), || node.log().matches("waits for a leader that has").count() > told);
        for node in [node, &cluster.nodes[lagging]] {
            assert!(say(node, "GET key").starts_with("CLUSTERDOWN"), "{VIOLATION}a leader lacks the write");
        }
        if waits == 1 {
            cluster.nodes[damaged].kill();
            cluster.nodes[damaged].start();
        }
    }
    assert!(accept_loss(&cluster.nodes[damaged]).contains("group 1 up to term"));
    check_value(&cluster, "old");
    wait_until_settled(&cluster.nodes[damaged]);
}

#[test]
#[ignore = "long"]
fn a_node_rejoins_as_a_new_member_if_a_voter_stays_away_and_the_others_have_a_quorum() {
    let mut cluster = Cluster::start(5, &["--groups", "1", "--replicas", "5"]);
    assert_eq!(cluster.client().call(&["SET", "key", VALUE]).unwrap().text(), "OK");
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    tear(&cluster.nodes[0]);
    cluster.nodes[0].start();
    wait_until_it_waits(&cluster.nodes[0], &cluster.nodes[1]);
    let node = &cluster.nodes[0];
    let has_rejoined = || node.directory.join("set-aside/log/cut-tail").exists() && node.is_ready();
    eventually_with_backoff(LIMIT + Duration::from_secs(60), || node.log(), has_rejoined);
    check_value(&cluster, VALUE);
    wait_until_settled(node);
}

#[test]
#[ignore = "ci"]
fn ci_a_lone_node_cuts_its_last_write_and_reports_an_event() {
    let mut cluster = Cluster::start(1, &[]);
    let node = &mut cluster.nodes[0];
    assert_eq!(say(node, "SET key old"), "OK");
    assert_eq!(node.ask(&["SET", "key", VALUE]).text(), "OK");
    node.kill();
    damage_from(node, VALUE);
    node.start();
    let is_reported = || operate(node, &["events"]).is_ok_and(|events| events.contains("has cut an unreadable end"));
    eventually(LIMIT, || node.log(), is_reported);
    assert!(node.directory.join("log/cut-tail").exists());
    check_value(&cluster, "old");
}
