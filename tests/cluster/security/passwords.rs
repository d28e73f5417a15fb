//! A node that is restarted without the password it had.

use crate::harness::queries::wait_ready;
use crate::harness::{Cluster, Node, WAIT};

fn start_with_password(count: usize) -> Cluster {
    let mut cluster = Cluster::prepare(count, &["--requirepass", "sesame"]);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.nodes.iter().for_each(wait_ready);
    cluster
}

fn check_refuses(node: &mut Node, reason: &str) {
    node.start();
    assert_eq!(node.wait(WAIT), Some(1), "{}", node.log());
    assert!(node.log().lines().last().is_some_and(|line| line.contains(reason)), "{}", node.log());
}

fn check_starts_without_password(node: &mut Node) {
    node.start();
    wait_ready(node);
    assert_eq!(node.ask(&["PING"]).text(), "PONG");
}

#[test]
#[ignore = "ci"]
fn ci_a_member_refuses_to_start_without_its_password_unless_the_flag_removes_it() {
    let mut cluster = start_with_password(2);
    let file = cluster.directory().join("file.toml");
    let node = &mut cluster.nodes[1];
    node.kill();
    node.remove_flag("--requirepass");
    check_refuses(node, "had a password");
    // A template with a missing value produces these two.
    std::fs::write(&file, "requirepass = ''\n").unwrap();
    node.set_environment("KVORUM_CONFIG", &file.display().to_string());
    node.set_environment("KVORUM_REQUIREPASS", "");
    check_refuses(node, "had a password");

    node.flags.extend(["--requirepass".to_owned(), String::new()]);
    node.set_environment("KVORUM_REQUIREPASS", "sesame");
    check_refuses(node, "had a password");
    node.set_environment("KVORUM_REQUIREPASS", "");
    check_starts_without_password(node);
    node.kill();
    node.remove_flag("--requirepass");
    check_starts_without_password(node);
}

/// Nodes with different passwords do not tell each other where they are.
#[cfg(debug_assertions)]
fn register_addresses_without_rising(cluster: &mut Cluster) {
    use kvorum_raft::{Membership, NodeFile};

    use crate::harness::{LIMIT, eventually};

    let halts = tempfile::tempdir().unwrap();
    std::fs::write(halts.path().join("rise"), "").unwrap();
    for node in &mut cluster.nodes {
        node.set_environment("_KVORUM_HALTS", &halts.path().display().to_string());
        node.start();
    }
    for node in &cluster.nodes {
        let knows_all = || match NodeFile::read(&node.directory).unwrap().unwrap().membership {
            Membership::Member { topology, .. } => {
                topology.nodes().values().all(|info| cluster.ports().contains(&info.address().port))
            }
            Membership::Planned(_) | Membership::Empty => false,
        };
        eventually(LIMIT, || node.log(), knows_all);
    }
    cluster.nodes.iter_mut().for_each(Node::kill);
}

#[test]
#[cfg(debug_assertions)]
#[ignore = "ci"]
fn ci_a_member_that_release_0_1_left_without_a_record_asks_its_peers() {
    let (mut cluster, _) = crate::harness::fixtures::unpack("cluster.tar.xz", 3);
    register_addresses_without_rising(&mut cluster);
    for node in &mut cluster.nodes[..2] {
        node.flags.extend(["--requirepass", "sesame"].map(str::to_owned));
        node.start();
    }
    cluster.nodes[..2].iter().for_each(wait_ready);
    let node = &mut cluster.nodes[2];
    check_refuses(node, "peers have a password");
    check_refuses(node, "had a password");
    node.flags.extend(["--requirepass".to_owned(), String::new()]);
    check_starts_without_password(node);
}

#[test]
#[ignore = "ci"]
fn ci_config_set_decides_whether_the_next_start_needs_a_password() {
    let mut cluster = start_with_password(2);
    let node = &mut cluster.nodes[1];
    let mut operator = node.connect();
    assert_eq!(operator.call(&["AUTH", "sesame"]).unwrap().text(), "OK");
    assert_eq!(operator.call(&["CONFIG", "SET", "timeout", "0", "REQUIREPASS", ""]).unwrap().text(), "OK");
    node.kill();
    node.remove_flag("--requirepass");
    check_starts_without_password(node);

    assert_eq!(node.ask(&["CONFIG", "SET", "requirepass", "sesame"]).text(), "OK");
    node.kill();
    check_refuses(node, "had a password");
    let record = node.directory.join("password-required");
    std::fs::write(&record, "").unwrap();
    check_refuses(node, "had a password");
    std::fs::write(&record, "KVPASS02\n").unwrap();
    check_refuses(node, "written by a newer Kvorum");
}

#[test]
fn a_lone_node_starts_without_its_password_and_warns() {
    let mut cluster = start_with_password(1);
    let node = &mut cluster.nodes[0];
    node.kill();
    node.remove_flag("--requirepass");
    check_starts_without_password(node);
    assert!(node.log().contains("had a password and now runs without one"), "{}", node.log());
}
