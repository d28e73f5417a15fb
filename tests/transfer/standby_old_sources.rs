//! After a forced promotion, the promoted cluster stops the writes of its old source, and of no other cluster.

use std::time::Duration;

use super::standby_promotions::leader_of_group;
use crate::harness::builds::{Build, start_as, wait_all_ready, wait_for_latest_level};
use crate::harness::flags::PLAIN;
use crate::harness::launch::restart;
use crate::harness::membership::{operate, status};
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::relay::Relay;
use crate::harness::standby::{ONE_COPY, check_equal, start_standby, url_of, wait_for_trouble};
use crate::harness::transfer::{fail, kvorum, succeed};
use crate::harness::{Cluster, LIMIT, Node, WAIT, eventually, eventually_with_backoff};

const FORCE: &[&str] = &["cluster", "promote", "--force", "--yes"];
const NOT_STOPPED: &str = "OLD SOURCE NOT STOPPED";

#[test]
#[ignore = "ci"]
fn ci_a_source_that_returns_refuses_writes_and_follows_only_after_a_full_copy() {
    let mut old = Cluster::start(1, PLAIN);
    wait_for_reply(&old.nodes[0], "SET kept 1", "OK");
    let (relay, new) = start_cut_off_standby(&old, 1, PLAIN);
    assert_eq!(say(&old.nodes[0], "SET lost 1"), "OK");
    old.nodes[0].kill();
    let printed = succeed(&new, FORCE);
    assert_eq!(say(&new.nodes[0], "SET new 1"), "OK");

    old.nodes[0].start();
    old.wait_ready();
    let mut client = old.nodes[0].connect();
    assert_eq!(client.call(&["PING"]).unwrap().text(), "PONG");
    relay.lead_to(&old.nodes[0]);
    wait_for_refusal(&old.nodes[0]);
    let notice = format!("will STOP THE WRITES of the source at {}", relay.address);
    assert!(printed.lines().next().is_some_and(|first| first.contains(&notice)), "{printed}");
    eventually(WAIT, || "the connection is closed".to_owned(), || client.call(&["PING"]).is_err());
    wait_for_table(&new.nodes[0], "all well");
    restart(&mut old.nodes[0]);
    assert!(say(&old.nodes[0], "SET late 1").starts_with("READONLY"));
    wait_for_table(&old.nodes[0], "SUPERSEDED");
    succeed(&old, &["backup", "old.rdb"]);

    let url = url_of([new.nodes[0].address()]);
    fail(&old, &["cluster", "follow", &url, "--yes"], "--discard");
    fail(&old, &["cluster", "promote", "--yes"], "superseded");
    assert_eq!(say(&old.nodes[0], "MGET kept lost new"), "1 1 (nil)");
    succeed(&old, &["cluster", "follow", &url, "--discard", "--yes"]);
    assert_eq!(check_equal(&new, &old), ONE_COPY);
    assert_eq!(say(&old.nodes[0], "MGET kept lost new"), "1 (nil) 1");
}

#[test]
#[ignore = "ci"]
fn ci_nothing_is_stopped_without_consent_or_in_a_drill() {
    let source = Cluster::start(1, &[]);
    let url = url_of([source.nodes[0].address()]);
    let drilled = start_standby(1, &url, &[]);
    let unconfirmed = kvorum(&drilled, &["cluster", "promote", "--force"]).output().unwrap();
    let printed = String::from_utf8_lossy(&unconfirmed.stdout);
    assert!(!unconfirmed.status.success() && printed.contains("--leave-source"), "{printed}");

    let printed = succeed(&drilled, &[FORCE, &["--leave-source"]].concat());
    assert!(printed.contains("is left alone"), "{printed}");
    assert_eq!(status(&drilled.nodes[0])["pair"]["old_sources"], serde_json::json!([]));
    assert_eq!(say(&drilled.nodes[0], "SET k drill"), "OK");
    assert_eq!(say(&source.nodes[0], "SET k real"), "OK");
    assert_eq!(check_equal(&source, &start_standby(1, &url, &[])), ONE_COPY);
}

#[test]
#[ignore = "long"]
fn the_attempts_outlast_a_failover_a_restart_and_a_planned_promotion() {
    let mut old = Cluster::start(3, &[PLAIN, &["--groups", "3"]].concat());
    let (relay, mut new) = start_cut_off_standby(&old, 3, &[PLAIN, &["--groups", "2"]].concat());
    old.nodes.iter_mut().for_each(Node::kill);
    succeed(&new, FORCE);
    new.nodes.iter().for_each(|node| wait_for_table(node, "cannot reach"));
    wait_for_table(&new.nodes[0], NOT_STOPPED);
    let page = new.nodes[0].ask_http("/api/v1/cluster");
    assert!(page.contains(NOT_STOPPED) && !page.contains("cannot reach"), "{page}");

    new.nodes.iter_mut().for_each(Node::kill);
    new.nodes.iter_mut().for_each(Node::start);
    new.wait_ready();
    let next = start_standby(1, &url_of(new.nodes.iter().map(Node::address)), &[PLAIN, &["--groups", "2"]].concat());
    succeed(&next, &["cluster", "promote", "--yes"]);
    let leader = leader_of_group(&new, 0);
    new.nodes[leader].kill();
    let survivor = &new.nodes[(leader + 1) % 3];
    wait_for_table(survivor, &format!("its old source at {0} (cannot reach {0}", relay.address));

    old.nodes.iter_mut().for_each(Node::start);
    old.wait_ready();
    relay.lead_to(&old.nodes[0]);
    wait_for_end(survivor);
    for (node, number) in old.nodes.iter().cycle().zip(0..30) {
        assert!(say(node, &format!("SET k{number} 1")).starts_with("READONLY"), "k{number}");
    }
}

#[test]
#[ignore = "long"]
fn another_cluster_at_the_address_is_left_alone_until_the_source_is_forgotten() {
    let mut old = Cluster::start(1, &[]);
    let other = Cluster::start(1, &[]);
    let others_standby = start_standby(1, &url_of([other.nodes[0].address()]), &[]);
    let (relay, mut new) = start_cut_off_standby(&old, 1, &[]);
    old.nodes[0].kill();
    succeed(&new, FORCE);
    for stranger in [&other.nodes[0], &others_standby.nodes[0]] {
        relay.lead_to(stranger);
        let id = status(stranger)["cluster_id"].as_str().unwrap().to_owned();
        wait_for_table(&new.nodes[0], &format!("cluster {id}"));
    }
    assert_eq!(say(&other.nodes[0], "SET k 1"), "OK");
    assert_eq!(check_equal(&other, &others_standby), ONE_COPY);

    succeed(&new, &["cluster", "forget-standby"]);
    wait_for_table(&new.nodes[0], NOT_STOPPED);
    succeed(&new, &["cluster", "forget-source"]);
    restart(&mut new.nodes[0]);
    wait_for_table(&new.nodes[0], "all well");
}

#[test]
#[ignore = "long"]
fn a_source_that_was_promoted_since_is_left_alone() {
    let old = Cluster::start(1, &[]);
    let (relay, late) = start_cut_off_standby(&old, 1, &[]);
    succeed(&late, FORCE);
    let first = start_standby(1, &url_of([old.nodes[0].address()]), &[]);
    succeed(&first, FORCE);
    wait_for_end(&first.nodes[0]);
    assert!(succeed(&old, FORCE).contains("in era 2"));

    relay.lead_to(&old.nodes[0]);
    wait_for_table(&late.nodes[0], "it was promoted too, in era 2");
    assert_eq!(say(&old.nodes[0], "SET k 1"), "OK");
    succeed(&late, &["cluster", "follow", &url_of([relay.address]), "--discard", "--yes"]);
    assert_eq!(check_equal(&old, &late), ONE_COPY);
    wait_for_end(&late.nodes[0]);
}

#[test]
#[ignore = "long"]
fn a_source_that_has_lost_its_keys_or_follows_already_ends_the_attempts() {
    let mut old = Cluster::start(1, &["--storage", "memory"]);
    let (relay, new) = start_cut_off_standby(&old, 1, &[]);
    succeed(&new, FORCE);
    restart(&mut old.nodes[0]);
    wait_for_reply(&old.nodes[0], "SET k 1", "OK");
    relay.lead_to(&old.nodes[0]);
    wait_for_end(&new.nodes[0]);
    assert!(say(&old.nodes[0], "SET k 2").starts_with("READONLY"));

    let (relay, newer) = start_cut_off_standby(&new, 1, &[]);
    succeed(&newer, FORCE);
    succeed(&new, &["cluster", "follow", &url_of([newer.nodes[0].address()]), "--discard", "--yes"]);
    relay.lead_to(&new.nodes[0]);
    wait_for_end(&newer.nodes[0]);
    assert_eq!(check_equal(&newer, &new), ONE_COPY);
}

#[test]
#[ignore = "long"]
fn a_source_of_the_last_release_is_stopped_too() {
    let mut old = start_last_release(&[]);
    wait_for_reply(&old.nodes[0], "SET {t}kept 1", "OK");
    let (relay, new) = start_cut_off_standby(&old, 1, &[]);
    assert_eq!(say(&old.nodes[0], "SET {t}lost 1"), "OK");
    succeed(&new, FORCE);
    relay.lead_to(&old.nodes[0]);
    wait_for_refusal(&old.nodes[0]);
    wait_for_end(&new.nodes[0]);

    assert_eq!(old.nodes[0].stop(), Some(0));
    start_as(&mut old.nodes[0], Build::Current);
    wait_all_ready(&old);
    wait_for_latest_level(&old);
    assert!(say(&old.nodes[0], "SET late 1").starts_with("READONLY"));
    let url = url_of([new.nodes[0].address()]);
    fail(&old, &["cluster", "follow", &url, "--yes"], "--discard");
    assert_eq!(say(&old.nodes[0], "MGET {t}kept {t}lost"), "1 1");
    succeed(&old, &["cluster", "follow", &url, "--discard", "--yes"]);
    assert_eq!(check_equal(&new, &old), ONE_COPY);
}

#[test]
#[ignore = "ci"]
fn ci_a_standby_of_the_last_release_is_promoted_with_a_warning() {
    let old = start_last_release(&[]);
    let new = start_last_release(&["--standby-of", &url_of([old.nodes[0].address()])]);
    check_equal(&old, &new);
    let printed = succeed(&new, FORCE);
    assert!(printed.contains("cannot stop the writes") && !printed.contains("refuses writes"), "{printed}");
    assert_eq!(say(&new.nodes[0], "SET k 1"), "OK");
}

fn start_last_release(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(1, flags);
    start_as(&mut cluster.nodes[0], Build::Release08);
    wait_all_ready(&cluster);
    cluster
}

/// A standby with a whole copy, and the relay to its source, which is cut.
fn start_cut_off_standby(source: &Cluster, count: usize, flags: &[&str]) -> (Relay, Cluster) {
    let relay = Relay::start(&source.nodes[0], Duration::ZERO);
    let standby = start_standby(count, &url_of([relay.address]), flags);
    relay.cut();
    wait_for_trouble(&standby.nodes[0], "cannot reach");
    (relay, standby)
}

#[track_caller]
fn wait_for_table(node: &Node, expected: &str) {
    let table = || operate(node, &["status"]).unwrap_or_else(|error| error);
    eventually_with_backoff(LIMIT, || format!("{expected} in {}", table()), || table().contains(expected));
}

/// Waits with a write that changes no key.
#[track_caller]
fn wait_for_refusal(old: &Node) {
    let reply = || old.connect().call(&["SET", "absent", "1", "XX"]).map(|reply| reply.text());
    let is_refused = || reply().is_ok_and(|text| text.contains("READONLY"));
    eventually(WAIT, || format!("the old source refuses writes: {:?}", reply()), is_refused);
}

/// Waits until the cluster has no old source left to stop.
#[track_caller]
fn wait_for_end(promoted: &Node) {
    let pair = || status(promoted)["pair"].clone();
    let has_ended = || pair()["old_sources"].as_array().is_some_and(Vec::is_empty);
    eventually_with_backoff(LIMIT, || pair().to_string(), has_ended);
}
