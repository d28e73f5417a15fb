//! A standby that cannot follow says why, and keeps its keys.

use std::time::Duration;

use crate::harness::builds::{Build, start_as};
use crate::harness::launch::{check_refused, restart};
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::relay::Relay;
use crate::harness::standby::{ONE_COPY, check_equal, start_standby, url_of, wait_for_trouble};
use crate::harness::transfer::{fail, succeed};
use crate::harness::{Cluster, LONG_WAIT, eventually};

const LINK_USER: &str = "ACL SETUSER link reset on >sesame +standby ~*";

#[test]
fn a_standby_is_not_founded_with_a_wrong_login_or_too_many_groups() {
    let source = start_source(&[]);
    assert_eq!(say(&source.nodes[0], "ACL SETUSER narrow on >sesame +standby ~some:*"), "OK");
    for (login, groups, expected) in [
        ("link:not-sesame", "1", "WRONGPASS"),
        ("narrow:sesame", "1", "`+standby ~*`: NOPERM"),
        ("link:sesame", "2", "found it with --groups 1"),
    ] {
        let url = format!("redis://{login}@{}", source.nodes[0].address());
        let mut standby = Cluster::prepare(1, &["--standby-of", &url, "--groups", groups]);
        let node = &mut standby.nodes[0];
        node.start();
        eventually(LONG_WAIT, || format!("{expected} in\n{}", node.log()), || node.log().contains(expected));
        assert!(!node.is_ready() && !node.log().contains("sesame"), "{}", node.log());
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_refused_login_or_another_cluster_at_the_address_only_holds_the_link_up() {
    let source = start_source(&[]);
    let other = start_source(&[]);
    let node = &source.nodes[0];
    let relay = Relay::start(&source.nodes[0], Duration::ZERO);
    let standby = start_standby(1, &format!("redis://link:sesame@{}", relay.address), &[]);
    for (target, change, expected) in [
        (node, "ACL SETUSER link resetpass >changed", "WRONGPASS"),
        (node, "ACL SETUSER link resetkeys ~some:*", "`+standby ~*`: NOPERM"),
        (&other.nodes[0], "FLUSHALL", "the standby's source is cluster"),
    ] {
        assert_eq!(say(target, change), "OK");
        relay.lead_to(target);
        check_held_up(&standby, expected);
        assert_eq!(say(node, LINK_USER), "OK");
    }
    assert_eq!(say(node, "SET missed 1"), "OK");
    succeed(&standby, &["cluster", "follow", &url_of([node.address()]), "--yes"]);
    assert_eq!(check_equal(&source, &standby), ONE_COPY);
}

#[test]
#[ignore = "ci"]
fn ci_an_older_standby_waits_for_its_upgrade() {
    let mut source = start_source(&[]);
    let mut standby = start_standby(1, &url_of([source.nodes[0].address()]), &[]);
    source.nodes[0].kill();
    start_as(&mut source.nodes[0], Build::Next);
    check_held_up(&standby, "upgrade the standby");
    wait_for_reply(&source.nodes[0], "SET missed 1", "OK");
    standby.nodes[0].kill();
    start_as(&mut standby.nodes[0], Build::Next);
    assert_eq!(check_equal(&source, &standby), ONE_COPY);
}

#[test]
#[ignore = "ci"]
fn ci_a_source_that_has_lost_its_keys_is_copied_only_on_request() {
    let mut source = start_source(&["--storage", "memory"]);
    let url = url_of([source.nodes[0].address()]);
    let mut standby = start_standby(1, &url, &[]);
    restart(&mut source.nodes[0]);
    wait_for_reply(&source.nodes[0], "SET new 1", "OK");
    check_held_up(&standby, "follow --discard");
    standby.nodes[0].kill();
    standby.nodes[0].start();
    check_held_up(&standby, "follow --discard");

    succeed(&standby, &["cluster", "follow", &url, "--discard", "--yes"]);
    check_equal(&source, &standby);
    assert_eq!(say(&standby.nodes[0], "KEYS *"), "new");
}

#[test]
#[ignore = "ci"]
fn ci_an_unrelated_cluster_with_keys_does_not_become_a_standby() {
    let source = Cluster::start(1, &[]);
    let mut other = start_source(&[]);
    let url = url_of([source.nodes[0].address()]);
    let expected = "only a cluster that was founded as a standby";
    fail(&other, &["cluster", "follow", &url, "--discard", "--yes"], expected);
    let node = &mut other.nodes[0];
    node.kill();
    node.flags.extend(["--standby-of".to_owned(), url]);
    check_refused(node, expected);
    node.remove_flag("--standby-of");
    node.start();
    wait_for_reply(node, "SET kept 1 GET", "1");
}

#[test]
fn the_sources_users_neither_open_a_standby_nor_lock_its_operator_out() {
    let source = start_source(&[]);
    let standby = start_standby(1, &url_of([source.nodes[0].address()]), &[]);
    assert_eq!(say(&standby.nodes[0], "ACL SETUSER own on >west +@all"), "OK");
    assert_eq!(say(&standby.nodes[0], "ACL SETUSER default >west"), "OK");
    assert_eq!(say(&source.nodes[0], "ACL SETUSER default -flushall"), "OK");
    assert_eq!(say(&source.nodes[0], "ACL SETUSER late on >east"), "OK");
    wait_for_reply(&standby.nodes[0], "AUTH late east", "OK");
    assert_eq!(say(&standby.nodes[0], "AUTH own west"), "OK");
    assert!(say(&standby.nodes[0], "GET kept").starts_with("NOAUTH"));
}

fn start_source(flags: &[&str]) -> Cluster {
    let source = Cluster::start(1, flags);
    wait_for_reply(&source.nodes[0], LINK_USER, "OK");
    wait_for_reply(&source.nodes[0], "SET kept 1", "OK");
    source
}

fn check_held_up(standby: &Cluster, expected: &str) {
    wait_for_trouble(&standby.nodes[0], expected);
    wait_for_reply(&standby.nodes[0], "KEYS *", "kept");
}
