//! Directories of release 0.8 open whole, with their clocks, events and proven history.
//! `tests/fixtures/release-0.8/make.py` says what they hold.

use std::time::Duration;

use super::stored_data::{check_recorded_fixture_with, check_rules_and_indexes, open};
use crate::harness::Cluster;
use crate::harness::clocks::{LIFE_MS, check_near, now_ms};
use crate::harness::fixtures::{check_answers, listen_at, unpack_archive, unpack_clusters};
use crate::harness::flags::{NO_STANDBY_LOG, PLAIN, SMALL_FILES};
use crate::harness::launch::check_refused;
use crate::harness::membership::operate;
use crate::harness::proxies::{prepare_proxy, start_proxy};
use crate::harness::queries::{say, setting, wait_for_reply};
use crate::harness::relay::Relay;
use crate::harness::standby::{ONE_COPY, catch_up, purge_log, wait_for_trouble};

/// Where the standby of `pair.tar.xz` looks for its source.
const SOURCE_PORT: u16 = 9934;
const CACHE: &[&str] = &["--cache", "256mb"];

#[test]
#[ignore = "long"]
fn the_directories_of_a_cluster_of_release_0_8_open_with_every_value_and_with_groups_that_nobody_asked_for() {
    check_recorded_fixture_with("release-0.8/cluster.tar.xz", 3, &[], |cluster| {
        check_rules_and_indexes(cluster);
        check_refused(&mut prepare_proxy(cluster, &[]), "set-groups auto");
    });
}

#[test]
#[ignore = "ci"]
fn ci_the_directory_of_a_single_node_of_release_0_8_opens_with_every_value_that_was_not_evicted() {
    check_recorded_fixture_with("release-0.8/single.tar.xz", 1, &[], |cluster| {
        check_rules_and_indexes(cluster);
        assert_eq!(["cache:tags", "cache:0"].map(|key| say(&cluster.nodes[0], &format!("EXISTS {key}"))), ["1", "0"]);
    });
}

#[test]
#[ignore = "long"]
fn groups_of_release_0_8_keep_the_offsets_of_their_clocks() {
    check_recorded_fixture_with("release-0.8/clocks.tar.xz", 3, PLAIN, |cluster| {
        // These groups were asked for, so a proxy serves them.
        let proxy = start_proxy(cluster, &[]);
        for key in ["a", "b", "c"] {
            wait_for_reply(&proxy, &format!("SET {key} v PXAT {}", now_ms() + LIFE_MS), "OK");
            check_near(&proxy, &format!("PTTL {key}"), LIFE_MS);
            wait_for_reply(&proxy, &format!("DEL {key}"), "1");
        }
    });
}

#[test]
#[ignore = "long"]
fn a_cache_of_release_0_8_opens_with_its_fills_and_its_events() {
    check_recorded_fixture_with("release-0.8/cache.tar.xz", 3, &[CACHE, &["--storage", "disk"]].concat(), check_events);
}

#[test]
#[ignore = "long"]
fn a_cache_of_release_0_8_in_memory_opens_empty_with_its_users_and_its_policy() {
    let (mut cluster, _) = unpack_archive("release-0.8/memory.tar.xz", 3, CACHE);
    open(&mut cluster);
    let node = &cluster.nodes[0];
    wait_for_reply(node, "SET key value", "OK");
    wait_for_reply(node, "DBSIZE", "1");
    assert_eq!(say(node, "ACL USERS"), "after before default");
    assert_eq!(setting(node, "maxmemory-policy"), "allkeys-weighted");
    check_events(&cluster);
}

#[test]
#[ignore = "long"]
fn a_standby_of_release_0_8_resumes_without_a_copy_and_can_be_promoted() {
    let relay = Relay::cut_at(listen_at(SOURCE_PORT), Duration::ZERO);
    let ([mut source, mut standby, _], listings) = unpack_clusters("release-0.8/pair.tar.xz", PLAIN);
    for (cluster, answers) in [(&mut standby, "standby.resp"), (&mut source, "answers.resp")] {
        open(cluster);
        check_answers(cluster, &listings[answers]);
    }

    relay.lead_to(&source.nodes[0]);
    assert_eq!(catch_up(&standby.nodes[0]), ONE_COPY);
    operate(&standby.nodes[0], &["promote", "--yes"]).expect("the standby is promoted");
    wait_for_reply(&standby.nodes[0], "INCR missed", "2");
    let expire_at_ms = say(&source.nodes[0], "PEXPIRETIME after:0").parse().expect("a time");
    check_near(&standby.nodes[0], "PEXPIRETIME after:0", expire_at_ms);
}

#[test]
#[ignore = "long"]
fn only_the_source_with_the_history_that_release_0_8_recorded_is_copied_after_it_has_purged_its_log() {
    let relay = Relay::cut_at(listen_at(SOURCE_PORT), Duration::ZERO);
    for has_gone_back in [false, true] {
        let ([mut source, mut standby, mut earlier], listings) =
            unpack_clusters("release-0.8/pair.tar.xz", &[PLAIN, SMALL_FILES, NO_STANDBY_LOG].concat());
        let source = if has_gone_back { &mut earlier } else { &mut source };
        open(&mut standby);
        open(source);
        purge_log(source);
        relay.lead_to(&source.nodes[0]);
        if has_gone_back {
            wait_for_trouble(&standby.nodes[0], "has lost writes that this standby has");
            check_answers(&standby, &listings["standby.resp"]);
        } else {
            assert_eq!(catch_up(&standby.nodes[0]), 2 * ONE_COPY);
            assert_eq!(say(&standby.nodes[0], "GET missed"), "1");
        }
        relay.cut();
    }
}

fn check_events(cluster: &Cluster) {
    let events = operate(&cluster.nodes[0], &["events"]).expect("the node answers");
    let (before, _) = events.split_once("the proxy 127.0.0.1:9936 is gone").unwrap_or_else(|| panic!("{events}"));
    assert!(before.contains("an OUTAGE has ended"), "{events}");
}
