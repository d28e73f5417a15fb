//! How clusters come to be, and who is refused.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use crate::harness::{Cluster, ClusterClient, Connection, Node, eventually, skip};

#[test]
#[ignore = "ci"]
fn ci_nodes_form_a_cluster_in_any_start_order() {
    let mut cluster = Cluster::prepare(3, &[]);
    for index in [2, 0, 1] {
        cluster.nodes[index].start();
        drop(cluster.nodes[index].connect());
        // Time in which the nodes that listen could found a cluster.
        std::thread::sleep(Duration::from_millis(300));
        if index != 1 {
            assert!(!cluster.nodes[index].is_ready(), "two of three do not found a cluster");
        }
    }
    cluster.wait_ready();
    let masters = cluster.nodes[0].ask(&["CLUSTER", "NODES"]).text();
    assert_eq!(masters.lines().filter(|line| line.contains("master")).count(), 3, "{masters}");
}

#[test]
fn a_node_that_waits_for_others_says_so_wherever_it_is_asked() {
    let mut cluster = Cluster::prepare(2, &[]);
    let reason = format!("waiting for 127.0.0.1:{}", cluster.nodes[1].port);
    cluster.nodes[0].start();
    let node = &cluster.nodes[0];
    eventually(
        Duration::from_secs(10),
        || format!("it says what it waits for: {} {}", node.ask_http("/readyz"), node.ask(&["GET", "k"]).text()),
        || node.ask_http("/readyz").contains(&reason) && node.ask(&["GET", "k"]).text().contains(&reason),
    );
    assert!(node.ask_http("/readyz").starts_with("HTTP/1.0 503"), "{}", node.ask_http("/readyz"));
    assert!(node.ask_http("/healthz").starts_with("HTTP/1.0 200"), "it lives");
}

#[test]
fn a_port_that_is_taken_is_noticed_before_the_node_is_a_member() {
    let mut cluster = Cluster::start(1, &["--replicas", "1"]);
    let port = cluster.nodes[0].port;
    let join = format!("127.0.0.1:{port}");
    for (flag, taken) in [("--http-port", port + 1000), ("--peer-port", port + 10000)] {
        let taken = taken.to_string();
        let index = cluster.add(&["--join", &join, flag, &taken]);
        cluster.nodes[index].start();
        assert_eq!(cluster.nodes[index].wait(Duration::from_secs(10)), Some(1));
        let log = cluster.nodes[index].log();
        assert!(log.contains(&format!("cannot listen on 127.0.0.1:{taken} ({})", &flag[2..])), "{log}");
    }
    let members = cluster.nodes[0].ask(&["CLUSTER", "NODES"]).text();
    assert_eq!(members.lines().count(), 1, "{members}");
}

#[test]
#[ignore = "ci"]
fn ci_a_node_that_was_started_alone_by_mistake_says_that_its_list_is_of_another_cluster() {
    let mut cluster = Cluster::start(1, &[]);
    let member = cluster.nodes[0].address();
    let stray = cluster.add(&[]);
    cluster.nodes[stray].start();
    cluster.wait_ready();
    cluster.nodes[stray].stop();
    let list = format!("{member},{}", cluster.nodes[stray].address());
    cluster.nodes[stray].flags.extend(["--initial-cluster".to_owned(), list]);
    // Also of one that starts later.
    cluster.nodes[0].stop();
    cluster.nodes[stray].start();
    eventually(Duration::from_secs(20), || cluster.nodes[stray].log(), || cluster.nodes[stray].is_ready());
    cluster.nodes[0].start();
    let node = &cluster.nodes[stray];
    let said = format!("{member}, which this node was started with, is in another cluster");
    eventually(Duration::from_secs(10), || format!("it says so\n{}", node.log()), || node.log().contains(&said));
}

#[test]
#[ignore = "ci"]
fn ci_a_node_killed_while_the_cluster_forms_does_not_spoil_it() {
    let mut cluster = Cluster::prepare(3, &[]);
    for round in 0..3 {
        cluster.nodes.iter_mut().for_each(Node::start);
        // Each round kills at another step of the founding.
        std::thread::sleep(Duration::from_millis(40 * round));
        cluster.nodes.iter_mut().for_each(Node::kill);
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
}

/// The simulation's script `lost-founder` draws the moment, and how the node is lost.
#[test]
#[ignore = "long"]
fn a_node_lost_for_good_just_as_it_founds_the_cluster_leaves_no_slot_without_a_leader() {
    let mut cluster = Cluster::prepare(3, &[]);
    cluster.nodes.iter_mut().for_each(Node::start);
    // The first creates the meta group; no group of its own has a leader yet.
    eventually(
        Duration::from_secs(20),
        || "all serve".to_owned(),
        || cluster.nodes.iter().all(|node| node.log().contains("serving clients")),
    );
    cluster.nodes[2].kill();
    cluster.nodes[2].wipe();
    let ports = cluster.ports();
    eventually(
        Duration::from_secs(20),
        || format!("the others serve all slots\n{}{}", cluster.nodes[0].log(), cluster.nodes[1].log()),
        || {
            let mut client = ClusterClient::new(&ports[..2]);
            let served =
                |key: u32| client.call(&["SET", &format!("k{key}"), "v"]).is_ok_and(|reply| reply.text() == "OK");
            cluster.nodes[..2].iter().all(Node::is_ready) && (0..30).all(served)
        },
    );
    cluster.nodes[2].start();
    cluster.wait_ready();
}

#[test]
#[ignore = "ci"]
fn ci_nodes_started_with_different_settings_are_refused_with_both_values() {
    let mut cluster = Cluster::prepare(3, &["--groups", "3"]);
    cluster.nodes[2].replace_flag("--groups", "5");
    let check_refused = |node: &mut Node| {
        assert_ne!(node.wait(Duration::from_secs(20)), Some(0));
        let log = node.log();
        assert!(log.contains("groups 5 here, 3 at") || log.contains("groups 3 here, 5 at"), "{log}");
    };
    // One against one: whichever sees it first, both are told.
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.nodes[1..].iter_mut().for_each(check_refused);
    // Two that agree wait for the third to be put right.
    for node in &mut cluster.nodes {
        node.start();
        eventually(Duration::from_secs(20), || node.log(), || node.connect().call(&["PING"]).is_ok());
    }
    check_refused(&mut cluster.nodes[2]);
    cluster.nodes[2].replace_flag("--groups", "3");
    cluster.nodes[2].start();
    cluster.wait_ready();
}

#[test]
#[ignore = "ci"]
fn ci_a_node_that_joins_with_another_group_count_is_refused_with_both_values() {
    let mut cluster = Cluster::start(3, &["--groups", "3"]);
    cluster.nodes[0].kill();
    cluster.nodes[0].wipe();
    cluster.nodes[0].replace_flag("--groups", "4");
    cluster.nodes[0].start();
    assert_ne!(cluster.nodes[0].wait(Duration::from_secs(30)), Some(0));
    let log = cluster.nodes[0].log();
    assert!(log.contains("groups 4 here, 3 in the cluster"), "{log}");
}

#[test]
#[ignore = "long"]
fn a_restart_needs_no_flag_but_the_ports() {
    let mut cluster = Cluster::prepare(3, &[]);
    let list: Vec<String> = cluster.ports().iter().map(|port| format!("localhost:{port}")).collect();
    for node in &mut cluster.nodes {
        node.replace_flag("--initial-cluster", &list.join(","));
        node.start();
    }
    cluster.wait_ready();
    let mut client = cluster.client();
    client.call(&["SET", "k", "v"]).expect("answers");
    for node in &mut cluster.nodes {
        assert_eq!(node.stop(), Some(0), "{}", node.log());
        node.remove_flag("--initial-cluster");
    }
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    eventually(
        Duration::from_secs(10),
        || "the key is there".to_owned(),
        || cluster.client().call(&["GET", "k"]).is_ok_and(|reply| reply.text() == "v"),
    );
    // The host was not named again.
    let nodes = cluster.nodes[0].ask(&["CLUSTER", "NODES"]).text();
    assert_eq!(nodes.matches(" localhost:").count(), 3, "{nodes}");

    cluster.nodes[0].kill();
    cluster.nodes[0].flags.extend(["--replicas".to_owned(), "2".to_owned()]);
    cluster.nodes[0].start();
    assert_ne!(cluster.nodes[0].wait(Duration::from_secs(20)), Some(0));
    let log = cluster.nodes[0].log();
    assert!(log.contains("replicas 2 here, 3 in the cluster"), "{log}");
}

#[test]
fn nodes_with_different_passwords_are_told_so_before_they_share_a_cluster() {
    let mut cluster = Cluster::prepare(2, &["--requirepass", "first-sesame"]);
    cluster.nodes[1].replace_flag("--requirepass", "other-sesame");
    cluster.nodes.iter_mut().for_each(Node::start);
    for node in &mut cluster.nodes {
        assert_ne!(node.wait(Duration::from_secs(20)), Some(0));
        let log = node.log();
        assert!(log.contains("requirepass has to be the same on all nodes") && !log.contains("sesame"), "{log}");
    }
}

#[test]
#[ignore = "long"]
fn a_node_whose_list_or_password_is_not_the_clusters_is_told_so() {
    let mut cluster = Cluster::start(3, &[]);
    let ports = cluster.ports();
    cluster.nodes[0].kill();
    cluster.nodes[0].wipe();
    let refused = |node: &mut Node, text: &str| {
        node.start();
        assert_ne!(node.wait(Duration::from_secs(20)), Some(0));
        assert!(node.log().contains(text), "{}", node.log());
    };
    cluster.nodes[0].set_environment("KVORUM_REQUIREPASS", "sesame");
    refused(&mut cluster.nodes[0], "requirepass has to be the same on all nodes");
    cluster.nodes[0].set_environment("KVORUM_REQUIREPASS", "");
    cluster.nodes[0].replace_flag("--initial-cluster", "127.0.0.1:1");
    refused(&mut cluster.nodes[0], &format!("own address 127.0.0.1:{} is not in --initial-cluster", ports[0]));
    // Part of the list finds the cluster, but may be another's.
    cluster.nodes[0].replace_flag("--initial-cluster", &format!("127.0.0.1:{},127.0.0.1:{}", ports[0], ports[1]));
    cluster.nodes[0].start();
    cluster.wait_ready();
    let log = cluster.nodes[0].log();
    assert!(log.contains(&format!("not listed are 127.0.0.1:{}", ports[2])), "{log}");

    // A member keeps running with another password, since an operator changes it node by node, but not in silence.
    assert_eq!(cluster.nodes[0].stop(), Some(0));
    cluster.nodes[0].set_environment("KVORUM_REQUIREPASS", "sesame");
    cluster.nodes[0].start();
    eventually(
        Duration::from_secs(20),
        || "all say that the password differs".to_owned(),
        || cluster.nodes.iter().all(|node| node.log().contains("the peer's requirepass differs from this node's")),
    );
    assert!(cluster.nodes.iter().all(|node| !node.log().contains("sesame")));
}

#[test]
#[ignore = "long"]
fn a_clean_start_and_stop_log_no_warning() {
    let mut cluster = Cluster::start(3, &[]);
    for round in 0..2 {
        cluster.nodes.iter().for_each(|node| node.signal("TERM"));
        for node in &mut cluster.nodes {
            assert_eq!(node.wait(Duration::from_secs(20)), Some(0));
        }
        if round == 0 {
            cluster.nodes.iter_mut().for_each(Node::start);
            cluster.wait_ready();
        }
    }
    for node in &cluster.nodes {
        let log = node.log();
        assert!(log.contains(" INFO "), "{log}");
        let warnings = log.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR "));
        assert_eq!(warnings.collect::<Vec<_>>(), [""; 0]);
    }
}

/// This machine's, if it is in a network.
fn own_address() -> Option<Ipv4Addr> {
    let socket = UdpSocket::bind(("0.0.0.0", 0)).ok()?;
    // Sends nothing.
    socket.connect(("192.0.2.1", 9)).ok()?;
    match socket.local_addr().ok()? {
        SocketAddr::V4(address) => Some(*address.ip()).filter(|ip| !ip.is_loopback() && !ip.is_unspecified()),
        SocketAddr::V6(_) => None,
    }
}

#[test]
#[ignore = "long"]
fn nodes_in_protected_mode_find_each_other_and_serve_nobody_else_elsewhere() {
    let Some(own) = own_address() else {
        return skip("an IPv4 address besides the loopback's");
    };
    let mut cluster = Cluster::prepare(3, &["--bind", &format!("{own},127.0.0.1")]);
    let list: Vec<String> = cluster.ports().iter().map(|port| format!("{own}:{port}")).collect();
    for node in &mut cluster.nodes {
        node.replace_flag("--initial-cluster", &list.join(","));
        node.start();
    }
    cluster.wait_ready();
    // A wiped one finds its way back.
    cluster.nodes[1].kill();
    cluster.nodes[1].wipe();
    cluster.nodes[1].start();
    cluster.wait_ready();

    let from_elsewhere = (own, cluster.nodes[0].port).into();
    for words in [&["PING"][..], &["CLUSTER", "KVORUM", "STATUS"], &["CLUSTER", "KVORUM", "PROBE"]] {
        let mut connection = Connection::open_at(from_elsewhere).expect("accepts");
        // Lines that ask nothing are passed over.
        connection.send_raw(b"\r\n\n").expect("sends");
        // The node must read them apart from the request.
        std::thread::sleep(Duration::from_millis(20));
        let answer = connection.call(words).expect("answers").text();
        assert!(answer.starts_with("DENIED this node has no password"), "{answer}");
        assert!(connection.receive().is_err(), "closed after a refusal");
    }
}
