//! Awaited and watched keys, subscriptions and tracked prefixes on a full node.

use std::io::Read;
use std::process::{Command, Stdio};

use super::full_node_clients::{NO_MEMORY, WAIT, call, connect, fill, info, start};
use super::hosts::Neighbour;
use crate::harness::cgroup::check_within_limit;
use crate::harness::proxies::start_proxy;
use crate::harness::requests::{commands, receive, say};
use crate::harness::{Connection, eventually, skip};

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
    let proxy = start_proxy(&cluster, &[]);
    let node = &mut cluster.nodes[0];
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
    let worker = &mut connect(node);
    worker.send_raw(&commands(&format!("BLPOP{} 0", names(20_000, "", 1)))).expect("the node reads");
    eventually(WAIT, || node.log(), || info(node, "blocked_clients") == 1);
    assert!(info(node, "evicted_keys") > 0);
    assert_eq!([say(&mut connect(node), "RPUSH 7 job"), receive(worker)], ["1", "7 job"]);
    check_within_limit(node);
}

/// The queues would fit in the working memory, but not beside the neighbour. OOM would come long after these timeouts.
#[test]
#[ignore = "long"]
fn a_wait_that_finds_no_memory_ends_at_its_timeout_with_what_is_there() {
    let mut cluster = start(128, "volatile-lru");
    let proxy = start_proxy(&cluster, &[]);
    let node = &mut cluster.nodes[0];
    let writer = &mut connect(node);
    let value = "v".repeat(100_000);
    assert_eq!(say(writer, "RPUSH job7 first second"), "2");
    assert!((0..2000).any(|number| call(writer, &["SET", &format!("fill{number}"), &value]) != "OK"));
    let Some(cgroup) = node.cgroup.as_ref().and_then(|cgroup| cgroup.memory_directory()) else {
        return skip("a memory cgroup");
    };
    let _neighbour = Neighbour::start(cgroup, (info(node, "memory_free") >> 20) - 8);
    let streams = names(6000, "", 1);
    let ids = " $".repeat(6000);
    for (client, job) in [(&mut connect(node), "job7 first"), (&mut connect(&proxy), "job7 second")] {
        assert_eq!(say(client, &format!("BLPOP{} 0.1", names(6000, "", 1))), "(nil)");
        assert_eq!(say(client, &format!("XREAD COUNT 1 BLOCK 100 STREAMS{streams}{ids}")), "(nil)");
        assert_eq!(say(client, &format!("BLMPOP 0.1 6000{} LEFT", names(6000, "job", 1))), job);
    }
    check_within_limit(node);
}

#[test]
#[ignore = "long"]
fn a_blocking_move_ends_at_its_timeout_while_all_writes_wait_for_memory() {
    let mut cluster = start(256, "allkeys-lru");
    let proxy = start_proxy(&cluster, &[]);
    let node = &mut cluster.nodes[0];
    let Some(cgroup) = node.cgroup.as_ref().and_then(|cgroup| cgroup.memory_directory()) else {
        return skip("a memory cgroup");
    };
    let [mut writer, mut direct, mut forwarded] = [connect(node), connect(node), connect(&proxy)];
    assert_eq!(say(&mut writer, "RPUSH jobs first"), "1");
    // A neighbour takes the free memory and a third of the reserve, and keeps that until its output is closed.
    let bytes = info(node, "memory_free") + (7 << 20);
    let script = format!(r#"echo $$ > "$0/cgroup.procs" && exec dd if=/dev/zero iflag=fullblock bs={bytes}"#);
    let mut neighbour = Command::new("sh").args(["-c", &script]).arg(cgroup).stdout(Stdio::piped()).spawn().unwrap();
    neighbour.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    eventually(WAIT, || node.ask(&["INFO", "memory"]).text(), || info(node, "memory_free") == 0);
    writer.send(&["SET", "k", "v"]).expect("the node reads");
    for worker in [&mut direct, &mut forwarded] {
        assert_eq!(say(worker, "BLMOVE none taken LEFT LEFT 0.1"), "(nil)");
        assert_eq!(say(worker, "BLMOVE jobs taken LEFT LEFT 0.1"), NO_MEMORY);
    }
    assert!(!writer.is_readable(), "a plain write does not wait: {}", receive(&mut writer));
    drop(neighbour.stdout.take());
    neighbour.wait().unwrap();
    assert_eq!([receive(&mut writer), say(&mut direct, "LRANGE jobs 0 -1 ; EXISTS taken")], ["OK", "first ; 0"]);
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
fn a_full_store_reaches_and_counts_more_subscribers_of_a_proxy_than_it_can_hold() {
    let mut cluster = start(128, "noeviction");
    let proxy = start_proxy(&cluster, &[]);
    let node = &mut cluster.nodes[0];
    fill(node);
    let [subscriber, publisher] = &mut [connect(&proxy), connect(node)];
    assert!((0..55).all(|round| subscribe(subscriber, round)));
    assert_eq!(say(subscriber, "SUBSCRIBE last"), "subscribe last 5501");
    assert_eq!(say(subscriber, "PSUBSCRIBE la*"), "psubscribe la* 5502");
    assert!(node.log().contains("no memory for a peer's further subscriptions"));
    for (request, reply) in [
        ("PUBLISH last hello", "2"),
        ("MULTI ; EXISTS k ; PUBLISH last hello ; EXEC", "OK ; QUEUED ; QUEUED ; 0 2"),
        ("EVAL return(redis.call('PUBLISH','last','hello')) 0", "2"),
    ] {
        assert_eq!(say(publisher, request), reply);
        assert_eq!([receive(subscriber), receive(subscriber)], ["message last hello", "pmessage la* last hello"]);
    }
    let listing = "PUBSUB NUMSUB last none ; PUBSUB NUMPAT ; PUBSUB CHANNELS l*";
    assert_eq!(say(publisher, listing), "last 1 none 0 ; 1 ; last");
    assert_eq!(say(publisher, "EVAL return(redis.call('PUBSUB','NUMSUB','last')) 1 k"), "last 1");
    assert_eq!(say(publisher, "PUBSUB CHANNELS"), NO_MEMORY);
    assert_eq!(say(subscriber, "SUBSCRIBE __keyspace@0__:k"), "subscribe __keyspace@0__:k 5503");
    let count_new_feeds = || proxy.log().matches("opening a new feed").count();
    let new_feeds = count_new_feeds();
    assert_eq!(say(publisher, "FLUSHALL ; CONFIG SET notify-keyspace-events K$"), "OK ; OK");
    let is_copied = || {
        if say(publisher, "SET k v") == "OK" {
            assert_eq!(receive(subscriber), "message __keyspace@0__:k set");
        }
        assert_eq!(say(publisher, "PUBSUB NUMSUB last"), "last 1");
        info(node, "memory_overhead") > 50_000_000 && say(publisher, "PUBSUB CHANNELS 54:*").split(' ').count() == 100
    };
    eventually(WAIT, || node.log(), is_copied);
    assert_eq!(count_new_feeds(), new_feeds, "notifications are lost between two feeds");
    check_within_limit(node);
}
