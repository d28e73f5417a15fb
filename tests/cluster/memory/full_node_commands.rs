//! Single commands that need much memory beside their replies, on a full node in a cgroup of its own.

use super::full_node_clients::{NO_MEMORY, WAIT, call, connect, fill, start};
use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::requests::{exchange, say};
use crate::harness::{Connection, Reply, encode, eventually};

/// Sends `command` with the words for each number below `count`, a thousand numbers at a time.
fn store(client: &mut Connection, command: &str, count: usize, words_of: impl Fn(usize) -> String) {
    for first in (0..count).step_by(1000) {
        let words: Vec<String> = (first..first + 1000).map(&words_of).collect();
        let reply = say(client, &format!("{command} {}", words.join(" ")));
        assert!(reply == "OK" || reply.parse::<usize>().is_ok(), "{command}: {reply}");
    }
}

#[test]
#[ignore = "long"]
fn a_read_whose_scratch_cannot_fit_is_refused() {
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    let client = &mut connect(node);
    store(client, "RPUSH list", 50_000, |_| "e".repeat(1000));
    store(client, "RPUSH short", 5000, |_| "text".to_owned());
    assert_eq!(call(client, &["SET", "text", &"t".repeat(11_000)]), "OK");
    fill(node);
    for line in [
        "LCS text text LEN",
        "DUMP list",
        "SORT_RO list ALPHA LIMIT 0 1",
        "SORT_RO short BY * ALPHA LIMIT 0 1",
        "MULTI ; DEL short ; LCS text text LEN ; EXEC",
        &format!("COMMAND GETKEYSANDFLAGS DEL{}", " k".repeat(500_000)),
    ] {
        let reply = say(client, line);
        assert!(reply.ends_with(NO_MEMORY), "{line}: {reply:.100}");
    }
    assert_eq!(say(client, "SORT_RO short ALPHA LIMIT 0 1"), "text");
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_geo_search_that_drops_places_on_its_way_keeps_the_same_ones_among_equals() {
    let cluster = start(128, "noeviction");
    let client = &mut connect(&cluster.nodes[0]);
    store(client, "GEOADD places", 5000, |number| format!("0.{} 1 {number}", number % 700));
    for order in ["ASC", "DESC"] {
        let search = format!("GEOSEARCH places FROMLONLAT 0.5 1 BYRADIUS 900 km {order}");
        let all = say(client, &search);
        let best = say(client, &format!("{search} COUNT 100"));
        assert!(all.split(' ').take(100).eq(best.split(' ')), "{best}");
    }
}

#[test]
#[ignore = "long"]
fn a_full_store_lists_and_deletes_very_many_keys_at_once() {
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    let client = &mut connect(node);
    store(client, "MSET", 200_000, |number| format!("c{number} v"));
    fill(node);
    let is_cleared = || {
        let keys = say(client, "KEYS c*");
        say(client, &format!("DEL {keys}")) == "200000"
    };
    eventually(WAIT, || node.ask(&["INFO", "memory"]).text(), is_cleared);
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_read_that_is_split_among_groups_is_answered_or_refused_within_the_limit() {
    let mut cluster = start_limited(1, 128, &["--cluster-enabled", "no", "--storage", "memory", "--groups", "3"]);
    let node = &mut cluster.nodes[0];
    let client = &mut connect(node);
    store(client, "MSET", 1000, |number| format!("k{number} {}", "v".repeat(999)));
    fill(node);
    let keys: String = (0..1000).map(|number| format!(" k{number}")).collect();
    for megabytes in [1, 15, 60] {
        let reply = say(client, &format!("MGET{}", keys.repeat(megabytes)));
        assert!(reply.len() + 1 == megabytes * 1_000_000 || (megabytes > 1 && reply == NO_MEMORY), "{reply:.100}");
    }
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_full_cache_evicts_for_many_values_in_the_first_request_of_a_connection() {
    let mut cluster = start(256, "allkeys-lru");
    let node = &mut cluster.nodes[0];
    fill(node);
    let pairs: String = (0..2200).map(|number| format!(" k{number} {}", "v".repeat(10_000))).collect();
    assert_eq!(say(&mut connect(node), &format!("MSET{pairs}")), "OK");
    check_within_limit(node);
}

/// Each read first tries to answer under the lock, and takes that part of the reply back.
#[test]
#[ignore = "long"]
fn transactions_of_many_large_reads_are_answered_or_refused_within_the_limit() {
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    let client = &mut connect(node);
    let value = "v".repeat(40_000);
    (0..25).for_each(|_| drop(call(client, &["XADD", "stream", "*", "field", &value])));
    for count in (10..60).step_by(2) {
        let reads = std::iter::repeat_n(encode(&["XRANGE", "stream", "-", "+"]), count);
        let requests: Vec<_> = [encode(&["MULTI"])].into_iter().chain(reads).chain([encode(&["EXEC"])]).collect();
        let reply = exchange(client, &requests).into_iter().nth(count + 1);
        check_within_limit(node);
        match reply.expect("the node answers") {
            Reply::Array(replies) => assert_eq!(replies.len(), count),
            other => assert!(count > 30 && other.text() == NO_MEMORY, "{count} reads: {}", other.text()),
        }
    }
}
