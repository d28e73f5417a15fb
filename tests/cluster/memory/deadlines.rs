//! Writes that wait for memory on a full store are answered by their deadline.

use std::time::Duration;

use super::full_node_clients::{connect, info, start};
use super::revoking::fill_sorted_set;
use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::requests::{commands, exchange, receive};
use crate::harness::{Reply, encode};

/// The deadline of 5 s, with time for the work itself.
const PATIENCE: Duration = Duration::from_secs(12);

fn is_refusal(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(error) if error.starts_with("OOM"))
}

#[test]
#[ignore = "long"]
fn the_expire_of_every_key_of_a_full_store_is_answered() {
    let mut cluster = start(64, "noeviction");
    let node = &mut cluster.nodes[0];
    let client = &mut connect(node);
    let mut key_count = 0;
    let requests = |command: &str, first: usize, last_word: &str| -> Vec<Vec<u8>> {
        (first..first + 1000).map(|number| encode(&[command, &format!("k{number}"), last_word])).collect()
    };
    while !exchange(client, &requests("SET", key_count, "vvvvvvvv")).iter().any(is_refusal) {
        key_count += 1000;
    }
    client.set_timeout(PATIENCE);
    let mut done_count = 0;
    for first in (0..key_count).step_by(1000) {
        let replies = exchange(client, &requests("EXPIRE", first, "90000"));
        assert_eq!(replies.len(), 1000, "an EXPIRE after key {first} of {key_count} has no reply");
        for reply in replies {
            assert!(is_refusal(&reply) || reply.text() == "1", "{reply:?}");
            done_count += usize::from(!is_refusal(&reply));
        }
    }
    let keyspace = client.call(&["INFO", "keyspace"]).expect("the node answers").text();
    assert!(keyspace.contains(&format!("expires={done_count},")), "{done_count} were acknowledged: {keyspace}");
    assert_eq!(info(node, "evicted_keys"), 0);
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_large_pop_in_a_transaction_succeeds_or_is_refused_by_its_deadline_on_three_full_nodes() {
    let mut cluster = start_limited(3, 128, &["--cluster-enabled", "no", "--threads", "2"]);
    let leader = cluster.leader_of("set");
    let mut count = fill_sorted_set(&cluster.nodes[leader], "set", usize::MAX);
    for node in [leader, (leader + 1) % 3].map(|index| &cluster.nodes[index]) {
        let client = &mut connect(node);
        client.set_timeout(PATIENCE);
        client.send_raw(&commands("MULTI;ZPOPMIN set 60000;EXEC;ZCARD set")).expect("sends");
        assert_eq!([receive(client), receive(client)], ["OK", "QUEUED"]);
        match client.receive().expect("a reply in time") {
            Reply::Array(_) => count -= 60_000,
            other => assert!(is_refusal(&other), "{other:?}"),
        }
        assert_eq!(receive(client), count.to_string());
    }
    cluster.nodes.iter_mut().for_each(check_within_limit);
}

/// Between the pops that fit at once and those that never can, there are some that nearly fit in each try.
#[test]
#[ignore = "timed"]
fn timed_pops_that_nearly_fit_are_answered_by_their_deadline_on_three_full_nodes() {
    let mut cluster = start_limited(3, 256, &["--cluster-enabled", "no", "--threads", "2"]);
    let leader = &cluster.nodes[cluster.leader_of("set")];
    let filler = &mut connect(leader);
    let value = "v".repeat(1000);
    for first in (0..).step_by(1000).take_while(|_| info(leader, "used_memory") < 30 << 20) {
        let pairs = (first..first + 1000).flat_map(|number: u32| [number.to_string(), format!("{number:08}")]);
        let words: Vec<String> = ["ZADD", "set"].map(str::to_owned).into_iter().chain(pairs).collect();
        assert_eq!(filler.call(&words).expect("the node answers").text(), "1000");
    }
    let mut firsts = (0..).step_by(100);
    for (round, count) in [60_000; 9].into_iter().chain([50_000, 40_000, 20_000]).enumerate() {
        for first in firsts.by_ref() {
            let sets: Vec<_> = (first..first + 100).map(|key| encode(&["SET", &format!("k{key}"), &value])).collect();
            if exchange(filler, &sets).iter().any(is_refusal) {
                break;
            }
        }
        let client = &mut connect(&cluster.nodes[round % 3]);
        // A second clock of 5 s would not fit into this.
        client.set_timeout(Duration::from_secs(8));
        client.send_raw(&commands(&format!("MULTI;ZPOPMIN set {count};EXEC"))).expect("sends");
        assert_eq!([receive(client), receive(client)], ["OK", "QUEUED"]);
        let reply = client.receive().unwrap_or_else(|error| panic!("a pop of {count} has no reply: {error}"));
        assert!(matches!(reply, Reply::Array(_)) || is_refusal(&reply), "{count}: {reply:?}");
    }
    cluster.nodes.iter_mut().for_each(check_within_limit);
}
