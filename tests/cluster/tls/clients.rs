//! The client and HTTP ports: who gets in, and that every kind of traffic works.

use std::io::{Read, Write};

use crate::harness::tls::{Authority, Site, large_value};
use crate::harness::{Cluster, LONG_WAIT, encode};

#[test]
#[ignore = "ci"]
fn ci_a_caller_whose_certificate_is_refused_learns_and_changes_nothing() {
    let site = Site::generate();
    let foreign = Authority::generate();
    let ours = &site.authority;
    let callers = [Some(ours.issue()), None, Some(foreign.issue()), Some(foreign.own()), Some(ours.issue_expired())];
    for (policy, admitted_count) in [("yes", 1), ("optional", 2), ("no", 5)] {
        let cluster = site.start(1, &["--tls-auth-clients", policy]);
        let node = &cluster.nodes[0];
        for (index, identity) in callers.iter().enumerate() {
            let answer = site.open(node.port, identity.as_ref()).unwrap().exchange(b"INCR calls\r\nQUIT\r\n");
            let page =
                site.open(node.port + 1000, identity.as_ref()).unwrap().exchange(b"GET /healthz HTTP/1.0\r\n\r\n");
            if index < admitted_count {
                assert_eq!(answer, format!(":{}\r\n+OK\r\n", index + 1), "{policy}");
                assert!(page.contains("200 OK"), "{policy} {index}: {page}");
            } else {
                assert_eq!(answer + &page, "", "{policy} {index}");
            }
        }
        assert_eq!(node.ask(&["INCR", "calls"]).text(), "ERR this port accepts only TLS connections");
        assert!(!node.ask_http("/metrics").contains("kvorum"));
        assert_eq!(site.connect(node).call(&["GET", "calls"]), admitted_count.to_string());
    }
}

#[test]
#[ignore = "ci"]
fn ci_large_values_and_pipelines_arrive_whole_at_a_client_that_reads_late() {
    let site = Site::generate();
    let cluster = site.start(1, &[]);
    let mut client = site.connect(&cluster.nodes[0]);
    let value = large_value(8);
    assert_eq!(client.call(&["SET", "large", &value]), "OK");
    let round = [encode(&["GET", "large"]), encode(&["INCR", "count"]).repeat(2000)].concat();
    client.send_raw(&round.repeat(3)).unwrap();
    site.wait_for(&cluster.nodes[0], &["GET", "count"], "6000");
    for count in 0..6000 {
        assert!(count % 2000 != 0 || client.receive() == value);
        assert_eq!(client.receive(), (count + 1).to_string());
    }
    assert_eq!(client.call(&["QUIT"]), "OK");
    assert_eq!(client.0.read(&mut [0]).unwrap(), 0, "the node ends the session properly");
}

#[test]
fn subscribers_and_blocked_clients_are_woken() {
    let site = Site::generate();
    let cluster = site.start(1, &[]);
    let node = &cluster.nodes[0];
    let [mut subscriber, mut waiter, mut sender] = [(); 3].map(|()| site.connect(node));
    let message = large_value(6);
    assert_eq!(subscriber.call(&["SUBSCRIBE", "news"]), "subscribe news 1");
    assert_eq!(sender.call(&["PUBLISH", "news", &message]), "1");
    assert!(subscriber.receive() == format!("message news {message}"));

    for behind in ["short", &message[..40_000]] {
        waiter.send_raw(&encode(&["BLPOP", "jobs", "0"])).unwrap();
        site.wait_for(node, &["INFO", "clients"], "blocked_clients:1");
        waiter.send_raw(&encode(&["ECHO", behind])).unwrap();
        assert_eq!(sender.call(&["RPUSH", "jobs", "first"]), "1");
        assert_eq!([waiter.receive(), waiter.receive()], ["jobs first", behind]);
    }
}

#[test]
fn a_blocked_client_that_ends_its_session_but_keeps_the_socket_takes_nothing() {
    let site = Site::generate();
    let cluster = site.start(1, &[]);
    let node = &cluster.nodes[0];
    let mut waiter = site.connect(node);
    waiter.send_raw(&encode(&["BLPOP", "jobs", "0"])).unwrap();
    site.wait_for(node, &["INFO", "clients"], "blocked_clients:1");
    waiter.0.get_mut().conn.send_close_notify();
    waiter.0.get_mut().flush().unwrap();
    site.wait_for(node, &["INFO", "clients"], "blocked_clients:0");
    let mut sender = site.connect(node);
    assert_eq!([sender.call(&["RPUSH", "jobs", "kept"]), sender.call(&["LPOP", "jobs"])], ["1", "kept"]);
}

#[test]
fn an_unfinished_handshake_counts_as_a_client_until_its_time_is_up() {
    let site = Site::generate();
    let cluster = site.start(1, &[]);
    let node = &cluster.nodes[0];
    let mut stalled = node.connect();
    stalled.send_raw(b"\x16\x03\x01").unwrap();
    let mut operator = site.connect(node);
    assert_eq!(operator.call(&["CONFIG", "SET", "maxclients", "2"]), "OK");
    assert!(site.connect(node).call(&["PING"]).starts_with("ERR max number of clients"));
    stalled.set_timeout(LONG_WAIT);
    assert_eq!(stalled.reader().read(&mut [0]).unwrap(), 0);
    site.wait_for(node, &["PING"], "PONG");
}

#[test]
#[ignore = "ci"]
fn ci_a_client_that_connected_while_the_cluster_formed_is_served_on_the_same_connection() {
    let site = Site::generate();
    let mut cluster = Cluster::prepare(2, &[]);
    site.launch(&mut cluster.nodes[0]);
    site.wait_for(&cluster.nodes[0], &["PING"], "LOADING");
    let mut client = site.connect(&cluster.nodes[0]);
    assert!(client.call(&["PING"]).starts_with("LOADING"));
    site.launch(&mut cluster.nodes[1]);
    site.wait_ready(&cluster.nodes[0]);
    assert_eq!(client.call(&["PING"]), "PONG");
}
