//! A standby keeps the writes that its source has lost by going back to a copy of its data directory.

use std::process::Command;
use std::time::Duration;

use crate::harness::builds::{Build, start_as, wait_all_ready, wait_for_latest_level};
use crate::harness::flags::{NO_STANDBY_LOG, PLAIN, SMALL_FILES};
use crate::harness::membership::status;
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::relay::Relay;
use crate::harness::standby::{
    ONE_COPY, catch_up, check_equal, purge_log, start_standby, url_of, wait_for_trouble, write_mib,
};
use crate::harness::transfer::succeed;
use crate::harness::{Cluster, LIMIT, LONG_WAIT, Node, eventually};

const LOST_WRITES: &str = "has lost writes that this standby has";

#[test]
#[ignore = "ci"]
fn ci_a_source_that_goes_back_to_a_copy_of_its_directory_stops_its_standby() {
    check_going_back(Build::Current);
}

#[test]
#[ignore = "long"]
fn a_source_that_goes_back_to_release_0_8_stops_its_standby() {
    check_going_back(Build::Release08);
}

#[test]
#[ignore = "ci"]
fn ci_a_source_that_goes_back_and_purges_its_log_is_copied_only_on_request() {
    let mut pair = Pair::with_later_writes(1, Build::Current);
    pair.go_back(Build::Current);
    purge_log(&pair.source);
    pair.check_kept();
    pair.standby.nodes[0].kill();
    pair.standby.nodes[0].start();
    pair.check_kept();
    succeed(&pair.standby, &["cluster", "follow", &url_of([pair.relay.address]), "--discard", "--yes"]);
    check_equal(&pair.source, &pair.standby);
}

#[test]
#[ignore = "ci"]
fn ci_a_source_that_goes_back_does_not_replace_the_later_users_of_its_standby() {
    let mut pair = Pair::with_later_writes(1, Build::Current);
    pair.relay.lead_to(&pair.source.nodes[0]);
    assert_eq!(say(&pair.source.nodes[0], "ACL SETUSER later on >sesame"), "OK");
    wait_for_reply(&pair.standby.nodes[0], "ACL USERS", "default later");
    pair.write_and_cut();
    pair.go_back(Build::Current);
    for name in ["one", "other"] {
        assert_eq!(say(&pair.source.nodes[0], &format!("ACL SETUSER {name}")), "OK");
    }
    pair.check_kept();
    let node = &pair.standby.nodes[0];
    let trouble = || status(node)["pair"]["trouble"].to_string();
    eventually(LONG_WAIT, trouble, || trouble().contains(LOST_WRITES));
    assert_eq!(say(node, "ACL USERS"), "default later");
}

#[test]
#[ignore = "long"]
fn a_whole_cluster_that_goes_back_and_purges_its_logs_stops_its_standby() {
    let mut pair = Pair::with_later_writes(3, Build::Current);
    pair.go_back(Build::Current);
    purge_log(&pair.source);
    pair.check_kept();
}

#[test]
#[ignore = "long"]
fn a_source_that_goes_back_to_release_0_8_and_purges_its_log_stops_its_standby_also_after_another_upgrade() {
    let mut pair = Pair::with_later_writes(1, Build::Release08);
    pair.go_back(Build::Release08);
    purge_log(&pair.source);
    pair.check_kept();

    pair.standby.nodes[0].kill();
    restart_as(&mut pair.source, Build::Current);
    wait_for_latest_level(&pair.source);
    pair.standby.nodes[0].start();
    pair.check_kept();
}

#[test]
#[ignore = "long"]
fn a_standby_that_waits_for_a_new_copy_keeps_its_keys_if_the_source_goes_back_meanwhile() {
    let mut pair = Pair::with_later_writes(1, Build::Current);
    let node = &pair.standby.nodes[0];
    assert_eq!(say(node, "CONFIG SET maxmemory 1kb"), "OK");
    write_mib(&pair.source.nodes[0], 1..5);
    purge_log(&pair.source);
    pair.relay.lead_to(&pair.source.nodes[0]);
    eventually(LIMIT, || node.log_tail(), || node.log().contains("needs a new copy"));
    wait_for_trouble(node, "exceeds maxmemory");
    pair.relay.cut();
    wait_for_trouble(node, "cannot reach");
    assert_eq!(say(node, "CONFIG SET maxmemory 0"), "OK");
    pair.go_back(Build::Current);
    pair.check_kept();
}

#[test]
#[ignore = "ci"]
fn ci_a_source_in_memory_that_goes_back_to_before_its_standby_stops_the_standby() {
    let source = Cluster::start(1, &["--storage", "memory"]);
    source.nodes[0].signal("STOP");
    source.nodes[0].wait_stopped();
    save_directory(&source.nodes[0]);
    source.nodes[0].signal("CONT");
    let mut pair = Pair::new(source);
    pair.write_and_cut();
    pair.go_back(Build::Current);
    pair.relay.lead_to(&pair.source.nodes[0]);
    wait_for_trouble(&pair.standby.nodes[0], "a group of the source was reset");
    assert_eq!(say(&pair.standby.nodes[0], "GET k0"), "later");
}

#[test]
#[ignore = "ci"]
fn ci_a_standby_that_is_far_behind_a_restarted_source_is_copied_by_itself() {
    let mut pair = Pair::with_later_writes(1, Build::Current);
    for _ in 0..2 {
        purge_log(&pair.source);
        restart_as(&mut pair.source, Build::Current);
    }
    pair.relay.lead_to(&pair.source.nodes[0]);
    assert_eq!(check_equal(&pair.source, &pair.standby), 2 * ONE_COPY);
}

#[test]
#[ignore = "long"]
fn a_standby_that_is_far_behind_an_upgraded_source_is_copied_by_itself() {
    let mut pair = Pair::new(start_source(1, Build::Release08));
    pair.write_and_cut();
    purge_log(&pair.source);
    restart_as(&mut pair.source, Build::Current);
    wait_for_latest_level(&pair.source);
    pair.relay.lead_to(&pair.source.nodes[0]);
    assert_eq!(check_equal(&pair.source, &pair.standby), 2 * ONE_COPY);
}

struct Pair {
    source: Cluster,
    relay: Relay,
    standby: Cluster,
}

impl Pair {
    fn new(source: Cluster) -> Self {
        let relay = Relay::start(&source.nodes[0], Duration::ZERO);
        let standby = start_standby(1, &url_of([relay.address]), &[]);
        Self { source, relay, standby }
    }

    /// The source's directories are saved while it runs `build`. The standby is cut off after some later writes.
    fn with_later_writes(node_count: usize, build: Build) -> Self {
        let mut pair = Self::new(start_source(node_count, build));
        for node in &mut pair.source.nodes {
            node.kill();
            save_directory(node);
        }
        start_all(&mut pair.source, Build::Current);
        wait_for_latest_level(&pair.source);
        pair.write_and_cut();
        pair
    }

    fn write_and_cut(&self) {
        write(&self.source.nodes[0], "later", 5);
        catch_up(&self.standby.nodes[0]);
        self.relay.cut();
        wait_for_trouble(&self.standby.nodes[0], "cannot reach");
    }

    /// Starts the source on the saved directories. It then repeats the indexes and terms of the writes that it has lost.
    fn go_back(&mut self, build: Build) {
        for node in &mut self.source.nodes {
            node.kill();
            std::fs::remove_dir_all(&node.directory).expect("it is removed");
            std::fs::rename(node.directory.with_extension("saved"), &node.directory).expect("it is renamed");
        }
        start_all(&mut self.source, build);
        write(&self.source.nodes[0], "other", 50);
    }

    fn check_kept(&self) {
        let node = &self.standby.nodes[0];
        self.relay.lead_to(&self.source.nodes[0]);
        wait_for_trouble(node, LOST_WRITES);
        assert_eq!(status(node)["pair"]["link"]["state"], "stopped");
        assert_eq!([say(node, "GET k0"), say(node, "DBSIZE")], ["later", "5"]);
    }
}

fn check_going_back(build: Build) {
    let mut pair = Pair::with_later_writes(1, build);
    pair.go_back(build);
    pair.check_kept();
}

fn start_source(node_count: usize, build: Build) -> Cluster {
    let mut source = Cluster::prepare(node_count, &[PLAIN, SMALL_FILES, NO_STANDBY_LOG].concat());
    start_all(&mut source, build);
    source
}

fn start_all(cluster: &mut Cluster, build: Build) {
    cluster.nodes.iter_mut().for_each(|node| start_as(node, build));
    wait_all_ready(cluster);
}

fn restart_as(cluster: &mut Cluster, build: Build) {
    cluster.nodes.iter_mut().for_each(Node::kill);
    start_all(cluster, build);
}

fn save_directory(node: &Node) {
    let saved = node.directory.with_extension("saved");
    assert!(Command::new("cp").arg("-a").arg(&node.directory).arg(saved).status().expect("cp runs").success());
}

fn write(node: &Node, value: &str, count: usize) {
    (0..count).for_each(|number| wait_for_reply(node, &format!("SET k{number} {value}"), "OK"));
}
