//! Runs seeds and scripts. `replay.rs` checks that each gives the same run every time.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kvorum_config::Config;
use kvorum_config::daemon::init_logging;
use kvorum_runtime::planted::{Bug, plant};

use crate::bank_scripts::{JOINT_BANK, MOVING_BANK, PLAIN_JOINT_BANK, PLAIN_MOVING_BANK, RETURNING_WATCH};
use crate::cold_scripts::{COLD_BANK, COLD_FAULTS, COLD_MEMORY, COLD_MIXED, COLD_READS};
use crate::collection_scripts::{JOINT_COLLECTIONS, MOVING_COLLECTIONS};
use crate::founder_scripts::LOST_FOUNDER;
use crate::growth::GROWTH;
use crate::memory_scripts::{DROPPED_KEYS, MEMORY_RESETS, MEMORY_RESTARTS};
use crate::mixed_scripts::{
    DEPOSED_READS, MIXED, MOVING_MIXED, PLAIN_MIXED, RACING_WATCHES, STOPPED_SCRIPTS, UNCOMMITTED_READS,
    UNLEASED_DEPOSED_READS,
};
use crate::outcome_scripts::{
    BURIED_CALL, EXACT_OUTCOMES, LATE_CALL, LONG_WAIT, MEMORY_OUTCOMES, MOVING_OUTCOMES, OVERTAKEN_CALL, RETURNED_CALL,
    STALE_USERS,
};
use crate::plain_scripts::{BROKEN_LINKS, BROKEN_WATCH, PLAIN_HAND_OVERS};
use crate::scenario::{ByLength, DRAWN, Scenario};
use crate::script_list::SCRIPTS;
use crate::search_scripts::SEARCHES;
use crate::shortage_scripts::MEMORY_SHORTAGE;
use crate::silent_leader::SILENT_LEADER;
use crate::slow_disks::{SLOW_DISKS, UNLEASED_SLOW_DISKS};
use crate::spread_scripts::{HOME_BANK, REFUSED_PARTS, SPLIT_TRANSACTIONS};
use crate::standby_copy_scripts::{STANDBY_FIRST_COPIES, STANDBY_LATER_COPIES};
use crate::standby_scripts::{
    STANDBY_BATCHES, STANDBY_CANCELS, STANDBY_FAULTS, STANDBY_GROUPS, STANDBY_PROMOTIONS, STANDBY_SHORT_LOG,
    STANDBY_TAKE_OVER,
};
use crate::total::{check, print};
use crate::world::run;

/// Ten seeds cover every kind of `Scenario::of_seed`.
const FIXED_SEEDS: ByLength = ByLength { short: 1, long: 10 };

const FOUNDINGS: ByLength = ByLength { short: 1, long: 20 };

/// The scripts of transactions, and how many seeds each of them gets.
const BANKS: [Scenario; 3] = [JOINT_BANK, MOVING_BANK, RETURNING_WATCH];
const BANK_SEEDS: ByLength = ByLength { short: 1, long: 4 };

/// The scripts of forwarding that every `cargo test` runs, each with as many seeds as those of transactions.
const FORWARDING: [Scenario; 6] =
    [PLAIN_JOINT_BANK, PLAIN_MOVING_BANK, BROKEN_LINKS, BROKEN_WATCH, PLAIN_HAND_OVERS, SILENT_LEADER];

/// A script by its name, or what the seed draws.
fn scenario_of(seed: u64, script: &str) -> Scenario {
    let named = SCRIPTS.into_iter().find(|scenario| scenario.name == script);
    assert!(named.is_some() || script.is_empty(), "no script is named {script}");
    named.unwrap_or(Scenario::of_seed(seed))
}

fn run_seed(seed: u64, script: &str) {
    check(seed, scenario_of(seed, script));
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// `tests/simulate --seed` names the seeds and the script instead.
#[test]
fn no_seed_breaks_an_invariant() {
    let asked = std::env::var("KVORUM_SIMULATION_SEED").unwrap_or_else(|_| format!("1-{}", FIXED_SEEDS.get()));
    let (first, last) = asked.split_once('-').unwrap_or_else(|| {
        let Config { log_level, log_format, .. } = Config::default();
        init_logging(log_level, log_format);
        (&asked, &asked)
    });
    let script = std::env::var("KVORUM_SIMULATION_SCRIPT").unwrap_or_default();
    (first.parse().unwrap()..=last.parse().unwrap()).for_each(|seed| run_seed(seed, &script));
    let until = Instant::now() + Duration::from_secs(number("KVORUM_SIMULATION_SECONDS").unwrap_or(0));
    while Instant::now() < until {
        run_seed(kvorum_runtime::random::draw_u64() >> 16, "");
    }
    print();
}

/// Each founds a cluster, and loses a node at another moment.
#[test]
#[ignore = "long"]
fn a_node_is_lost_as_it_founds_the_cluster() {
    (1..=FOUNDINGS.get()).for_each(|seed| run_seed(seed, LOST_FOUNDER.name));
    print();
}

/// `KVORUM_SIMULATION_GROWTH` sets the first of ten seeds, instead of the one that is run each time.
#[test]
#[ignore = "long"]
fn nodes_come_and_go_while_others_fail() {
    let seeds = number("KVORUM_SIMULATION_GROWTH").map_or(1..2, |first| first..first + 10);
    seeds.for_each(|seed| run_seed(seed, GROWTH.name));
    print();
}

#[test]
#[ignore = "long"]
fn no_element_of_a_collection_is_lost_or_delivered_twice() {
    [JOINT_COLLECTIONS, MOVING_COLLECTIONS].into_iter().for_each(|script| run_seed(1, script.name));
    print();
}

#[test]
#[ignore = "long"]
fn transactions_and_scripts_are_atomic_isolated_and_durable() {
    (1..=BANK_SEEDS.get()).for_each(|seed| BANKS.iter().for_each(|script| run_seed(seed, script.name)));
    print();
}

#[test]
#[ignore = "long"]
fn forwarded_requests_are_linearizable_and_done_at_most_once() {
    (1..=BANK_SEEDS.get()).for_each(|seed| FORWARDING.iter().for_each(|script| run_seed(seed, script.name)));
    print();
}

#[test]
#[ignore = "long"]
fn mixed_pipelines_are_linearizable_and_keep_their_order() {
    for script in [MIXED, PLAIN_MIXED, MOVING_MIXED] {
        (1..=BANK_SEEDS.get()).for_each(|seed| run_seed(seed, script.name));
    }
    print();
}

#[test]
#[ignore = "long"]
fn scripts_and_transactions_that_only_read_see_nothing_stale_or_uncommitted() {
    [DEPOSED_READS, UNLEASED_DEPOSED_READS, UNCOMMITTED_READS].iter().for_each(|script| run_seed(1, script.name));
    print();
}

#[test]
#[ignore = "long"]
fn a_watch_misses_no_write_in_flight_and_a_stopped_script_leaves_none() {
    [RACING_WATCHES, STOPPED_SCRIPTS].iter().for_each(|script| run_seed(1, script.name));
    print();
}

#[test]
#[ignore = "long"]
fn a_replica_without_memory_waits_and_lets_the_others_lead() {
    run_seed(1, MEMORY_SHORTAGE.name);
    print();
}

#[test]
#[ignore = "long"]
fn clients_of_a_living_node_get_exact_outcomes() {
    for script in [EXACT_OUTCOMES, MOVING_OUTCOMES, MEMORY_OUTCOMES] {
        (1..=BANK_SEEDS.get()).for_each(|seed| run_seed(seed, script.name));
    }
    print();
}

#[test]
#[ignore = "long"]
fn a_call_counts_as_not_done_only_with_proof_and_never_runs_afterwards() {
    [BURIED_CALL, LATE_CALL, OVERTAKEN_CALL, LONG_WAIT].iter().for_each(|script| run_seed(1, script.name));
    print();
}

#[test]
fn a_write_behind_many_reads_is_applied_once_when_its_origin_becomes_the_leader() {
    run_seed(1, RETURNED_CALL.name);
}

#[test]
#[ignore = "long"]
fn a_replica_without_its_keys_elects_another_and_is_refilled_by_it() {
    run_seed(1, DROPPED_KEYS.name);
    print();
}

#[test]
#[ignore = "long"]
fn cold_strings_change_no_reply_and_no_replica() {
    for script in [COLD_READS, COLD_FAULTS, COLD_BANK, COLD_MIXED, COLD_MEMORY] {
        (1..=BANK_SEEDS.get()).for_each(|seed| run_seed(seed, script.name));
    }
    print();
}

#[test]
#[ignore = "long"]
fn searches_agree_with_the_keys() {
    (1..=BANK_SEEDS.get()).for_each(|seed| run_seed(seed, SEARCHES.name));
    print();
}

#[test]
#[ignore = "ci"]
fn ci_a_leader_runs_no_call_that_was_checked_against_older_users() {
    run_seed(1, STALE_USERS.name);
}

#[test]
#[ignore = "long"]
fn reads_go_on_beside_slow_disks_and_leases_stay_safe() {
    for script in [SLOW_DISKS, UNLEASED_SLOW_DISKS] {
        run_seed(2, script.name);
    }
    print();
}

#[test]
#[ignore = "long"]
fn storage_in_memory_loses_nothing_with_a_minority_and_keeps_nothing_stale() {
    (1..=BANK_SEEDS.get())
        .for_each(|seed| [MEMORY_RESTARTS, MEMORY_RESETS].iter().for_each(|script| run_seed(seed, script.name)));
    print();
}

#[test]
#[ignore = "long"]
fn a_replica_in_memory_that_came_back_under_its_old_id_would_be_noticed() {
    plant(Some(Bug::RestartKeepsReplicaIds));
    let outcome = run(1, MEMORY_RESETS);
    plant(None);
    let error = outcome.expect_err("the bug is found");
    // That the script runs out of patience would prove nothing.
    assert!(!error.contains("are not reset"), "{error}");
}

#[test]
#[ignore = "long"]
fn a_standby_ends_with_the_data_of_its_source() {
    for script in [STANDBY_BATCHES, STANDBY_TAKE_OVER, STANDBY_SHORT_LOG, STANDBY_FAULTS, STANDBY_GROUPS] {
        (1..=BANK_SEEDS.get()).for_each(|seed| run_seed(seed, script.name));
    }
    print();
}

#[test]
#[ignore = "long"]
fn a_standby_is_promoted_without_a_lost_write_or_two_primaries() {
    for script in [STANDBY_CANCELS, STANDBY_PROMOTIONS] {
        (1..=BANK_SEEDS.get()).for_each(|seed| run_seed(seed, script.name));
    }
    print();
}

#[test]
#[ignore = "long"]
fn with_spread_home_keys_stay_atomic_and_split_transactions_report_what_happened() {
    for script in [REFUSED_PARTS, SPLIT_TRANSACTIONS, HOME_BANK] {
        (1..=BANK_SEEDS.get()).for_each(|seed| run_seed(seed, script.name));
    }
    print();
}

#[test]
fn every_script_has_a_name_of_its_own() {
    let names: BTreeSet<&str> = SCRIPTS.iter().map(|scenario| scenario.name).collect();
    assert!(names.len() == SCRIPTS.len() && !names.contains(DRAWN), "{names:?}");
}

/// Each run goes through all the steps of a copy, so one seed is enough.
#[test]
#[ignore = "long"]
fn a_standby_that_loses_its_source_during_a_copy_has_whole_slots_or_names_them() {
    for script in [STANDBY_FIRST_COPIES, STANDBY_LATER_COPIES] {
        run_seed(1, script.name);
    }
    print();
}
