//! Keys that need a login at their source are not served without one by a standby, or by a cluster that follows a Redis.

use crate::harness::copies::{await_info, say as say_at};
use crate::harness::launch::{check_refused, restart};
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::standby::start_standby;
use crate::harness::transfer::{fail, start_oracle};
use crate::harness::{Cluster, LONG_WAIT, Node, eventually};

const LINK_USER: &str = "ACL SETUSER link on >sesame +standby ~*";
const REFUSAL: &str = "the source needs a login, but this cluster would serve its keys without one";

#[test]
#[ignore = "ci"]
fn ci_a_standby_of_a_source_that_needs_a_login_starts_only_with_a_password() {
    for closing in ["CONFIG SET requirepass east", "ACL SETUSER default >east", "ACL SETUSER default off"] {
        let source = start_source();
        assert_eq!(say(&source.nodes[0], closing), "OK");
        let mut standby = Cluster::prepare(1, &["--standby-of", &link_url(&source)]);
        let node = &mut standby.nodes[0];
        check_refused(node, REFUSAL);
        node.set_environment("KVORUM_REQUIREPASS", "west");
        node.start();
        wait_for_replies(node, "AUTH link sesame", "OK");
        assert!(say(node, "GET kept").starts_with("NOAUTH"), "{closing}");
        assert_eq!(node.stop(), Some(0));
        node.set_environment("KVORUM_REQUIREPASS", "");
        check_refused(node, "had a password");
    }
}

#[test]
#[ignore = "ci"]
fn ci_a_standby_without_a_password_takes_the_one_that_its_source_gets_later() {
    let mut source = start_source();
    let open = start_standby(1, &link_url(&source), &[]);
    let guarded = start_standby(1, &link_url(&source), &[]);
    assert_eq!(say(&guarded.nodes[0], "CONFIG SET requirepass west"), "OK");

    assert_eq!(say(&source.nodes[0], "CONFIG SET requirepass first"), "OK");
    wait_for_replies(&open.nodes[0], "AUTH first;GET kept", "OK;1");
    assert!(say(&open.nodes[0], "GET kept").starts_with("NOAUTH"));

    source.nodes[0].set_environment("KVORUM_REQUIREPASS", "second");
    restart(&mut source.nodes[0]);
    wait_for_replies(&source.nodes[0], "AUTH second;SET kept 2", "OK;OK");
    wait_for_replies(&open.nodes[0], "AUTH second;GET kept", "OK;2");
    assert!(say(&open.nodes[0], "AUTH first").starts_with("WRONGPASS"));
    wait_for_replies(&guarded.nodes[0], "AUTH west;GET kept", "OK;2");
    assert!(say(&guarded.nodes[0], "AUTH second").starts_with("WRONGPASS"));
}

#[test]
#[ignore = "ci"]
fn ci_an_open_cluster_is_not_told_to_follow_a_source_that_needs_a_login() {
    let source = start_source();
    let promoted = start_standby(1, &link_url(&source), &[]);
    assert_eq!(say(&promoted.nodes[0], "STANDBY PROMOTE FORCE LEAVE-SOURCE"), "OK");
    wait_for_reply(&promoted.nodes[0], "SET kept 2", "OK");
    assert_eq!(say(&promoted.nodes[0], "CONFIG SET requirepass west"), "OK");
    fail(&source, &["cluster", "follow", &link_url(&promoted), "--discard", "--yes"], REFUSAL);
    assert_eq!(say(&source.nodes[0], "GET kept"), "1");
}

#[test]
#[ignore = "ci"]
fn ci_a_redis_that_needs_a_login_is_followed_only_by_a_cluster_with_a_password() {
    let Some(source) = start_oracle("valkey-server", &["--requirepass", "sesame"]) else { return };
    assert_eq!(say_at(&mut source.connect(), "AUTH sesame;SET kept 1"), "OK;OK");
    let cluster = Cluster::start(1, &[]);
    let node = &cluster.nodes[0];
    fail(&cluster, &["migrate", &format!("redis://:sesame@127.0.0.1:{}", source.port())], REFUSAL);
    assert_eq!(say(node, &format!("REPLICAOF 127.0.0.1 {} AUTH default sesame", source.port())), "OK");
    await_info(node, REFUSAL);
    assert!(say(node, "GET kept").starts_with("LOADING"));
    assert_eq!(say(node, "CONFIG SET requirepass own"), "OK");
    wait_for_replies(node, "AUTH own;GET kept", "OK;1");
}

fn start_source() -> Cluster {
    let source = Cluster::start(1, &[]);
    wait_for_reply(&source.nodes[0], LINK_USER, "OK");
    wait_for_reply(&source.nodes[0], "SET kept 1", "OK");
    source
}

fn link_url(source: &Cluster) -> String {
    format!("redis://link:sesame@{}", source.nodes[0].address())
}

fn wait_for_replies(node: &Node, lines: &str, expected: &str) {
    let replies = || say_at(&mut node.connect(), lines);
    eventually(LONG_WAIT, || format!("{lines}: {}\n{}", replies(), node.log_tail()), || replies() == expected);
}
