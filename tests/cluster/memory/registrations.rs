//! Awaited and watched keys, subscriptions and tracked prefixes on a full node.

use super::full_node_clients::{NO_MEMORY, WAIT, call, connect, fill, info, start};
use crate::harness::cgroup::check_within_limit;
use crate::harness::proxies::start_proxy;
use crate::harness::requests::{commands, receive, say};
use crate::harness::{Connection, eventually};

fn names(count: usize, before: &str, bytes: usize) -> String {
    (0..count).map(|number| format!(" {before}{number:0bytes$}")).collect()
}

/// Subscribes to a megabyte of names. False if they are refused.
fn subscribe(client: &mut Connection, round: usize) -> bool {
    say(client, &format!("SUBSCRIBE{}", names(100, &format!("{round}:"), 10_000))) != NO_MEMORY
        && (1..100).all(|_| receive(client).starts_with("subscribe"))
}

#[test]
#[ignore = "long"]
fn a_full_store_refuses_to_await_or_watch_more_keys_than_fit() {
    let mut cluster = start(128, "noeviction");
    let (proxy, node) = (start_proxy(&cluster, &[]), &mut cluster.nodes[0]);
    fill(node);
    for client in &mut [connect(node), connect(&proxy)] {
        assert_eq!(say(client, &format!("BLPOP{} 0.01", names(30_000, "", 1))), NO_MEMORY);
        assert_eq!(say(client, &format!("WATCH{}", names(150_000, "", 1))), NO_MEMORY);
        assert_eq!(say(client, &format!("BLPOP{} 0.01", names(50, "", 1))), "(nil)");
        assert!(say(client, "MULTI ; EXISTS k ; EXEC").starts_with("OK ; QUEUED ; EXECABORT"));
        assert_eq!(say(client, "WATCH k ; MULTI ; EXISTS k ; EXEC"), "OK ; OK ; QUEUED ; 0");
    }
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_full_store_refuses_further_subscriptions_and_prefixes_and_serves_its_workers() {
    let mut cluster = start(128, "noeviction");
    let node = &mut cluster.nodes[0];
    let [subscriber, worker] = &mut [connect(node), connect(node)];
    assert_eq!(say(worker, "RPUSH 49 job"), "1");
    fill(node);
    assert!(!(0..100).all(|round| subscribe(subscriber, round)));
    let track = format!("CLIENT TRACKING ON BCAST{}", names(1000, "PREFIX ", 1000));
    assert!([(); 20].map(|()| connect(node)).iter_mut().any(|tracker| say(tracker, &track) == NO_MEMORY));
    assert_eq!(say(worker, &format!("BLPOP{} 0", names(50, "", 1))), "49 job");
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_full_cache_evicts_for_a_wide_wait() {
    let mut cluster = start(128, "allkeys-lru");
    let node = &mut cluster.nodes[0];
    fill(node);
    assert_eq!(say(&mut connect(node), &format!("BLPOP{} 0.01", names(20_000, "", 1))), "(nil)");
    assert!(info(node, "evicted_keys") > 0);
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_client_that_leaves_while_its_wait_needs_memory_makes_no_attempt() {
    let mut cluster = start(128, "allkeys-lru");
    let node = &mut cluster.nodes[0];
    fill(node);
    let worker = &mut connect(node);
    worker.send_raw(&commands(&format!("BLPOP{} 0", names(20_000, "", 1)))).expect("the node reads");
    worker.close_sending();
    assert_eq!(receive(worker), NO_MEMORY);
}

#[test]
#[ignore = "long"]
fn a_full_store_reaches_more_subscribers_of_a_proxy_than_it_can_count() {
    let mut cluster = start(128, "noeviction");
    let (proxy, node) = (start_proxy(&cluster, &[]), &mut cluster.nodes[0]);
    fill(node);
    let [subscriber, publisher] = &mut [connect(&proxy), connect(node)];
    assert!((0..55).all(|round| subscribe(subscriber, round)));
    assert_eq!(say(subscriber, "SUBSCRIBE last"), "subscribe last 5501");
    call(publisher, &["PUBLISH", "last", "hello"]);
    assert_eq!(receive(subscriber), "message last hello");
    assert_eq!(say(subscriber, "SUBSCRIBE __keyspace@0__:k"), "subscribe __keyspace@0__:k 5502");
    let count_new_feeds = || proxy.log().matches("opening a new feed").count();
    let new_feeds = count_new_feeds();
    assert_eq!(say(publisher, "FLUSHALL ; CONFIG SET notify-keyspace-events K$"), "OK ; OK");
    let is_counted = || {
        if say(publisher, "SET k v") == "OK" {
            assert_eq!(receive(subscriber), "message __keyspace@0__:k set");
        }
        say(publisher, "PUBSUB NUMSUB last") == "last 1"
    };
    eventually(WAIT, || node.log(), is_counted);
    assert_eq!(count_new_feeds(), new_feeds, "notifications are lost between two feeds");
    check_within_limit(node);
}
