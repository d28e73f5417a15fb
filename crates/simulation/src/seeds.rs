//! Runs seeds and scripts. `replay.rs` checks that each gives the same run every time.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use kvorum_config::Config;
use kvorum_config::daemon::init_logging;
use kvorum_runtime::planted::{Bug, plant};
use parking_lot::Mutex;

use crate::clock_scripts::{DOUBTFUL_CLOCKS, STEPPED_CLOCKS};
use crate::founder_scripts::LOST_FOUNDER;
use crate::memory_scripts::MEMORY_RESETS;
use crate::outcome_scripts::{RETURNED_CALL, STALE_USERS};
use crate::scenario::{ByLength, DRAWN, Scenario};
use crate::script_list::SCRIPTS;
use crate::slow_disks::{SLOW_DISKS, UNLEASED_SLOW_DISKS};
use crate::total::{check, in_parallel, print, try_check};
use crate::world::run;

/// Ten seeds cover every kind of cluster in `Scenario::of_seed`.
const FIXED_SEEDS: ByLength = ByLength { short: 1, long: 10 };
/// The seed with which every script runs, unless `tests/simulate --scripts` names others.
const SCRIPT_SEED: u64 = 1;
const LAST_FOUNDING_SEED: ByLength = ByLength { short: 2, long: 20 };

/// A script by its name, or what the seed draws.
fn scenario_of(seed: u64, script: &str) -> Scenario {
    let named = SCRIPTS.into_iter().find(|scenario| scenario.name == script);
    assert!(named.is_some() || script.is_empty(), "no script is named {script}");
    named.unwrap_or(Scenario::of_seed(seed))
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|text| !text.is_empty())
}

fn number(name: &str) -> Option<u64> {
    variable(name).map(|text| text.parse().expect("a number"))
}

/// Parses `FIRST` or `FIRST-LAST`.
fn seeds_of(text: &str) -> RangeInclusive<u64> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let seeds: RangeInclusive<u64> = first.parse().expect("a first seed")..=last.parse().expect("a last seed");
    assert!(!seeds.is_empty(), "{text} names no seed");
    seeds
}

/// Runs each script with each seed, on all processors. Returns the failures, each with the command that replays it.
fn failures_of(scripts: &[Scenario], seeds: RangeInclusive<u64>) -> Vec<String> {
    let failures = Mutex::new(Vec::new());
    let runs = seeds.flat_map(|seed| scripts.iter().map(move |script| (seed, *script)));
    in_parallel(runs, |(seed, script)| {
        let began = Instant::now();
        match try_check(seed, script) {
            Ok(_) => println!("{:6.1} s  {}, seed {seed}", began.elapsed().as_secs_f64(), script.name),
            Err(error) => {
                // The failure is printed at once too, because a long search may be stopped before its end.
                println!("failed: {}, {error}", script.name);
                failures.lock().push(format!("{}, {error}", script.name));
            }
        }
    });
    failures.into_inner()
}

/// `tests/simulate --seed` names the seeds and the script instead. The timed search that follows takes consecutive
/// seeds, from `KVORUM_SIMULATION_FIRST_SEED` or else from a random seed.
#[test]
fn no_seed_breaks_an_invariant() {
    let asked = variable("KVORUM_SIMULATION_SEED").unwrap_or_else(|| format!("1-{}", FIXED_SEEDS.get()));
    if !asked.contains('-') {
        let Config { log_level, log_format, .. } = Config::default();
        init_logging(log_level, log_format);
    }
    let script = variable("KVORUM_SIMULATION_SCRIPT").unwrap_or_default();
    for seed in seeds_of(&asked) {
        check(seed, scenario_of(seed, &script));
    }
    let until = Instant::now() + Duration::from_secs(number("KVORUM_SIMULATION_SECONDS").unwrap_or(0));
    let first = number("KVORUM_SIMULATION_FIRST_SEED").unwrap_or_else(|| kvorum_runtime::random::draw_u64() >> 16);
    for seed in (first..=u64::MAX).take_while(|_| Instant::now() < until) {
        println!("fresh seed {seed}");
        check(seed, Scenario::of_seed(seed));
    }
    print();
}

/// This is `tests/simulate --scripts`, which may name other seeds.
#[test]
#[ignore = "long"]
fn every_script_keeps_the_invariants() {
    let seeds = variable("KVORUM_SIMULATION_SCRIPT_SEEDS").map_or(SCRIPT_SEED..=SCRIPT_SEED, |text| seeds_of(&text));
    let failures = failures_of(&SCRIPTS, seeds);
    print();
    assert!(failures.is_empty(), "{} runs have failed:\n\n{}", failures.len(), failures.join("\n\n"));
}

#[test]
fn a_failing_script_stops_no_other_and_is_named_with_its_replay_command() {
    let failing = |name| Scenario { name, found: |_| Err("on purpose".to_owned()), ..Scenario::drawn() };
    let failures = failures_of(&[failing("first"), failing("second")], seeds_of("7-8"));
    assert_eq!(failures.len(), 4, "{failures:?}");
    for words in ["7 first", "7 second", "8 first", "8 second"] {
        let command = format!("tests/simulate --seed {words}");
        assert!(failures.iter().any(|failure| failure.ends_with(&command)), "{failures:?}");
    }
}

#[test]
fn every_script_has_a_name_of_its_own() {
    let names: BTreeSet<&str> = SCRIPTS.iter().map(|scenario| scenario.name).collect();
    assert!(names.len() == SCRIPTS.len() && !names.contains(DRAWN), "{names:?}");
}

#[test]
fn a_write_behind_many_reads_is_applied_once_when_its_origin_becomes_the_leader() {
    check(SCRIPT_SEED, RETURNED_CALL);
}

#[test]
#[ignore = "ci"]
fn ci_a_leader_runs_no_call_that_was_checked_against_older_users() {
    check(SCRIPT_SEED, STALE_USERS);
}

#[test]
#[ignore = "long"]
fn keys_live_as_long_as_was_asked_whatever_the_wall_clocks_do() {
    check(SCRIPT_SEED, STEPPED_CLOCKS);
    check(SCRIPT_SEED, DOUBTFUL_CLOCKS);
}

/// Each seed loses the node at another moment and in another way, so one seed covers little.
#[test]
#[ignore = "long"]
fn a_node_is_lost_as_it_founds_the_cluster() {
    for seed in SCRIPT_SEED + 1..=LAST_FOUNDING_SEED.get() {
        check(seed, LOST_FOUNDER);
    }
    print();
}

#[test]
#[ignore = "long"]
fn reads_go_on_beside_slow_disks_and_leases_stay_safe() {
    check(2, SLOW_DISKS);
    check(2, UNLEASED_SLOW_DISKS);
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
