//! Directories of release 0.6 open whole, and their standbys go on following. `tests/fixtures/release-0.6/make.py` says
//! what they hold.

use std::time::Duration;

use serde_json::json;

use super::stored_data::{check_rules_and_indexes, open};
use crate::harness::fixtures::{check_answers, listen_at, unpack_clusters};
use crate::harness::flags::{NO_STANDBY_LOG, PLAIN, SMALL_FILES};
use crate::harness::membership::{operate, status};
use crate::harness::queries::{say, wait_for_reply};
use crate::harness::relay::Relay;
use crate::harness::standby::{ONE_COPY, catch_up, check_equal, purge_log, wait_for_trouble};
use crate::harness::{LIMIT, eventually_with_backoff};

/// Where the standby of `pair.tar.xz` looks for its source.
const PAIR_SOURCE_PORT: u16 = 9910;
/// Where the standby of `parts.tar.xz` looks for its source.
const PARTS_SOURCE_PORT: u16 = 9911;
/// More entries than the source of `parts.tar.xz` has logged since its directory was copied.
const REWRITTEN_ENTRY_COUNT: usize = 100;

#[test]
#[ignore = "ci"]
fn ci_a_standby_of_release_0_6_resumes_without_a_copy_and_can_be_promoted() {
    let relay = Relay::cut_at(listen_at(PAIR_SOURCE_PORT), Duration::ZERO);
    let ([mut source, mut standby], listings) = unpack_clusters("release-0.6/pair.tar.xz", &[]);

    // The standby is upgraded first. It has not heard from its source yet, so it reports the stored settings.
    open(&mut standby);
    check_answers(&standby, &listings["standby.resp"]);
    assert_eq!(say(&standby.nodes[0], "EXISTS {b}missed:last"), "0");
    assert!(say(&standby.nodes[0], "SET key value").starts_with("READONLY"));
    let pair = &status(&standby.nodes[0])["pair"];
    let settings = pair["differing_settings"].as_array().expect("a list");
    let at_source: Vec<_> = settings.iter().map(|setting| [&setting["name"], &setting["at_source"]]).collect();
    assert_eq!(json!(at_source), json!([["maxmemory-policy", "volatile-lru"], ["redis-version", "7.2.4"]]));

    open(&mut source);
    check_answers(&source, &listings["answers.resp"]);
    let pair = || status(&source.nodes[0])["pair"].clone();
    eventually_with_backoff(LIMIT, || pair().to_string(), || pair()["emptied_slots"] == "0-1023");

    // The standby reads the rest of the log that release 0.6 wrote, and then entries of today's level.
    relay.lead_to(&source.nodes[0]);
    catch_up(&standby.nodes[0]);
    check_answers(&standby, &listings["answers.resp"]);
    check_rules_and_indexes(&source);
    assert_eq!(check_equal(&source, &standby), ONE_COPY);

    operate(&standby.nodes[0], &["promote", "--yes"]).expect("the standby is promoted");
    wait_for_reply(&standby.nodes[0], "INCR {b}missed:last", "2");
    assert_eq!(check_equal(&standby, &source), 0);
}

#[test]
#[ignore = "long"]
fn a_standby_of_release_0_6_that_is_far_behind_is_copied_although_its_anchors_cannot_be_proved() {
    let relay = Relay::cut_at(listen_at(PAIR_SOURCE_PORT), Duration::ZERO);
    let ([mut source, mut standby], _) =
        unpack_clusters("release-0.6/pair.tar.xz", &[SMALL_FILES, NO_STANDBY_LOG].concat());
    open(&mut standby);
    open(&mut source);
    purge_log(&source);
    relay.lead_to(&source.nodes[0]);
    assert!(check_equal(&source, &standby) > ONE_COPY);
}

#[test]
#[ignore = "long"]
fn a_standby_that_release_0_6_left_inside_an_entry_applies_each_other_op_once() {
    let relay = Relay::cut_at(listen_at(PARTS_SOURCE_PORT), Duration::ZERO);
    let ([mut source, mut standby, _], listings) = unpack_clusters("release-0.6/parts.tar.xz", PLAIN);
    for (cluster, answers) in [(&mut standby, "standby.resp"), (&mut source, "answers.resp")] {
        open(cluster);
        // The second start replays the old entries on a node whose feature level has risen.
        cluster.nodes[0].kill();
        open(cluster);
        check_answers(cluster, &listings[answers]);
    }

    relay.lead_to(&source.nodes[0]);
    assert_eq!(check_equal(&source, &standby), ONE_COPY);
    check_answers(&standby, &listings["answers.resp"]);
}

#[test]
#[ignore = "long"]
fn the_anchor_that_release_0_6_logged_stops_a_standby_whose_source_has_gone_back() {
    let relay = Relay::cut_at(listen_at(PARTS_SOURCE_PORT), Duration::ZERO);
    let ([_source, mut standby, mut earlier_source], listings) = unpack_clusters("release-0.6/parts.tar.xz", PLAIN);
    open(&mut standby);
    open(&mut earlier_source);
    // The source repeats the indexes and the term of the entries that it has lost.
    for number in 0..REWRITTEN_ENTRY_COUNT {
        wait_for_reply(&earlier_source.nodes[0], &format!("SET other {number}"), "OK");
    }

    relay.lead_to(&earlier_source.nodes[0]);
    wait_for_trouble(&standby.nodes[0], "has lost writes that this standby has");
    check_answers(&standby, &listings["standby.resp"]);
}
