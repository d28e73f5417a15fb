//! A standby resumes from the source's log while that reaches back far enough, and never costs the source a write.

use std::time::Duration;

use crate::harness::cgroup::{check_within_limit, start_limited};
use crate::harness::flags::{PLAIN, SMALL_FILES};
use crate::harness::launch::restart;
use crate::harness::moves::{place, start_move, wait_moved};
use crate::harness::queries::call;
use crate::harness::relay::Relay;
use crate::harness::requests::read;
use crate::harness::snapshots::take_snapshot;
use crate::harness::spilling::figure;
use crate::harness::standby::{
    ONE_COPY, VALUE_BYTES, catch_up, check_equal, start_standby, url_of, wait_for_trouble, write_mib,
};
use crate::harness::{Cluster, LIMIT, LONG_WAIT, Node, eventually, eventually_with_backoff};

const LIMIT_MIB: u64 = 128;

#[test]
#[ignore = "long"]
fn a_standby_needs_no_copy_after_a_failover_slot_moves_and_restarts() {
    let mut source = Cluster::start(3, &["--groups", "2"]);
    append(&source, "copied");
    let mut standby = start_standby(1, &url_of(source.nodes.iter().map(Node::address)), &["--groups", "3"]);

    let leader = source.leader_of("k0");
    append(&source, "before the failover");
    source.nodes[leader].kill();
    append(&source, "after the failover");
    assert_eq!(catch_up(&standby.nodes[0]), ONE_COPY);
    source.nodes[leader].start();
    source.wait_ready();

    move_a_slot(&source);
    assert_eq!(check_equal(&source, &standby), ONE_COPY);

    // The standby finds the slot's way there and back in two logs at once.
    standby.nodes[0].kill();
    move_a_slot(&source);
    move_a_slot(&source);
    source.nodes.iter_mut().for_each(Node::kill);
    source.nodes.iter_mut().chain(&mut standby.nodes).for_each(Node::start);
    source.wait_ready();
    append(&source, "after the restarts");
    assert_eq!(check_equal(&source, &standby), ONE_COPY);
}

#[test]
#[ignore = "long"]
fn a_broken_link_resumes_beyond_snapshots_until_it_exceeds_standby_log_bytes() {
    let mut source = Cluster::start(1, SMALL_FILES);
    let relay = Relay::start(&source.nodes[0], Duration::ZERO);
    let mut standby = start_standby(1, &url_of([relay.address]), &[]);
    assert_eq!(miss_writes(&source, &standby, &relay), ONE_COPY);
    take_snapshot(&standby.nodes[0]);
    restart(&mut standby.nodes[0]);
    assert_eq!(miss_writes(&source, &standby, &relay), ONE_COPY);

    source.nodes[0].flags.push("--standby-log-bytes=1kb".to_owned());
    restart(&mut source.nodes[0]);
    // The source purges its log in the background, so one outage may be too short.
    eventually(LIMIT, || "a second copy".to_owned(), || miss_writes(&source, &standby, &relay) > ONE_COPY);
    assert!(standby.nodes[0].log().contains("standby-log-bytes"), "{}", standby.nodes[0].log());
}

#[test]
#[ignore = "long"]
fn a_full_cache_and_its_standby_stay_within_one_limit_and_a_stopped_standby_costs_no_write() {
    let flags = [PLAIN, &["--storage", "memory", "--maxmemory-policy", "allkeys-lru"]].concat();
    let mut source = start_limited(1, LIMIT_MIB, &flags);
    write_mib(&source.nodes[0], 0..LIMIT_MIB);
    assert!(figure(&source.nodes[0], "evicted_keys") > 0);
    let url = url_of([source.nodes[0].address()]);
    let mut standby = start_limited(1, LIMIT_MIB, &[&flags[..], &["--standby-of", url.as_str()]].concat());
    let source = &mut source.nodes[0];
    let standby = &mut standby.nodes[0];
    check_caches(source, standby);

    // Small steps, so that the evictions arrive by the log.
    for mib in LIMIT_MIB..LIMIT_MIB + 8 {
        write_mib(source, mib..mib + 1);
        catch_up(standby);
    }
    check_caches(source, standby);

    // This needs more room than a full standby has.
    assert_eq!(call(source, &["SET", "large", &"v".repeat(10 << 20)]), "OK");
    check_caches(source, standby);
    standby.signal("STOP");
    write_mib(source, 2 * LIMIT_MIB..3 * LIMIT_MIB);
    standby.signal("CONT");
    write_mib(source, 0..LIMIT_MIB / 4);
    check_caches(source, standby);
}

/// A write that is lost, repeated or out of order shows in the values.
fn append(source: &Cluster, text: &str) {
    let mut client = source.client();
    for number in 0..16 {
        read(source, &mut client, &["APPEND", format!("k{number}").as_str(), text]);
    }
}

/// Moves the slot of `k0` to the other of two groups.
fn move_a_slot(source: &Cluster) {
    let (slot, group) = place(source, 0, "k0").expect("the node answers");
    let target = if group == "1" { "2" } else { "1" };
    start_move(source, &slot, target);
    append(source, "during a move");
    wait_moved(source, &["k0"], target);
    append(source, target);
}

/// Cuts the link for several times `--log-bytes-max`. Returns the standby's `copied_slots` afterwards.
fn miss_writes(source: &Cluster, standby: &Cluster, relay: &Relay) -> u64 {
    let node = &source.nodes[0];
    assert_eq!(call(node, &["SET", "deleted", "1"]), "OK");
    catch_up(&standby.nodes[0]);
    relay.cut();
    wait_for_trouble(&standby.nodes[0], "cannot reach");
    assert_eq!(call(node, &["DEL", "deleted"]), "1");
    for _ in 0..2 {
        (0..3).for_each(|_| write_mib(node, 0..1));
        take_snapshot(node);
    }
    append(source, "missed");
    relay.lead_to(node);
    check_equal(source, standby)
}

/// Both have one group. The source may go on evicting for a moment after its last write.
fn check_caches(source: &mut Node, standby: &mut Node) {
    catch_up(standby);
    let is_equal = || call(source, &["DEBUG", "DIGEST"]) == call(standby, &["DEBUG", "DIGEST"]);
    eventually_with_backoff(LONG_WAIT, || format!("equal digests\n{}", standby.log_tail()), is_equal);
    let key_count: u64 = call(standby, &["DBSIZE"]).parse().expect("a number");
    assert!(key_count * VALUE_BYTES as u64 > (LIMIT_MIB << 20) / 4, "only {key_count} keys are left");
    check_within_limit(source);
    check_within_limit(standby);
}
