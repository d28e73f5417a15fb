//! `kvorum backup --until` at random times among moves, flushes, deletes and snapshots, against a model.
//!
//! The model goes by the groups' own clocks, which it reads from the ids of stream entries. So the machine's speed
//! decides only which times are tried.

use std::collections::BTreeMap;
use std::ops::Range;

use kvorum_protocol::slot::KeySlot;

use crate::harness::flags::{PLAIN, SMALL_FILES};
use crate::harness::length::is_long;
use crate::harness::membership::status;
use crate::harness::moves::place;
use crate::harness::requests::{connect, say};
use crate::harness::shim::Shim;
use crate::harness::transfer::{directories_of, keys_in, recover, seeded};
use crate::harness::{Cluster, Connection, LONG_WAIT, Node, eventually};

const TAGS: [&str; 4] = ["{a}", "{b}", "{c}", "{d}"];
const FLAGS: &[&str] = &["--history", "1h", "--groups", "2", "--replicas", "1"];

type Keys = BTreeMap<String, String>;

/// A tag's keys after a step, and its group's times before and after that step.
struct Step {
    tag: &'static str,
    keys: Keys,
    times: Range<i64>,
}

/// Logs an entry in the tag's group, and returns its stamp.
fn stamp(client: &mut Connection, tag: &str) -> i64 {
    let replies = say(client, &format!("MULTI ; XADD {tag}clock * f v ; DEL {tag}clock ; EXEC"));
    let id = replies.strip_prefix("OK ; QUEUED ; QUEUED ; ").and_then(|reply| reply.split_once('-'));
    id.and_then(|(ms, _)| ms.parse().ok()).expect(&replies)
}

/// Moves the tag's slot to the other group. Returns the longest wait for a write, during which the slot was frozen.
fn move_slot(cluster: &Cluster, client: &mut Connection, tag: &str) -> Range<i64> {
    let owner = || place(cluster, 0, tag).expect("the node answers").1;
    let slot = KeySlot::of_key(tag.as_bytes()).slot();
    let target = if owner() == "1" { "2" } else { "1" };
    let mut stamps = vec![stamp(client, tag)];
    let order = format!("CLUSTER KVORUM MOVE {slot} {target}");
    eventually(LONG_WAIT, || order.clone(), || say(client, &order) == "OK");
    while owner() != target {
        stamps.push(stamp(client, tag));
        assert!(stamps[stamps.len() - 1] - stamps[0] < LONG_WAIT.as_millis() as i64, "{order}");
    }
    stamps.push(stamp(client, tag));
    let is_settled = || status(&cluster.nodes[0])["moves"].as_array().is_some_and(Vec::is_empty);
    eventually(LONG_WAIT, || order.clone(), is_settled);
    stamps.windows(2).map(|pair| pair[0]..pair[1]).max_by_key(|gap| gap.end - gap.start).expect("there are two")
}

fn keys_with(tag: &str, keys: &Keys) -> Keys {
    keys.clone().into_iter().filter(|(key, _)| key.starts_with(tag)).collect()
}

fn keys_at(cluster: &Cluster, time_ms: i64) -> (Keys, String) {
    let time = chrono::DateTime::from_timestamp_millis(time_ms).expect("a date").to_rfc3339();
    let (file, report) = recover(&directories_of(cluster), &["--until", &time]).expect("the history reaches back");
    let keys = keys_in(&file).into_iter().map(|(key, value)| (key, value.trim_end_matches('.').to_owned()));
    (keys.collect(), format!("{time}: {report}"))
}

#[test]
#[ignore = "long"]
fn a_backup_of_any_time_has_the_keys_of_that_time() {
    let mut cluster = Cluster::start(1, &[SMALL_FILES, PLAIN, FLAGS].concat());
    let client = &mut connect(&cluster.nodes[0]);
    let mut below = seeded();
    let mut keys = Keys::new();
    let mut spans = Vec::new();
    let mut steps = Vec::from(TAGS.map(|tag| Step { tag, keys: Keys::new(), times: 0..1 }));
    for number in 0..if is_long() { 1500 } else { 150 } {
        let tag = TAGS[below(TAGS.len())];
        let key = format!("{tag}{}", below(4));
        let is_flush = number % 50 == 49;
        let changed = TAGS.into_iter().filter(|other| is_flush || *other == tag);
        let starts: Vec<_> = changed.map(|tag| (tag, stamp(client, tag))).collect();
        if is_flush {
            assert_eq!(say(client, ["FLUSHALL", "FLUSHDB"][below(2)]), "OK");
            keys.clear();
        } else if below(4) == 0 {
            assert_eq!(say(client, &format!("DEL {key}")), u8::from(keys.remove(&key).is_some()).to_string());
        } else {
            // The padding fills the log, which causes snapshots.
            assert_eq!(say(client, &format!("SET {key} {number}{}", ".".repeat(below(200_000)))), "OK");
            keys.insert(key, number.to_string());
        }
        for (tag, start) in starts {
            steps.push(Step { tag, keys: keys_with(tag, &keys), times: start..stamp(client, tag) });
        }
        if number % 10 == 9 {
            spans.extend([steps[steps.len() - 1].times.clone(), move_slot(&cluster, client, tag)]);
        }
    }
    eventually(LONG_WAIT, || "a snapshot".into(), || cluster.nodes[0].log().contains("wrote a snapshot"));
    for (number, span) in spans.iter().enumerate() {
        if number == spans.len() / 2 {
            cluster.nodes[0].kill();
        }
        let time = span.start + below(span.end.abs_diff(span.start) as usize + 1) as i64;
        let (found, report) = keys_at(&cluster, time);
        assert!(!report.contains("no data"), "{report}");
        for tag in TAGS {
            let own: Vec<&Step> = steps.iter().filter(|step| step.tag == tag).collect();
            let first = own.iter().rposition(|step| step.times.end < time).unwrap();
            // The millisecond before a flush includes the writes of the next one.
            let last = own.iter().rposition(|step| step.times.start <= time + 1).unwrap();
            let possible: Vec<&Keys> = own[first..=last].iter().map(|step| &step.keys).collect();
            assert!(possible.contains(&&keys_with(tag, &found)), "{found:?} has none of {possible:?} at {report}");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_slot_that_has_moved_to_a_group_whose_clock_is_ahead_is_in_the_backups_in_between() {
    let mut cluster = Cluster::prepare(2, &[PLAIN, FLAGS].concat());
    let Some(shim) = Shim::build(cluster.directory(), "control") else { return };
    shim.load_into(&mut cluster.nodes[1]);
    shim.shift_wall_clock(1);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_ready();
    let client = &mut connect(&cluster.nodes[0]);
    let stamps = TAGS.map(|tag| (stamp(client, tag), tag));
    let (_, tag) = *stamps.iter().min().unwrap();
    let (ahead, _) = *stamps.iter().max().unwrap();
    assert_eq!(say(client, &format!("SET {tag} kept")), "OK");
    eventually(LONG_WAIT, || "both groups exist by either clock".into(), || stamp(client, tag) > ahead);
    let gap = move_slot(&cluster, client, tag);
    for quarter in 0..=4 {
        let (keys, report) = keys_at(&cluster, gap.start + (gap.end - gap.start) * quarter / 4);
        assert_eq!(keys, [(tag.into(), "kept".into())].into(), "{report}");
    }
}
