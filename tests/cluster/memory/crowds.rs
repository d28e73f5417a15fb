//! Many small demands that add up on a full node: forwarded calls, stalled clients, and the elements of a reply.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use super::full_node_clients::{NO_MEMORY, WAIT, call, connect, fill, info, start};
use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::proxies::start_proxy;
use crate::harness::requests::say;
use crate::harness::{Connection, encode, eventually, reserve_open_files};

#[test]
#[ignore = "long"]
fn a_full_leader_bears_the_calls_of_many_proxies_and_their_responses() {
    let mut cluster = start(128, "volatile-lru");
    let proxies = [(); 5].map(|()| start_proxy(&cluster, &[]));
    let node = &mut cluster.nodes[0];
    let value = &"v".repeat(400_000);
    fill(node);
    let mut clients: Vec<_> = proxies.iter().cycle().take(250).map(connect).collect();
    clients.iter_mut().for_each(|client| assert_eq!(call(client, &["DEL", "k"]), "0"));
    for (request, reply) in [(encode(&["SET", "k", value]), "OK"), (encode(&["GET", "k"]), value)] {
        std::thread::scope(|scope| {
            for client in &mut clients {
                scope.spawn(|| {
                    client.send_raw(&request).unwrap();
                    assert!(client.receive().expect("the node answers").text() == reply);
                });
            }
        });
    }
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_full_store_refuses_the_clients_of_a_proxy_that_it_has_no_memory_for() {
    let Some(_turn) = reserve_open_files(15_000) else { return };
    let mut cluster = start(128, "noeviction");
    let proxy = start_proxy(&cluster, &[]);
    let node = &mut cluster.nodes[0];
    fill(node);
    let mut clients: Vec<_> = (0..6000).map(|_| connect(&proxy)).collect();
    let is_served = |client: &mut Connection| match call(client, &["EXISTS", "k"]).as_str() {
        "0" => true,
        NO_MEMORY => false,
        other => panic!("{other}"),
    };
    let served_count = clients.iter_mut().map(is_served).take_while(|is_served| *is_served).count();
    assert!((200..5900).contains(&served_count), "{served_count}");
    let last = &mut clients.pop().unwrap();
    let large = format!("SET k {}", "v".repeat(200_000));
    for request in
        ["GET k", "DEL k", &large, "EVAL return(redis.call('get','k')) 1 k", "BLPOP k 1", "DBSIZE", "WATCH k"]
    {
        assert_eq!(say(last, request), NO_MEMORY, "{request:.20}");
    }
    check_within_limit(node);
    drop(clients);
    eventually(WAIT, || node.log_tail(), || call(last, &["EXISTS", "k"]) == "0");
}

#[test]
#[ignore = "long"]
fn a_first_request_does_not_wait_until_the_half_sent_ones_around_it_are_closed() {
    let mut cluster = start(128, "allkeys-lru");
    let node = &mut cluster.nodes[0];
    fill(node);
    let half = &encode(&["SET", "k", &"v".repeat(500_000)])[..20_000];
    let whole = encode(&["SET", "k", &"v".repeat(30_000)]);
    let mut clients: Vec<_> = (0..301).map(|_| connect(node)).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        client.send_raw(if number == 150 { &whole } else { half }).unwrap();
    }
    assert_eq!(clients[150].receive().unwrap().text(), "OK");
    assert!(info(node, "evicted_clients") < 100);
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_full_node_leaves_little_in_the_socket_of_a_client_that_does_not_read() {
    let mut cluster = start(128, "volatile-lru");
    let node = &mut cluster.nodes[0];
    assert_eq!(call(&mut connect(node), &["SET", "k", &"v".repeat(1_500_000)]), "OK");
    fill(node);
    let mut client = connect(node);
    client.send(&["GET", "k"]).unwrap();
    client.reader().fill_buf().unwrap();
    // The kernel would take the whole reply, and hide the client from the review.
    let is_held = |line: &str| line.starts_with("kvorum_client_buffers_bytes ") && !line.ends_with(" 0");
    let is_noticed = || node.ask_http("/metrics").lines().any(is_held) || info(node, "evicted_clients") > 0;
    eventually(WAIT, || node.ask(&["INFO"]).text(), is_noticed);
}

#[test]
#[ignore = "long"]
fn a_reply_of_integers_is_refused_if_it_does_not_fit() {
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    let client = &mut connect(node);
    let push = [&["RPUSH", "list"][..], &vec!["1"; 50_000]].concat();
    (1..=100).for_each(|round| assert_eq!(call(client, &push), (round * 50_000).to_string()));
    fill(node);
    assert!(call(client, &["LPOS", "list", "1", "COUNT", "0"]) == NO_MEMORY);
    assert_eq!(call(client, &["LPOS", "list", "1", "RANK", "-2", "COUNT", "2"]), "4999998 4999997");
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_long_slow_log_fits_a_full_node() {
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    fill(node);
    let client = &mut connect(node);
    let key = "k".repeat(128);
    assert_eq!(call(client, &["CONFIG", "SET", "slowlog-max-len", "100000", "slowlog-log-slower-than", "0"]), "OK");
    let words = [&["PUBSUB", "NUMSUB"][..], &[&key[..]; 30]].concat();
    (0..1000).for_each(|_| drop(call(client, &words)));
    assert!((128..1000).contains(&call(client, &["SLOWLOG", "LEN"]).parse::<usize>().unwrap()));
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn all_the_connections_that_a_node_admits_can_send_and_read_at_once() {
    let Some(_turn) = reserve_open_files(15_000) else { return };
    // The smaller request would fit into one ordinary read.
    for bytes in [20_000, 15_000] {
        let mut cluster = start_limited(1, 256, &["--threads", "2"]);
        let node = &mut cluster.nodes[0];
        let value = "v".repeat(bytes);
        assert_eq!(call(&mut connect(node), &["SET", "k", &value]), "OK");
        let open = |_| {
            let client = TcpStream::connect(node.address()).unwrap();
            client.set_read_timeout(Some(WAIT)).unwrap();
            BufReader::with_capacity(64, client)
        };
        let mut clients: Vec<_> = (0..9900).map(open).collect();
        eventually(WAIT, || node.log_tail(), || info(node, "connected_clients") > clients.len());
        for (words, expected) in [(&["SET", "k", &value][..], "+OK"), (&["GET", "k"], &value)] {
            node.signal("STOP");
            node.wait_stopped();
            let request = encode(words);
            clients.iter_mut().for_each(|client| client.get_mut().write_all(&request).unwrap());
            node.signal("CONT");
            let replies: BTreeSet<String> = clients.iter_mut().map(last_line_of_reply).collect();
            check_within_limit(node);
            // So many connections can use up a store's capacity.
            let is_right = |reply: &String| reply == expected || (words[0] == "SET" && reply.starts_with("-OOM "));
            assert!(replies.iter().all(is_right), "{}: {replies:.100?}", words[0]);
        }
        drop(clients);
        eventually(WAIT, || node.log_tail(), || node.ask(&["SET", "k", &value]).text() == "OK");
    }
}

#[test]
#[ignore = "long"]
fn a_crowd_may_send_many_short_commands_or_words() {
    let Some(_turn) = reserve_open_files(15_000) else { return };
    let fields: Vec<String> = (0..2000).map(|number| (number / 2).to_string()).collect();
    let hset = encode(&[&["HSET".to_owned(), "hash".to_owned()], &fields[..]].concat());
    let pipeline = encode(&["INCR", "n"]).repeat(800);
    let sets = encode(&["SET", "k", &"v".repeat(100)]).repeat(100);
    let transaction = [encode(&["MULTI"]), sets, encode(&["EXEC"])].concat();
    // Most reads of these two end inside a line.
    let empty_words = encode(&[&["SADD", "set"], &[""; 3000][..]].concat());
    let inline = format!("SET k {}\r\n", "v".repeat(30_000)).into_bytes();
    for (name, client_count, requests) in [
        ("HSET", 9000, hset),
        ("INCR", 4000, pipeline),
        ("MULTI", 9000, transaction),
        ("empty words", 9000, empty_words),
        ("inline", 9000, inline),
    ] {
        println!("{name}");
        let mut cluster = start_limited(1, 256, &["--threads", "2"]);
        let node = &mut cluster.nodes[0];
        let mut clients: Vec<_> = (0..client_count).map(|_| TcpStream::connect(node.address()).unwrap()).collect();
        eventually(WAIT, || node.log_tail(), || info(node, "connected_clients") > clients.len());
        let requests = [requests, encode(&["ECHO", "end"])].concat();
        clients.iter_mut().for_each(|client| client.write_all(&requests).unwrap());
        let has_ended =
            |client: &&TcpStream| BufReader::new(*client).lines().map_while(Result::ok).any(|line| line == "end");
        let answered_count = clients.iter().filter(has_ended).count();
        check_within_limit(node);
        assert!(answered_count > client_count / 2, "{answered_count} clients are answered");
    }
}

/// Empty if the connection has ended.
fn last_line_of_reply(client: &mut impl BufRead) -> String {
    let mut lines = client.lines().map_while(Result::ok);
    lines.find(|line| !line.starts_with('$')).unwrap_or_default()
}
