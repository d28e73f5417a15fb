//! Nodes that are restarted at other addresses keep their ids and are found again.

use std::time::Duration;

use crate::harness::{Cluster, Node, eventually, free_ports};

const FOUND_WAIT: Duration = Duration::from_secs(20);

/// Stopped; starts again elsewhere.
fn move_to(node: &mut Node, port: u16) {
    node.port = port;
    node.replace_flag("--port", &port.to_string());
}

fn id_of(node: &Node) -> String {
    node.ask(&["CLUSTER", "MYID"]).text()
}

/// Each node says of each that it is connected, at the port where it is.
fn wait_found(cluster: &Cluster, ids: &[String]) {
    let places: Vec<String> = cluster.nodes.iter().map(|node| node.address().to_string()).collect();
    wait_found_at(cluster, ids, &places);
}

fn wait_found_at(cluster: &Cluster, ids: &[String], places: &[String]) {
    let found_by = |asked: &Node| {
        let table = asked.ask(&["CLUSTER", "NODES"]).text();
        let is_listed = |(place, id): (&String, &String)| {
            let place = format!("{id} {place}@");
            table.lines().any(|line| line.starts_with(&place) && line.contains(" connected") && !line.contains("fail"))
        };
        places.iter().zip(ids).all(is_listed)
    };
    let missing = || {
        let told = cluster.nodes.iter().map(|node| node.ask(&["CLUSTER", "NODES"]).text() + &node.log());
        format!("all are found where they are:\n{}", told.collect::<Vec<_>>().join("\n"))
    };
    eventually(FOUND_WAIT, missing, || cluster.nodes.iter().all(found_by));
    cluster.wait_ready();
}

fn check_key(cluster: &Cluster) {
    let value = cluster.client().call(&["GET", "k"]).expect("answers").text();
    assert_eq!(value, "v");
}

#[test]
#[ignore = "long"]
fn a_node_restarted_at_another_port_is_found_again_whatever_its_id() {
    let mut cluster = Cluster::start(3, &[]);
    let ids: Vec<String> = cluster.nodes.iter().map(id_of).collect();
    cluster.client().call(&["SET", "k", "v"]).expect("answers");
    // Each in turn: one of them has the smallest id, one the largest.
    for index in 0..3 {
        let node = &mut cluster.nodes[index];
        node.kill();
        move_to(node, free_ports(1)[0]);
        node.start();
        wait_found(&cluster, &ids);
    }
    check_key(&cluster);
    a_stranger_joins_at_the_address_of_a_node_that_is_away(&mut cluster);
}

/// As a pod that comes back elsewhere, and one that is announced by its name.
#[test]
#[ignore = "long"]
fn a_node_restarted_at_another_ip_or_under_a_name_is_found_again_and_clients_are_sent_there() {
    let mut cluster = Cluster::start(3, &[]);
    let ids: Vec<String> = cluster.nodes.iter().map(id_of).collect();
    cluster.client().call(&["SET", "k", "v"]).expect("answers");
    let mut places: Vec<String> = cluster.nodes.iter().map(|node| node.address().to_string()).collect();
    for (index, ip, name) in [(0, [127, 0, 0, 9], None), (1, [127, 0, 0, 1], Some("localhost"))] {
        let node = &mut cluster.nodes[index];
        node.kill();
        node.host = ip.into();
        // It names the node's old place, and counts for more than what a socket is bound to.
        node.remove_flag("--initial-cluster");
        node.flags.extend(["--bind".to_owned(), node.host.to_string()]);
        node.flags.extend(name.into_iter().flat_map(|name| ["--announce-host".to_owned(), name.to_owned()]));
        places[index] = format!("{}:{}", name.map_or(node.host.to_string(), str::to_owned), node.port);
        node.start();
        wait_found_at(&cluster, &ids, &places);
    }
    for index in 0..3 {
        // The address is written down: a restart needs no flag for it, and the others find the node without being told.
        let node = &mut cluster.nodes[index];
        assert_eq!(node.stop(), Some(0), "{}", node.log());
        if node.flags.iter().any(|flag| flag == "--bind") {
            node.remove_flag("--bind");
        }
        node.start();
        wait_found_at(&cluster, &ids, &places);
    }
    let leader = cluster.leader_of("k");
    assert_eq!(cluster.nodes[leader].ask(&["GET", "k"]).text(), "v");
    let moved = format!("MOVED 7629 {}", places[leader]);
    let others = cluster.nodes.iter().enumerate().filter(|(index, _)| *index != leader);
    eventually(
        FOUND_WAIT,
        || format!("the others say {moved}"),
        || others.clone().all(|(_, node)| node.ask(&["GET", "k"]).text() == moved),
    );
}

/// That one keeps its place until it is given up.
fn a_stranger_joins_at_the_address_of_a_node_that_is_away(cluster: &mut Cluster) {
    let away = id_of(&cluster.nodes[2]);
    cluster.nodes[2].kill();
    let stranger = cluster.add(&["--join", &format!("127.0.0.1:{}", cluster.nodes[0].port)]);
    let port = cluster.nodes[2].port;
    move_to(&mut cluster.nodes[stranger], port);
    cluster.nodes[stranger].start();
    let refusal = format!("belongs to node {away}, which is away and not given up yet");
    let log = || cluster.nodes[stranger].log();
    eventually(FOUND_WAIT, || format!("it has to wait\n{}", log()), || log().contains(&refusal));
    assert!(cluster.nodes[0].ask(&["CLUSTER", "NODES"]).text().contains(&away));
}

/// Of the meta group's leader it hears by the one that it is told of.
#[test]
#[ignore = "long"]
fn a_node_that_has_moved_finds_those_that_moved_while_it_was_away_by_the_address_of_one() {
    let mut cluster = Cluster::start(3, &[]);
    let ids: Vec<String> = cluster.nodes.iter().map(id_of).collect();
    let restart = |cluster: &mut Cluster, index: usize, told: usize| {
        move_to(&mut cluster.nodes[index], free_ports(1)[0]);
        let listed = [index, told].map(|index| cluster.nodes[index].address().to_string());
        cluster.nodes[index].replace_flag("--initial-cluster", &listed.join(","));
        cluster.nodes[index].start();
        let is_registered = || cluster.nodes[told].ask(&["CLUSTER", "NODES"]).text().contains(&listed[0]);
        eventually(FOUND_WAIT * 2, || cluster.nodes[index].log(), is_registered);
    };
    cluster.nodes[2].kill();
    for (index, told) in [(0, 1), (1, 0)] {
        cluster.nodes[index].kill();
        restart(&mut cluster, index, told);
    }
    let status = cluster.nodes[0].ask(&["CLUSTER", "KVORUM", "STATUS"]).text();
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    let follower = usize::from(status["groups"][0]["leader"] == ids[0].as_str());
    restart(&mut cluster, 2, follower);
    wait_found(&cluster, &ids);
}

#[test]
#[ignore = "long"]
fn nodes_that_exchange_addresses_or_all_move_at_once_find_each_other() {
    let mut cluster = Cluster::start(3, &[]);
    let ids: Vec<String> = cluster.nodes.iter().map(id_of).collect();
    cluster.client().call(&["SET", "k", "v"]).expect("answers");
    let ports = cluster.ports();
    for (index, port) in [(0, ports[1]), (1, ports[0])] {
        cluster.nodes[index].kill();
        move_to(&mut cluster.nodes[index], port);
    }
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    wait_found(&cluster, &ids);

    cluster.nodes.iter_mut().for_each(Node::kill);
    let ports = free_ports(3);
    let list = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",");
    for (node, port) in cluster.nodes.iter_mut().zip(ports) {
        move_to(node, port);
        node.replace_flag("--initial-cluster", &list);
        node.start();
    }
    wait_found(&cluster, &ids);
    check_key(&cluster);
    announces_anothers_address(&mut cluster);
}

/// It has it wrong, and the other keeps its own.
fn announces_anothers_address(cluster: &mut Cluster) {
    let other = cluster.nodes[1].port.to_string();
    let node = &mut cluster.nodes[0];
    node.kill();
    node.flags.extend(["--announce-port".to_owned(), other.clone()]);
    node.start();
    let refusal = format!("127.0.0.1:{other} is not registered yet: address 127.0.0.1:{other} belongs to node");
    eventually(FOUND_WAIT, || format!("it is told so\n{}", node.log()), || node.log().contains(&refusal));
    let place = format!("{} 127.0.0.1:{other}@", id_of(&cluster.nodes[1]));
    assert!(cluster.nodes[1].ask(&["CLUSTER", "NODES"]).text().contains(&place));
}

#[test]
#[ignore = "long"]
fn of_a_directory_and_its_copy_the_one_that_is_started_second_is_refused() {
    for (first, second) in [(0, 3), (3, 0)] {
        let mut cluster = Cluster::start(3, &[]);
        cluster.add(&[]);
        let nodes = &mut cluster.nodes;
        nodes[0].kill();
        let copied =
            std::process::Command::new("cp").arg("-aT").args([&nodes[0].directory, &nodes[3].directory]).status();
        assert!(copied.expect("cp runs").success());
        nodes[first].start();
        let address = nodes[first].address().to_string();
        let knows = |peer: &Node| peer.ask(&["CLUSTER", "NODES"]).text().contains(&format!("{address}@"));
        eventually(FOUND_WAIT, || nodes[first].log(), || nodes[first].is_ready() && nodes[1..3].iter().all(knows));
        for running in [first, 1, 2] {
            assert_eq!(nodes[running].ask(&["CONFIG", "SET", "requirepass", "unknown to the copy"]).text(), "OK");
        }
        let refusal = format!("runs already, at peer address 127.0.0.1:{}", nodes[first].port + 10_000);
        let refused = &mut nodes[second];
        refused.start();
        assert_eq!(refused.wait(FOUND_WAIT), Some(1), "{}", refused.log());
        assert!(refused.log().contains(&refusal), "{}", refused.log());
        assert!(!nodes[first].log().contains("protocol version"), "{}", nodes[first].log());
    }
}

#[test]
fn a_node_that_announces_a_name_that_is_none_is_not_registered_by_it() {
    let mut cluster = Cluster::start(1, &[]);
    let member = cluster.nodes[0].address().to_string();
    // A label of more than 63 letters fails without a name server being asked.
    let index = cluster.add(&["--join", &member, "--announce-host", &"x".repeat(70)]);
    cluster.nodes[index].start();
    let log = || cluster.nodes[index].log();
    eventually(FOUND_WAIT, log, || log().contains("check --announce-host"));
    assert_eq!(cluster.nodes[0].ask(&["CLUSTER", "NODES"]).text().lines().count(), 1);
    let node = &mut cluster.nodes[0];
    node.kill();
    node.flags.extend(["--announce-host".to_owned(), "y".repeat(70)]);
    node.start();
    eventually(FOUND_WAIT, || node.log(), || node.log().contains("check --announce-host") && node.is_ready());
    assert!(node.ask(&["CLUSTER", "NODES"]).text().contains(&member));
}
