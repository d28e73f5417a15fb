//! How much a full cache of 256 MiB evicts for one large request.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use super::full_node_clients::{connect, info, start};
use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::requests::exchange;
use crate::harness::{Cluster, Node, Reply, encode};

const VALUE_BYTES: usize = 10_000;
const VALUES_PER_MB: usize = 100;

fn fill_cache(node: &Node) {
    let client = &mut connect(node);
    let value = "v".repeat(2000);
    for first in (0..).step_by(500).take_while(|_| info(node, "evicted_keys") == 0) {
        let requests: Vec<_> = (first..first + 500).map(|key| encode(&["SET", &format!("k{key}"), &value])).collect();
        assert!(exchange(client, &requests).iter().all(|reply| reply.text() == "OK"));
    }
}

fn send_to_full_cache(requests: &[Vec<u8>]) -> (Reply, f64) {
    send_to(start(256, "allkeys-lru"), requests)
}

/// Fills the cache, and sends the requests to a follower if there is one. Returns the last reply, and the part of the
/// keys that were evicted for them.
fn send_to(mut cluster: Cluster, requests: &[Vec<u8>]) -> (Reply, f64) {
    let leader = cluster.leader_of("k");
    let client = &mut connect(&cluster.nodes[(leader + 1) % cluster.nodes.len()]);
    let node = &cluster.nodes[leader];
    fill_cache(node);
    let key_count: f64 = client.call(&["DBSIZE"]).expect("the node answers").text().parse().expect("a number");
    let before = info(node, "evicted_keys");
    let last = exchange(client, requests).into_iter().nth(requests.len() - 1).expect("every request has a reply");
    let evicted_count = info(node, "evicted_keys") - before;
    cluster.nodes.iter_mut().for_each(check_within_limit);
    (last, evicted_count as f64 / key_count)
}

fn transaction(megabytes: usize) -> Vec<Vec<u8>> {
    let value = "w".repeat(VALUE_BYTES);
    let sets = (0..megabytes * VALUES_PER_MB).map(|number| encode(&["SET", &format!("t{number}"), &value]));
    [encode(&["MULTI"])].into_iter().chain(sets).chain([encode(&["EXEC"])]).collect()
}

fn script(megabytes: usize) -> Vec<Vec<u8>> {
    let body = "local value = string.rep('w', ARGV[1]) \
                for number = 1, tonumber(ARGV[2]) do redis.call('SET', 's' .. number, value) end return 1";
    vec![encode(&["EVAL", body, "1", "s", &VALUE_BYTES.to_string(), &(megabytes * VALUES_PER_MB).to_string()])]
}

fn script_with_argument(megabytes: usize) -> Vec<Vec<u8>> {
    vec![encode(&["EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", "s", &"w".repeat(megabytes * 1_000_000)])]
}

fn transaction_with_one_value(megabytes: usize) -> Vec<Vec<u8>> {
    vec![encode(&["MULTI"]), encode(&["SET", "t", &"w".repeat(megabytes * 1_000_000)]), encode(&["EXEC"])]
}

fn mset(megabytes: usize) -> Vec<Vec<u8>> {
    let pairs = (0..megabytes * VALUES_PER_MB).flat_map(|number| [format!("m{number}"), "w".repeat(VALUE_BYTES)]);
    vec![encode(&["MSET".to_owned()].into_iter().chain(pairs).collect::<Vec<_>>())]
}

#[test]
#[ignore = "long"]
fn a_request_that_is_refused_for_its_size_has_evicted_a_third_at_most() {
    for (case, requests) in [
        ("transaction", transaction(80)),
        ("transaction with one value", transaction_with_one_value(58)),
        ("script", script(1_000_000)),
        ("script with an argument", script_with_argument(40)),
        ("MSET", mset(80)),
    ] {
        let (reply, evicted_part) = send_to_full_cache(&requests);
        assert!(matches!(&reply, Reply::Error(error) if error.contains("OOM")), "{case}: {:.100}", reply.text());
        assert!(evicted_part <= 1.0 / 3.0, "the {case} has evicted {evicted_part:.2} of the keys");
    }
}

#[test]
#[ignore = "long"]
fn a_follower_evicts_little_for_a_transaction_that_only_its_leader_has_no_memory_for() {
    let cluster = start_limited(3, 256, &["--cluster-enabled", "no", "--maxmemory-policy", "allkeys-lru"]);
    let (reply, evicted_part) = send_to(cluster, &transaction(60));
    assert!(matches!(&reply, Reply::Error(error) if error.contains("OOM")), "{:.100}", reply.text());
    assert!(evicted_part <= 1.0 / 3.0, "{evicted_part:.2} of the keys were evicted");
}

#[test]
#[ignore = "long"]
fn a_request_that_needs_more_than_a_third_is_stored_if_it_can_fit() {
    let watched = [vec![encode(&["WATCH", "w"])], transaction(35)].concat();
    for (case, requests) in [
        ("transaction", transaction(50)),
        ("transaction with one value", transaction_with_one_value(45)),
        ("watched", watched),
        ("script", script(40)),
        ("script with an argument", script_with_argument(25)),
        ("MSET", mset(50)),
    ] {
        let (reply, _) = send_to_full_cache(&requests);
        assert!(!matches!(reply, Reply::Error(_)), "{case}: {}", reply.text());
    }
}

/// At these sizes the request itself fits into the free memory, so only its evaluation makes the cache evict.
#[test]
#[ignore = "long"]
fn a_script_whose_many_arguments_fit_without_evictions_is_stored_well_before_its_deadline() {
    let body = "for number = 1, #ARGV do redis.call('RPUSH', KEYS[1], ARGV[number]) end return #ARGV";
    let element = "e".repeat(1000);
    for count in (10_000..=12_500).step_by(500) {
        let mut cluster = start(256, "allkeys-lru");
        let node = &mut cluster.nodes[0];
        fill_cache(node);
        let client = &mut connect(node);
        client.set_timeout(Duration::from_secs(20));
        let words = [vec!["EVAL", body, "1", "list"], vec![element.as_str(); count]].concat();
        let reply = client.call(&words).unwrap_or_else(|error| panic!("{count} arguments get no reply: {error}"));
        assert_eq!(reply.text(), count.to_string());
        check_within_limit(node);
    }
}

/// At these sizes the last try has memory for all but one copy of the argument.
#[test]
#[ignore = "long"]
fn a_script_whose_argument_nearly_fits_is_stored_or_refused_within_the_limit() {
    for megabytes in [28, 29, 30, 31, 32] {
        let (reply, _) = send_to_full_cache(&script_with_argument(megabytes));
        assert!(reply.text() == "OK" || reply.text().starts_with("OOM"), "{megabytes} MB: {}", reply.text());
    }
}

/// A defragmentation pass that ends while a reply is being built finds that reply's memory in use.
#[test]
#[ignore = "long"]
fn replies_that_are_refused_half_built_do_not_lower_the_capacity() {
    let mut cluster = start(256, "allkeys-lru");
    let node = &mut cluster.nodes[0];
    fill_cache(node);
    let client = &mut connect(node);
    let element = "e".repeat(1000);
    let push = encode(&[&["RPUSH", "list"][..], &[&element[..]; 1000]].concat());
    (0..110).for_each(|_| drop(exchange(client, std::slice::from_ref(&push))));
    let before = info(node, "evicted_keys");
    let is_done = AtomicBool::new(false);
    let pop = [encode(&["MULTI"]), encode(&["LPOP", "list", "110000"]), encode(&["EXEC"])];
    let replies = std::thread::scope(|scope| {
        scope.spawn(|| {
            let purger = &mut connect(node);
            while !is_done.load(Relaxed) {
                purger.call(&["MEMORY", "PURGE"]).expect("the node answers");
            }
        });
        let replies: Vec<_> = (0..5).filter_map(|_| exchange(client, &pop).pop()).collect();
        is_done.store(true, Relaxed);
        replies
    });
    assert!(replies.iter().all(|reply| reply.text().starts_with("OOM")), "the list was popped or evicted");
    let evicted_count = info(node, "evicted_keys") - before;
    assert!(evicted_count < 5000, "{evicted_count} keys were evicted");
    check_within_limit(node);
}
