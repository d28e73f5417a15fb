//! What clients can make a full node or a proxy hold, each in a cgroup of its own.

use std::io::BufRead;
use std::time::Duration;

use crate::harness::cgroup::{Cgroup, check_within_limit, start_limited};
use crate::harness::proxies::prepare_proxy;
use crate::harness::queries::wait_ready;
use crate::harness::requests::{receive, say};
use crate::harness::{Cluster, Connection, Node, encode, eventually, reserve_open_files};

pub(super) const WAIT: Duration = Duration::from_secs(120);
pub(super) const NO_MEMORY: &str = "OOM command not allowed when it may need more memory than a node has left.";

pub(super) fn start(limit_mib: u64, policy: &str) -> Cluster {
    let flags = ["--cluster-enabled", "no", "--storage", "memory", "--park-ms-max", "30000"];
    start_limited(1, limit_mib, &[&flags[..], &["--maxmemory-policy", policy]].concat())
}

pub(super) fn connect(node: &Node) -> Connection {
    let client = node.connect();
    client.set_timeout(WAIT);
    client
}

pub(super) fn call(client: &mut Connection, words: &[&str]) -> String {
    client.call(words).expect("the node answers").text()
}

pub(super) fn info(node: &Node, name: &str) -> usize {
    let text = call(&mut connect(node), &["INFO"]);
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).expect("a number")
}

/// Stores a list whose elements have 1000 bytes.
fn store_list(node: &Node, megabytes: usize) {
    let client = &mut connect(node);
    let element = "e".repeat(1000);
    let words = [&["RPUSH", "list"][..], &[&element[..]; 1000]].concat();
    (1..=megabytes).for_each(|round| assert_eq!(call(client, &words), format!("{round}000")));
}

/// Fills the node to its capacity with keys that expire.
pub(super) fn fill(node: &Node) {
    let client = &mut connect(node);
    let value = "v".repeat(100_000);
    let count = info(node, "memory_capacity").saturating_sub(info(node, "used_memory")) / value.len();
    let mut store = |number| call(client, &["SET", &format!("fill{number}"), &value, "EX", "9000"]);
    assert!((0..count).take_while(|number| store(*number) == "OK").count() > count / 2);
}

pub(super) fn start_proxy(cluster: &Cluster) -> Node {
    let mut proxy = prepare_proxy(cluster, &[]);
    proxy.cgroup = Some(Cgroup::new(256));
    proxy.start();
    wait_ready(&proxy);
    proxy
}

#[test]
#[ignore = "long"]
fn a_full_node_sends_the_replies_that_fit_and_refuses_the_others_without_a_change() {
    let mut cluster = start(256, "noeviction");
    let mut proxy = start_proxy(&cluster);
    let node = &mut cluster.nodes[0];
    store_list(node, 80);
    assert_eq!(call(&mut connect(node), &["SET", "k", &"v".repeat(900)]), "OK");
    fill(node);
    let get_many = [&["MGET"][..], &vec!["k"; 100_000]].concat();
    for client in &mut [connect(node), connect(&proxy)] {
        for words in [
            &["LPOP", "list", "80000"][..],
            &["BLMPOP", "0", "1", "list", "RIGHT", "COUNT", "80000"],
            &["LRANGE", "list", "0", "-1"],
            &["EVAL", "return redis.call('LPOP', KEYS[1], 80000)", "1", "list"],
            &get_many,
        ] {
            let reply = call(client, words);
            assert!(reply == NO_MEMORY, "{}: {reply:.100}", words[0]);
        }
        assert_eq!(say(client, "LLEN list"), "80000");
    }
    for client in &mut [connect(node), connect(&proxy)] {
        let is_popped = || client.call(&["LPOP", "list", "29000"]).expect("the node answers").text().len() > 29_000_000;
        eventually(WAIT, || node.ask(&["INFO", "memory"]).text(), is_popped);
    }
    assert_eq!(say(&mut connect(node), "LLEN list"), "22000");
    [node, &mut proxy].into_iter().for_each(check_within_limit);
}

#[test]
#[ignore = "long"]
fn a_store_at_its_capacity_refuses_what_redis_refuses_at_maxmemory() {
    let cluster = start(128, "noeviction");
    let client = &mut connect(&cluster.nodes[0]);
    let value = "v".repeat(100_000);
    let mut replies = (0..2000).map(|number| call(client, &["SET", &format!("k{number}"), &value]));
    assert_eq!(replies.find(|reply| reply != "OK").unwrap(), "OOM command not allowed when used memory > 'maxmemory'.");
    for first_line in ["#!lua flags=allow-oom", "redis.call('DEL', 'k0')"] {
        let script = format!("{first_line}\nreturn redis.call('SET', KEYS[1], ARGV[1])");
        assert_eq!(call(client, &["EVAL", &script, "1", first_line, &value]), "OK", "{first_line}");
    }
}

#[test]
#[ignore = "long"]
fn a_full_store_refuses_connections_without_free_memory_and_a_cache_evicts_for_them() {
    let Some(_turn) = reserve_open_files(8000) else { return };
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    fill(node);
    let open = || {
        let mut client = connect(node);
        client.call(&["PING"]).is_ok_and(|reply| reply.text() == "PONG").then_some(client)
    };
    let mut clients: Vec<_> = std::iter::from_fn(open).take(4000).collect();
    assert!((300..2500).contains(&clients.len()), "{} connections", clients.len());
    assert_eq!(say(&mut clients[0], "CONFIG SET maxmemory-policy allkeys-lru"), "OK");
    let are_open = || {
        clients.extend(std::iter::from_fn(open).take(2500 - clients.len()));
        clients.len() == 2500
    };
    eventually(WAIT, || node.log(), are_open);
    clients[1..].iter_mut().for_each(|client| client.send(&["BLPOP", "queue", "0"]).unwrap());
    eventually(WAIT, || node.log(), || say(&mut clients[0], "INFO clients").contains("blocked_clients:2499"));
    assert_eq!(say(&mut clients[0], "SET k v"), "OK");
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn one_sample_for_each_of_many_series_needs_little_memory() {
    let cluster = start(128, "noeviction");
    let client = &mut connect(&cluster.nodes[0]);
    let count = 20_000;
    let creations: Vec<_> = (0..count).flat_map(|number| encode(&["TS.CREATE", &format!("s{number}")])).collect();
    client.send_raw(&creations).unwrap();
    (0..count).for_each(|_| assert_eq!(receive(client), "OK"));
    let samples: String = (0..count).map(|number| format!(" s{number} 7 1")).collect();
    assert_eq!(say(client, &format!("TS.MADD{samples}")), vec!["7"; count].join(" "));
}

#[test]
#[ignore = "long"]
fn a_full_cache_evicts_for_the_reply_of_a_transaction_that_writes() {
    let mut cluster = start(256, "volatile-lru");
    let node = &mut cluster.nodes[0];
    store_list(node, 20);
    fill(node);
    let reply = say(&mut connect(node), "MULTI ; INCR n ; LRANGE list 0 -1 ; EXEC");
    assert!(reply.len() > 20_000_000 && say(&mut connect(node), "GET n") == "1", "{reply:.200}");
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_committed_write_whose_reply_does_not_fit_closes_its_connection() {
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    store_list(node, 45);
    fill(node);
    // The key is missing when the pop is admitted.
    let mut waiter = connect(node);
    waiter.send(&["BLMPOP", "0", "1", "moved", "LEFT", "COUNT", "44999"]).unwrap();
    eventually(WAIT, || node.log(), || info(node, "blocked_clients") == 1);
    assert_eq!(say(&mut connect(node), "RENAME list moved"), "OK");
    assert!(waiter.receive().is_err());
    assert_eq!(say(&mut connect(node), "LLEN moved"), "1");
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_full_cache_takes_the_writes_of_hundreds_of_clients_and_evicts_for_a_large_one() {
    let mut cluster = start(256, "allkeys-lru");
    let mut proxy = start_proxy(&cluster);
    let node = &mut cluster.nodes[0];
    fill(node);
    let value = &"w".repeat(100_000);
    let mut clients: Vec<_> = (0..400).map(|number| connect(if number % 2 == 0 { &*node } else { &proxy })).collect();
    std::thread::scope(|scope| {
        for (number, client) in clients.iter_mut().enumerate() {
            let mut store = move |round| call(client, &["SET", &format!("{number}:{round}"), value]);
            scope.spawn(move || (0..3).for_each(|round| assert_eq!(store(round), "OK")));
        }
    });
    assert_eq!(call(&mut clients[0], &["SET", "never", &"x".repeat(120_000_000)]), NO_MEMORY);
    assert!(info(node, "used_memory") > 100_000_000, "nothing is evicted for a write that can never fit");
    assert_eq!(call(&mut clients[0], &["SET", "large", &"x".repeat(30_000_000)]), "OK");
    [node, &mut proxy].into_iter().for_each(check_within_limit);
}

#[test]
#[ignore = "long"]
fn a_full_leader_frees_memory_for_a_large_forwarded_request_or_refuses_it_unsent() {
    let mut cluster = start(128, "allkeys-lru");
    let proxy = start_proxy(&cluster);
    let node = &mut cluster.nodes[0];
    fill(node);
    let client = &mut connect(&proxy);
    let value = "x".repeat(45_000_000);
    assert_eq!(call(client, &["SET", "never", &value]), NO_MEMORY);
    assert_eq!(call(client, &["EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", "never", &value]), NO_MEMORY);
    assert_eq!(call(client, &["SET", "large", &value[..12_000_000]]), "OK");
    assert_eq!(say(client, "EXISTS never large"), "1");
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_full_cache_closes_stalled_clients_and_goes_on_writing() {
    let mut cluster = start(128, "volatile-lru");
    let node = &mut cluster.nodes[0];
    store_list(node, 8);
    fill(node);
    let client = &mut connect(node);
    let value = "w".repeat(500_000);
    let set = encode(&["SET", "other", &value]);
    let mut stalled = Vec::new();
    for request in [&b"SUBSCRIBE channel\r\n"[..], &set[..50_000], b"LRANGE list 0 -1\r\n"].repeat(6) {
        let mut client = connect(node);
        client.send_raw(request).unwrap();
        stalled.push(client);
    }
    stalled[0].reader().fill_buf().unwrap();
    for _ in 0..100 {
        call(client, &["PUBLISH", "channel", &value]);
        assert_eq!(call(client, &["SET", "k", &value]), "OK");
    }
    eventually(WAIT, || node.log(), || info(node, "evicted_clients") >= 3);
    drop(stalled);
    eventually(WAIT, || node.ask(&["INFO", "memory"]).text(), || info(node, "memory_clients") == 0);
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn one_client_cannot_pass_the_limit_by_a_transaction_a_pipeline_or_tracking() {
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    fill(node);
    let client = &mut connect(node);
    let word = "w".repeat(10_000);
    let echoes = encode(&["ECHO", &word]).repeat(5000);
    client.send_raw(&[b"MULTI\r\n", &echoes[..], b"EXEC\r\n"].concat()).unwrap();
    (0..=5000).for_each(|_| drop(receive(client)));
    assert!(receive(client).starts_with("EXECABORT Transaction discarded because of: OOM"));
    assert_eq!(say(client, "CLIENT TRACKING ON"), "OK");
    (0..1000).for_each(|number| drop(call(client, &["GET", &format!("{number}{word}")])));
    assert!((250..450).contains(&info(node, "tracking_total_keys")));
    assert_eq!(say(client, "CLIENT NO-EVICT ON"), "OK");
    assert!((0..6).any(|_| client.send_raw(&echoes).is_err()));
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn scripts_and_their_cache_stay_within_a_full_nodes_limit() {
    let mut cluster = start(128, "allkeys-lru");
    let node = &mut cluster.nodes[0];
    fill(node);
    let client = &mut connect(node);
    let long_string = "return #('x'):rep(8e6) + redis.call('DEL', KEYS[1])";
    assert_eq!(call(client, &["EVAL", long_string, "1", "k"]), "8000000", "the cache evicts for a heap");
    let table_of = |element: &str| format!("local s, t = ('x'):rep(1e5), {{}} for n = 1, 1000 do t[n] = {element} end");
    for script in [table_of("n .. s"), table_of("s") + " return t", table_of("s") + " cjson.encode(t)"] {
        assert_eq!(call(client, &["EVAL", &script, "1", "k"]), NO_MEMORY, "{script}");
        assert_eq!(call(client, &["EVAL", "return redis.call('SET', KEYS[1], 1)", "1", "k"]), "OK");
    }
    let comment = "c".repeat(500_000);
    let mut load = |number| call(client, &["SCRIPT", "LOAD", &format!("return {number} --{comment}")]);
    assert_eq!((0..100).find(|number| load(*number).starts_with("OOM")), Some(8));
    assert_eq!(call(client, &["EVAL", "return 7", "0"]), "7");
    check_within_limit(node);
}

#[test]
#[ignore = "ci"]
fn ci_a_store_with_a_full_follower_takes_writes_as_soon_as_it_has_an_eviction_policy() {
    let mut cluster = Cluster::prepare(3, &["--groups", "1", "--storage", "memory"]);
    for (node, limit) in cluster.nodes.iter_mut().zip(["128mb", "96mb", "96mb"]) {
        node.flags.extend(["--memory-limit", limit].map(str::to_owned));
        node.start();
    }
    cluster.wait_ready();
    eventually(WAIT, || cluster.nodes[0].log(), || cluster.leader_of("k") == 0);
    let client = &mut connect(&cluster.nodes[0]);
    let value = "v".repeat(100_000);
    let replies = (0..2000).map(|number| call(client, &["SET", &format!("old{number}"), &value]));
    assert_eq!(replies.filter(|reply| reply.starts_with("OOM")).take(20).count(), 20);
    assert_eq!(say(client, "CONFIG SET maxmemory-policy allkeys-lru"), "OK");
    for number in 0..50 {
        assert_eq!(call(client, &["SET", &format!("new{number}"), &value]), "OK", "write {number}");
    }
}
