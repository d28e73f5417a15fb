//! Directories of release 0.7 open whole, and what was under way in them is settled.
//! `tests/fixtures/release-0.7/make.py` says what they hold.

use super::stored_data::{check_recorded_fixture_with, check_rules_and_indexes, open};
use crate::harness::fixtures::{check_answers, unpack_archive};
use crate::harness::flags::PLAIN;
use crate::harness::membership::status;
use crate::harness::requests::read;
use crate::harness::{LIMIT, eventually_with_backoff};

#[test]
#[ignore = "long"]
fn the_directories_of_a_cluster_of_release_0_7_open_with_every_value_index_and_setting() {
    check_recorded_fixture_with("release-0.7/cluster.tar.xz", 3, PLAIN, check_rules_and_indexes);
}

#[test]
#[ignore = "ci"]
fn ci_the_directory_of_a_single_node_of_release_0_7_opens_with_every_value_index_and_setting() {
    check_recorded_fixture_with("release-0.7/single.tar.xz", 1, PLAIN, check_rules_and_indexes);
}

#[test]
#[ignore = "long"]
fn a_move_that_release_0_7_had_begun_ends_with_every_key() {
    let (mut cluster, listings) = unpack_archive("release-0.7/move.tar.xz", 3, PLAIN);
    open(&mut cluster);
    let moves = || status(&cluster.nodes[0])["moves"].clone();
    eventually_with_backoff(LIMIT, || moves().to_string(), || moves().as_array().is_some_and(Vec::is_empty));
    check_answers(&cluster, &listings["answers.resp"]);
}

#[test]
#[ignore = "long"]
fn of_the_unequal_tails_of_release_0_7_the_overruled_one_is_dropped() {
    let (mut cluster, listings) = unpack_archive("release-0.7/tails.tar.xz", 3, PLAIN);
    open(&mut cluster);
    check_answers(&cluster, &listings["answers.resp"]);
    let mut client = cluster.client();
    read(&cluster, &mut client, &["SELECT", "1"]);
    assert_eq!(read(&cluster, &mut client, &["MGET", "committed", "overruled"]).text(), "yes (nil)");
}
