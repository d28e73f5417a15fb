//! Clients stay off the worker of a group that their node leads.

use std::collections::BTreeMap;
use std::fs;

use crate::harness::membership::take_leadership;
use crate::harness::pushes::{check, next, subscriber};
use crate::harness::tls::Site;
use crate::harness::{Cluster, Node, WAIT, eventually};

const FLAGS: [&str; 6] = ["--threads", "4", "--groups", "1", "--cluster-enabled", "no"];
/// The worker of group 1.
const GROUP_WORKER: usize = 1;

/// The sockets that each epoll instance of the node watches, in the order in which the instances were made.
fn watched_sockets(node: &Node) -> Vec<Vec<u32>> {
    let mut instances = BTreeMap::new();
    for file in fs::read_dir(format!("/proc/{}/fdinfo", node.pid())).expect("the node runs").flatten() {
        let text = fs::read_to_string(file.path()).unwrap_or_default();
        let socket_of = |line: &str| line.strip_prefix("tfd:")?.split_whitespace().next()?.parse().ok();
        let number: u32 = file.file_name().to_string_lossy().parse().expect("a descriptor");
        instances.insert(number, text.lines().filter_map(socket_of).collect::<Vec<u32>>());
    }
    instances.into_values().collect()
}

/// The sockets of the listed clients, by worker. Workers without a client are left out.
fn clients_per_worker(node: &Node, client_list: &str) -> Vec<Vec<u32>> {
    let clients: Vec<u32> =
        client_list.split(' ').filter_map(|field| field.strip_prefix("fd=")?.parse().ok()).collect();
    let mut workers = Vec::new();
    for mut sockets in watched_sockets(node) {
        sockets.retain(|socket| clients.contains(socket));
        sockets.sort_unstable();
        // An epoll instance has several descriptors.
        if !sockets.is_empty() && !workers.contains(&sockets) {
            workers.push(sockets);
        }
    }
    workers
}

#[test]
fn connections_leave_the_worker_of_a_group_when_their_node_begins_to_lead_it() {
    let cluster = Cluster::start(3, &FLAGS);
    let node = &cluster.nodes[(cluster.leader_of("key") + 1) % 3];
    let mut clients = Vec::new();
    let mut list = String::new();
    eventually(
        WAIT,
        || "a follower uses all its workers".to_owned(),
        || {
            clients = (0..16).map(|_| node.connect()).collect();
            list = clients.iter_mut().map(|client| client.call(&["CLIENT", "INFO"]).unwrap().text()).collect();
            clients_per_worker(node, &list).len() == 4
        },
    );
    let mut expected = clients_per_worker(node, &list);
    let crowding = expected.remove(GROUP_WORKER);
    let mut subscribers: Vec<_> = (0..8).map(|_| subscriber(node, "subscribe", "news")).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        client.send(&["HELLO", "3"]).unwrap();
        next(client);
        check(client, &format!("SELECT 2 ; MULTI ; INCR count{number}"), &["OK", "OK", "QUEUED"]);
        client.send_raw(b"*2\r\n$4\r\nECHO\r\n$2\r\n").unwrap();
    }

    take_leadership(node);
    let mut publisher = node.connect();
    let has_moved = || {
        // Each client always has half a request outstanding.
        for client in &mut clients {
            client.send_raw(b"hi\r\n*2\r\n$4\r\nECHO\r\n$2\r\n").unwrap();
            assert_eq!(next(client), "QUEUED");
        }
        check(&mut publisher, "PUBLISH news today", &["8"]);
        subscribers.iter_mut().for_each(|subscriber| assert_eq!(next(subscriber), "message news today"));
        let workers = clients_per_worker(node, &list);
        workers.len() == 3 && workers.concat().len() == 16
    };
    eventually(WAIT, || format!("{crowding:?} stay beside the group"), has_moved);
    for (before, now) in expected.iter().zip(clients_per_worker(node, &list)) {
        assert!(before.iter().all(|socket| now.contains(socket)), "the clients of the other workers stay");
    }
    for (number, client) in clients.iter_mut().enumerate() {
        client.send_raw(b"hi\r\n").unwrap();
        assert_eq!(next(client), "QUEUED");
        check(client, &format!("DISCARD ; INCR count{number}"), &["OK", "1"]);
        client.send(&["HGETALL", "missing"]).unwrap();
        assert_eq!(std::io::BufRead::fill_buf(client.reader()).unwrap(), b"%0\r\n", "the protocol is still RESP3");
    }
    check(&mut publisher, "DBSIZE ; SELECT 2 ; DBSIZE", &["0", "OK", "16"]);
}

#[test]
fn a_connection_with_tls_moves_too() {
    let site = Site::generate();
    let cluster = site.start(3, &FLAGS);
    let leads = |node: &&Node| site.connect(node).call(&["INFO", "everything"]).contains("group_1:role=leader");
    let node = cluster.nodes.iter().find(|node| !leads(node)).expect("a follower");
    let mut clients = Vec::new();
    let mut list = String::new();
    eventually(
        WAIT,
        || "a follower uses all its workers".to_owned(),
        || {
            clients = (0..8).map(|_| site.connect(node)).collect();
            list = clients.iter_mut().map(|client| client.call(&["CLIENT", "INFO"])).collect();
            clients_per_worker(node, &list).len() == 4
        },
    );
    site.wait_for(node, &["CLUSTER", "FAILOVER"], "OK");
    let mut count = 0;
    let mut write = || {
        for client in &mut clients {
            count += 1;
            assert_eq!(client.call(&["INCR", "count"]), count.to_string());
        }
    };
    eventually(
        WAIT,
        || "the clients move".to_owned(),
        || {
            write();
            let workers = clients_per_worker(node, &list);
            workers.len() == 3 && workers.concat().len() == 8
        },
    );
    write();
}
