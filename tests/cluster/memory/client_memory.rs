//! `maxmemory-clients`, and large replies and transactions that are forwarded.

use std::io::{BufRead, Read};
use std::time::Duration;

use crate::harness::proxies::start_proxy;
use crate::harness::queries::peak_memory_mib;
use crate::harness::requests::{receive, say};
use crate::harness::spilling::figure;
use crate::harness::{Cluster, Connection, Node, encode, eventually};

const MIB: usize = 1 << 20;
const WAIT: Duration = Duration::from_secs(120);
const PLAIN: [&str; 4] = ["--cluster-enabled", "no", "--park-ms-max", "30000"];

/// Three nodes with one group: the leader's index, and another node's.
fn start(flags: &[&str]) -> (Cluster, usize, usize) {
    let cluster = Cluster::start(3, &[&PLAIN[..], &["--groups", "1"], flags].concat());
    let leader = cluster.leader_of("k");
    (cluster, leader, (leader + 1) % 3)
}

/// Stores a text in which a misplaced piece shows.
fn store(node: &Node, key: &str, mib: usize) -> String {
    let block: String = (0..1001).map(|number| format!("{key}{number},")).collect();
    let value = block.repeat(mib * MIB / block.len());
    assert_eq!(receive(&mut send(node, encode(&["SET", key, &value]))), "OK");
    value
}

/// Stores 8 MB in elements so small that a reply copies them.
fn store_list(node: &Node) {
    let element = "e".repeat(800);
    let words = [&["RPUSH", "list"][..], &[&element[..]; 1000]].concat();
    (1..=10).for_each(|round| assert_eq!(receive(&mut send(node, encode(&words))), format!("{round}000")));
}

fn send(node: &Node, requests: impl AsRef<[u8]>) -> Connection {
    let mut client = node.connect();
    client.set_timeout(WAIT);
    client.send_raw(requests.as_ref()).expect("sends");
    client
}

fn await_first_bytes(client: &mut Connection) {
    client.reader().fill_buf().expect("reads");
}

fn evicted_count(node: &Node) -> usize {
    let info = node.ask(&["INFO", "stats"]).text();
    info.lines().find_map(|line| line.strip_prefix("evicted_clients:")?.trim().parse().ok()).expect("a count")
}

fn wait_for_metric(node: &Node, line: &str) {
    let is_shown = || node.ask_http("/metrics").lines().any(|shown| shown == line);
    eventually(WAIT, || format!("{line} in {}", node.ask_http("/metrics")), is_shown);
}

#[test]
#[ignore = "long"]
fn clients_that_do_not_read_a_forwarded_value_hold_no_copies_and_get_it_later() {
    let (cluster, leader, origin) = start(&[]);
    let nodes = [&cluster.nodes[leader], &cluster.nodes[origin]];
    let value = store(nodes[0], "k", 8);
    let before = nodes.map(peak_memory_mib);
    let mut clients: Vec<_> = (0..50).map(|_| send(nodes[1], "GET k\r\n")).collect();
    clients.iter_mut().for_each(await_first_bytes);
    assert_eq!(say(&mut nodes[1].connect(), "SET k new ; GET k"), "OK ; new");
    clients.iter_mut().for_each(|client| assert!(receive(client) == value));
    for (node, before) in nodes.into_iter().zip(before) {
        assert!(peak_memory_mib(node) < before + 100, "{} MiB, {before} before", peak_memory_mib(node));
        wait_for_metric(node, "kvorum_client_buffers_bytes 0");
    }
}

#[test]
#[ignore = "long"]
fn copied_replies_wait_at_the_limit_until_clients_that_do_not_read_are_closed() {
    let (cluster, leader, origin) = start(&["--maxmemory-clients", "40mb"]);
    let nodes = [&cluster.nodes[leader], &cluster.nodes[origin]];
    store_list(nodes[0]);
    store(nodes[0], "k", 8);
    let requests =
        ["LRANGE list 0 -1\r\n", "MULTI\r\nGET k\r\nEXEC\r\n", "EVAL \"return redis.call('get','k')\" 1 k\r\n"];
    let before = nodes.map(peak_memory_mib);
    let mut clients: Vec<_> = (0..48).map(|number| send(nodes[number % 2], requests[number % 3])).collect();
    assert_eq!(say(&mut nodes[1].connect(), "INCR n ; MULTI ; INCR n ; EXEC"), "1 ; OK ; QUEUED ; 2");
    clients.iter_mut().for_each(await_first_bytes);
    assert!(evicted_count(nodes[0]) + evicted_count(nodes[1]) >= 24);
    drop(clients);
    for (node, before) in nodes.into_iter().zip(before) {
        assert!(peak_memory_mib(node) < before + 250, "{} MiB, {before} before", peak_memory_mib(node));
        wait_for_metric(node, "kvorum_client_buffers_bytes 0");
    }
}

/// Sends a read, and then a write of its key, while clients that read nothing fill the limit. True if the read has seen
/// the write that came after its first look, and so has kept no clone.
fn runs_again(leader: &Node, origin: &Node, read: &str, write: &str) -> bool {
    let admin = &mut leader.connect();
    say(admin, "CONFIG SET maxmemory-clients 256mb");
    let mut stalled = [(); 3].map(|()| send(leader, "LRANGE list 0 -1\r\n"));
    stalled.iter_mut().for_each(await_first_bytes);
    say(admin, "CONFIG SET maxmemory-clients 1mb");
    let hit_count = figure(leader, "keyspace_hits");
    let mut reader = send(origin, format!("{read}\r\nDEL later\r\n"));
    eventually(WAIT, || format!("{read} has begun"), || figure(leader, "keyspace_hits") > hit_count);
    let mark = format!("mark{hit_count}");
    say(admin, &format!("{write} {mark} ; SET later 1"));
    drop(stalled);
    receive(&mut reader).contains(&mark) && receive(&mut reader) == "1"
}

#[test]
#[ignore = "long"]
fn a_long_read_that_waits_for_memory_holds_no_clone_and_is_not_overtaken() {
    let (cluster, leader, origin) = start(&[]);
    let nodes = [&cluster.nodes[leader], &cluster.nodes[origin]];
    store_list(nodes[0]);
    let members: Vec<_> = (0..1000).map(|number| format!("{number:01000}")).collect();
    let (members, pairs) = (members.join(" "), format!("1 {}", members.join(" 1 ")));
    let fill = format!("SADD set {members} ; ZADD zset {pairs} ; HSET hash {members} ; XADD stream * {members}");
    assert!(say(&mut nodes[0].connect(), &fill).starts_with("1000 ; 1000 ; 500 ; "));
    let cases = [
        ("LRANGE list -1000 -1", "RPUSH list"),
        ("SMEMBERS set", "SADD set"),
        ("ZRANGE zset 0 -1", "ZADD zset 2"),
        ("HGETALL hash", "HSET hash field"),
        ("XRANGE stream - +", "XADD stream * field"),
    ];
    for ((read, write), origin) in cases.into_iter().zip(nodes.into_iter().cycle()) {
        // On a busy machine the stalled clients may be closed before the write.
        assert!((0..5).any(|_| runs_again(nodes[0], origin, read, write)), "{read}");
    }
}

#[test]
#[ignore = "long"]
fn clients_that_read_get_replies_larger_than_the_limit_and_their_writes_happen_once() {
    let (cluster, leader, origin) = start(&["--maxmemory-clients", "1mb"]);
    let value = store(&cluster.nodes[origin], "k", 6);
    store_list(&cluster.nodes[leader]);
    let converse = |node: usize| {
        let client =
            &mut send(&cluster.nodes[node], "GET k\r\nLRANGE list 0 -1\r\nMULTI\r\nINCR n\r\nGET k\r\nEXEC\r\n");
        let replies = [(); 6].map(|()| client.receive().expect("answers"));
        assert!(
            replies[0].text() == value && replies[1].items().len() == 10_000 && replies[5].items()[1].text() == value
        );
        assert_eq!(client.call(&["EVAL", "return ARGV[1]", "0", &value]).expect("answers"), replies[0]);
        client.call(&["RPUSH", "queue", &value]).expect("answers");
        assert!(say(client, "BLPOP queue 0").ends_with(&value));
    };
    std::thread::scope(|scope| {
        for node in [leader, origin].repeat(3) {
            scope.spawn(move || converse(node));
        }
    });
    assert_eq!(cluster.nodes[origin].ask(&["GET", "n"]).text(), "6");
}

#[test]
#[ignore = "ci"]
fn ci_every_kind_of_buffer_counts_and_no_evict_protects_a_client() {
    let cluster = Cluster::start(1, &["--maxmemory", "100mb"]);
    let node = &cluster.nodes[0];
    let admin = &mut cluster.nodes[0].connect();
    let value = store(node, "k", 12);
    let mut protected = send(node, "CLIENT NO-EVICT ON\r\nMULTI\r\nGET k\r\nEXEC\r\n");
    let mut subscriber = send(node, "SUBSCRIBE c\r\n");
    await_first_bytes(&mut subscriber);
    assert_eq!(node.ask(&["PUBLISH", "c", &value]).text(), "1");
    let set = encode(&["SET", "other", &value]);
    let queueing = send(node, [b"MULTI\r\n", &set[..]].concat());
    let victims = [subscriber, queueing, send(node, &set[..10 * MIB]), send(node, "GET k\r\n".repeat(3))];
    let replies =
        say(admin, "CONFIG GET maxmemory-clients ; CONFIG SET maxmemory-clients 2% ; CONFIG GET maxmemory-clients");
    assert_eq!(replies, "maxmemory-clients 268435456 ; OK ; maxmemory-clients 2%");
    wait_for_metric(node, "kvorum_evicted_clients_total 4");
    for mut victim in victims {
        let ended = victim.reader().read_to_end(&mut Vec::new());
        assert!(ended.err().is_none_or(|error| error.kind() == std::io::ErrorKind::ConnectionReset));
    }
    assert!([(); 4].map(|()| receive(&mut protected))[3] == value);
    assert_eq!((evicted_count(node), say(admin, "CONFIG RESETSTAT"), evicted_count(node)), (4, "OK".into(), 0));
}

#[test]
#[ignore = "long"]
fn a_leader_evicts_the_clients_of_other_nodes_unless_they_have_set_no_evict() {
    let (cluster, leader, origin) = start(&["--maxmemory-clients", "4mb"]);
    let origin = &cluster.nodes[origin];
    let values = ["a", "b"].map(|key| store(origin, key, 12));
    let mut protected = send(origin, "CLIENT NO-EVICT ON\r\nGET a\r\n");
    let mut other = send(origin, "GET b\r\n");
    wait_for_metric(&cluster.nodes[leader], "kvorum_evicted_clients_total 1");
    assert!(other.receive().is_err());
    assert!(receive(&mut protected) == "OK" && receive(&mut protected) == values[0]);
}

#[test]
#[ignore = "long"]
fn a_client_may_send_its_whole_pipeline_before_it_reads() {
    let (cluster, leader, origin) = start(&["--maxmemory-clients", "16mb"]);
    let value = store(&cluster.nodes[leader], "k", 12);
    for node in [leader, origin] {
        let client = &mut send(&cluster.nodes[node], [b"GET k\r\n".repeat(4), encode(&["ECHO", &value])].concat());
        (0..5).for_each(|_| assert!(receive(client) == value));
    }
}

#[test]
#[ignore = "long"]
fn long_replies_of_several_leaders_keep_their_order_and_the_clients_watches() {
    let cluster = Cluster::start(3, &[&PLAIN[..], &["--groups", "3"]].concat());
    let keys = ["a", "b", "c", "d", "e", "f"];
    let values = keys.map(|key| store(&cluster.nodes[0], key, 1));
    for node in &cluster.nodes {
        let client = &mut send(node, "");
        assert_eq!(say(client, "WATCH a"), "OK");
        for (other, reply) in [("EXISTS none", "0"), ("SET other 1", "OK")] {
            let requests = keys.map(|key| format!("GET {key} ; {other}")).join(" ; ");
            assert!(say(client, &requests) == values.each_ref().map(|value| format!("{value} ; {reply}")).join(" ; "));
        }
        assert!(say(client, "MGET a b c d e f") == values.join(" "));
        client.send_raw(b"CLIENT REPLY SKIP\r\nGET a\r\n").expect("sends");
        assert_eq!(say(client, "MULTI ; EXISTS a ; EXEC"), "OK ; QUEUED ; 1");
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_leader_that_stops_completes_the_replies_that_it_has_begun() {
    let (mut cluster, leader, origin) = start(&[]);
    let value = store(&cluster.nodes[leader], "k", 12);
    let client = &mut send(&cluster.nodes[origin], "GET k\r\n");
    await_first_bytes(client);
    assert_eq!(cluster.nodes[leader].stop(), Some(0));
    assert!(receive(client) == value);
    assert_eq!(say(client, "EXISTS k"), "1");
}

#[test]
#[ignore = "long"]
fn a_transaction_whose_reply_a_proxy_cannot_hold_gets_oom_and_its_neighbours_their_replies() {
    let cluster = Cluster::start(1, &PLAIN);
    store(&cluster.nodes[0], "k", 1);
    let proxy = start_proxy(&cluster, &["--memory-limit", "128mb"]);
    let small = "MULTI\r\nEXISTS k\r\nEXEC\r\n";
    let client = &mut send(&proxy, format!("{small}MULTI\r\n{}EXEC\r\n{small}", "GET k\r\n".repeat(60)));
    let replies: Vec<String> = (0..68).map(|_| receive(client)).filter(|reply| reply != "QUEUED").collect();
    let starts: Vec<&str> = replies.iter().map(|reply| &reply[..reply.len().min(3)]).collect();
    assert_eq!(starts, ["OK", "1", "OK", "OOM", "OK", "1"]);
}

#[test]
#[ignore = "long"]
fn a_forwarded_transaction_of_a_million_writes_is_answered() {
    const COUNT: usize = 1_000_000;
    let (cluster, leader, origin) = start(&[]);
    let writes: String = (0..COUNT).map(|number| format!("SET k{} {number}\r\n", number % 1000)).collect();
    let client = &mut send(&cluster.nodes[origin], format!("MULTI\r\n{writes}EXEC\r\n"));
    let expected = format!("+OK\r\n{}*{COUNT}\r\n{}", "+QUEUED\r\n".repeat(COUNT), "+OK\r\n".repeat(COUNT));
    let mut replies = vec![0; expected.len()];
    client.reader().read_exact(&mut replies).unwrap_or_else(|error| panic!("{error}\n{}", cluster.nodes[leader].log()));
    assert!(replies == expected.as_bytes());
    assert_eq!(say(client, "GET k999"), "999999");
}

#[test]
#[ignore = "ci"]
fn ci_clients_whose_whole_pipelines_exceed_the_limit_take_turns() {
    let cluster = Cluster::start(1, &["--maxmemory-clients", "4mb"]);
    let value = "x".repeat(10_000);
    let pipeline = encode(&["ECHO", &value]).repeat(8000);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                let client = &mut send(&cluster.nodes[0], &pipeline);
                (0..8000).for_each(|_| assert!(receive(client) == value));
            });
        }
    });
}
