//! Neither side of a pair hides what an operator must know: a standby that is gone, old data, or other settings.

use std::process::Command;
use std::time::{Duration, SystemTime};

use crate::harness::builds::{Build, level_at, start_as, start_cluster};
use crate::harness::launch::restart;
use crate::harness::membership::{operate, status};
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::relay::Relay;
use crate::harness::standby::{catch_up, start_standby, url_of, wait_for_trouble};
use crate::harness::transfer::succeed;
use crate::harness::{Cluster, LIMIT, Node, eventually_with_backoff};

const LAG: &str = "kvorum_standby_lag_seconds";

#[test]
#[ignore = "long"]
fn every_node_of_a_source_says_that_its_standby_is_gone() {
    let source = Cluster::start(3, &[]);
    let mut standby = start_standby(1, &url_of([source.nodes[0].address()]), &["--groups", "2"]);
    let wait_until_all = |is_warned: bool| {
        for node in &source.nodes {
            let table = || operate(node, &["status"]).unwrap_or_else(|table| table);
            let agrees =
                || table().contains("standby LAGGING OR GONE") == is_warned && (gauge(node, LAG) > 30.0) == is_warned;
            eventually_with_backoff(LIMIT, || format!("{LAG} is {}\n{}", gauge(node, LAG), table()), agrees);
        }
    };
    wait_until_all(false);
    standby.nodes[0].kill();
    wait_until_all(true);
    standby.nodes[0].start();
    wait_until_all(false);
}

#[test]
#[ignore = "ci"]
fn ci_the_backup_of_a_standby_that_is_cut_off_is_as_old_as_its_data() {
    let mut source = Cluster::start(1, &[]);
    wait_for_reply(&source.nodes[0], "SET kept 1", "OK");
    let standby = start_standby(1, &url_of([source.nodes[0].address()]), &[]);
    assert!(!succeed(&source, &["backup", "source.rdb"]).contains("standby"));
    source.nodes[0].kill();
    let (node, cut_at) = (&standby.nodes[0], SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs_f64());
    eventually_with_backoff(LIMIT, || node.log_tail(), || gauge(node, LAG) > 2.0);

    let printed = succeed(&standby, &["backup", "standby.rdb"]);
    assert!(printed.contains("is a standby, and the data is "), "{printed}");
    let recorded = || gauge(node, "kvorum_last_backup_timestamp_seconds");
    eventually_with_backoff(LIMIT, || node.log_tail(), || recorded() > 0.0);
    assert!((cut_at - 60.0..=cut_at + 0.5).contains(&recorded()), "{} and {cut_at}", recorded());
}

#[test]
#[ignore = "ci"]
fn ci_the_settings_that_differ_are_listed_even_when_the_source_is_lost() {
    let mut source = Cluster::start(1, &["--maxmemory-policy", "allkeys-lru"]);
    let mut standby = start_standby(1, &url_of([source.nodes[0].address()]), &[]);
    let expected = r#"maxmemory-policy is "noeviction" here, and "allkeys-lru" at the source"#;
    let table = || operate(&standby.nodes[0], &["status"]).unwrap_or_else(|table| table);
    eventually_with_backoff(LIMIT, table, || table().contains(expected));
    assert_eq!(table().matches(" at the source").count(), 1, "{}", table());
    source.nodes[0].kill();
    restart(&mut standby.nodes[0]);
    let printed = succeed(&standby, &["cluster", "promote", "--force", "--yes"]);
    assert!(printed.contains(expected), "{printed}");
    assert!(!succeed(&standby, &["cluster", "status"]).contains(" at the source"));
}

#[test]
#[ignore = "ci"]
fn ci_a_source_that_goes_back_to_a_copy_of_its_directory_stops_its_standby() {
    check_going_back(Build::Current);
}

#[test]
#[ignore = "long"]
fn a_source_that_goes_back_to_release_0_5_stops_its_standby() {
    check_going_back(Build::Release05);
}

#[test]
#[ignore = "long"]
fn a_source_that_goes_back_to_release_0_6_stops_its_standby() {
    check_going_back(Build::Release06);
}

#[test]
#[ignore = "long"]
fn a_source_that_goes_back_to_release_0_7_stops_its_standby() {
    check_going_back(Build::Release07);
}

/// The source runs `build` before the copy of its directory is made, and after it is put back.
fn check_going_back(build: Build) {
    let mut source = start_cluster(&[build]);
    let relay = Relay::start(&source.nodes[0], Duration::ZERO);
    let standby = start_standby(1, &url_of([relay.address]), &[]);
    let (saved, node) = (source.directory().join("saved"), &mut source.nodes[0]);
    let write = |node: &Node, value: &str, count: usize| {
        (0..count).for_each(|number| wait_for_reply(node, &format!("SET k{number} {value}"), "OK"));
    };
    assert_eq!(node.stop(), Some(0));
    assert!(Command::new("cp").arg("-a").arg(&node.directory).arg(&saved).status().expect("cp runs").success());
    start_as(node, Build::Current);
    eventually_with_backoff(LIMIT, || node.log_tail(), || node.is_ready() && level_at(node) == Build::Current.level());
    write(node, "lost", 5);
    catch_up(&standby.nodes[0]);

    relay.cut();
    assert_eq!(node.stop(), Some(0));
    std::fs::remove_dir_all(&node.directory).expect("it is removed");
    std::fs::rename(&saved, &node.directory).expect("it is renamed");
    start_as(node, build);
    write(node, "other", 50);
    relay.lead_to(node);
    wait_for_trouble(&standby.nodes[0], "has lost writes that this standby has");
    assert_eq!(status(&standby.nodes[0])["pair"]["link"]["state"], "stopped");
    assert_eq!([say(&standby.nodes[0], "GET k0"), say(&standby.nodes[0], "DBSIZE")], ["lost", "5"]);
}

fn gauge(node: &Node, name: &str) -> f64 {
    let page = node.ask_http("/metrics");
    page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap_or(0.0)
}
