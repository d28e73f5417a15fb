//! Many seeds, and the same seed again.

use std::collections::BTreeSet;
#[cfg(tokio_unstable)]
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use crate::config::Config;
use crate::daemon::init_logging;
use crate::planted::{Bug, plant};
use crate::simulation::bank_scripts::{JOINT_BANK, MOVING_BANK, PLAIN_JOINT_BANK, PLAIN_MOVING_BANK, RETURNING_WATCH};
use crate::simulation::collection_scripts::{JOINT_COLLECTIONS, MOVING_COLLECTIONS};
#[cfg(tokio_unstable)]
use crate::simulation::founder_scripts::LOST_FOUNDER;
use crate::simulation::growth::GROWTH;
#[cfg(tokio_unstable)]
use crate::simulation::member_scripts::MEMBER_CRASHES;
use crate::simulation::memory_scripts::{MEMORY_RESETS, MEMORY_RESTARTS};
use crate::simulation::plain_scripts::{BROKEN_LINKS, BROKEN_WATCH, PLAIN_HAND_OVERS};
use crate::simulation::scenario::{DRAWN, Scenario};
use crate::simulation::scripts::SCRIPTS;
use crate::simulation::silent_leader::SILENT_LEADER;
use crate::simulation::slow_disks::{SLOW_DISKS, UNLEASED_SLOW_DISKS};
#[cfg(tokio_unstable)]
use crate::simulation::total::{add, add_violation};
use crate::simulation::total::{check, print};
use crate::simulation::world::{Report, run};

/// Run every time. Without tokio's seed, as in a plain `cargo test`, one is
/// enough to see that it works. Ten have every kind of `Scenario::of_seed`; fresh ones find more than further fixed ones.
const FIXED_SEEDS: u64 = if cfg!(tokio_unstable) { 10 } else { 1 };

#[cfg(tokio_unstable)]
const FOUNDINGS: u64 = 20;

/// The scripts of transactions, and how many seeds each of them gets.
const BANKS: [Scenario; 3] = [JOINT_BANK, MOVING_BANK, RETURNING_WATCH];
const BANK_SEEDS: u64 = if cfg!(tokio_unstable) { 4 } else { 1 };

/// The scripts of forwarding that every `cargo test` runs, each with as many seeds as those of transactions.
const FORWARDING: [Scenario; 6] =
    [PLAIN_JOINT_BANK, PLAIN_MOVING_BANK, BROKEN_LINKS, BROKEN_WATCH, PLAIN_HAND_OVERS, SILENT_LEADER];

/// Before a run's report as JSON, for the process that has started it.
const REPORT: &str = "report ";
/// Nobody reads what the nodes log.
const QUIET: &str = "KVORUM_SIMULATION_QUIET";

/// A script by its name, or what the seed draws.
fn scenario_of(seed: u64, script: &str) -> Scenario {
    let named = SCRIPTS.into_iter().find(|scenario| scenario.name == script);
    assert!(named.is_some() || script.is_empty(), "no script is named {script}");
    named.unwrap_or(Scenario::of_seed(seed))
}

#[cfg(not(tokio_unstable))]
fn run_seed(seed: u64, script: &str) {
    check(seed, scenario_of(seed, script));
}

/// In a process of its own, as `tests/simulate --seed` does: about one seed in ten does not go the same way after another in one process, for a reason that
/// is not known, and a failing one is to be looked at again.
#[cfg(tokio_unstable)]
fn run_seed(seed: u64, script: &str) {
    let output = start(seed, script).wait_with_output().expect("it ends");
    match report_of(&output) {
        Some(report) => add(&report),
        None => {
            add_violation();
            panic!("{}\nagain: tests/simulate --seed {seed} {script}", text_of(&output));
        }
    }
}

#[cfg(tokio_unstable)]
fn start(seed: u64, script: &str) -> std::process::Child {
    let mut alone = alone("seeds::no_seed_breaks_an_invariant", seed);
    alone.env("KVORUM_SIMULATION_SCRIPT", script).spawn().expect("runs")
}

/// One test of the simulation in a process of its own, for one seed.
#[cfg(tokio_unstable)]
pub fn alone(test: &str, seed: u64) -> Command {
    let mut alone = Command::new(std::env::current_exe().expect("this program"));
    alone.args(["--exact", &format!("simulation::{test}"), "--nocapture"]);
    alone.env("KVORUM_SIMULATION_SEED", seed.to_string()).env(QUIET, "1");
    alone.stdout(Stdio::piped()).stderr(Stdio::piped());
    alone
}

/// What a process that ran one seed to its end has printed of it.
#[cfg(tokio_unstable)]
pub fn report_of(output: &Output) -> Option<Report> {
    let text = String::from_utf8_lossy(&output.stdout);
    let report = text.lines().find_map(|line| line.strip_prefix(REPORT)).filter(|_| output.status.success())?;
    Some(serde_json::from_str(report).expect("a report"))
}

#[cfg(tokio_unstable)]
pub fn text_of(output: &Output) -> String {
    [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes)).concat()
}

pub fn print_report(report: &Report) {
    println!("\n{REPORT}{}", serde_json::to_string(report).expect("numbers"));
}

/// The seed that this process is for, if it is for one.
pub fn seed_asked_for() -> Option<u64> {
    number("KVORUM_SIMULATION_SEED")
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// Whether the seed is run anyhow.
#[cfg(tokio_unstable)]
pub fn is_fixed(seed: u64, scenario: Scenario) -> bool {
    let Scenario { fsync, read_mode, clients, .. } = Scenario::of_seed(seed);
    let is_same = (fsync, read_mode, clients) == (scenario.fsync, scenario.read_mode, scenario.clients);
    let drawn = scenario.name == DRAWN && seed <= FIXED_SEEDS && is_same;
    drawn || (scenario.name != DRAWN && seed == 1)
}

/// `tests/simulate` sets `KVORUM_SIMULATION_SEED` for that seed alone, of the script that `KVORUM_SIMULATION_SCRIPT` names if one is.
#[test]
fn no_seed_breaks_an_invariant() {
    if let Some(seed) = seed_asked_for() {
        if std::env::var_os(QUIET).is_none() {
            let Config { log_level, log_format, .. } = Config::default();
            init_logging(log_level, log_format);
        }
        let script = std::env::var("KVORUM_SIMULATION_SCRIPT").unwrap_or_default();
        let report = check(seed, scenario_of(seed, &script));
        return print_report(&report);
    }
    (1..=FIXED_SEEDS).for_each(|seed| run_seed(seed, ""));
    print();
}

/// For as long as `KVORUM_SIMULATION_SECONDS` says.
#[test]
fn no_fresh_seed_breaks_an_invariant() {
    let until = Instant::now() + Duration::from_secs(number("KVORUM_SIMULATION_SECONDS").unwrap_or(0));
    while Instant::now() < until {
        run_seed(crate::random::draw_u64() >> 16, "");
    }
    print();
}

#[test]
#[cfg(tokio_unstable)]
fn no_script_breaks_an_invariant() {
    // These have tests of their own, beside this one.
    let apart =
        [GROWTH, MEMBER_CRASHES, LOST_FOUNDER, JOINT_COLLECTIONS, MOVING_COLLECTIONS, MEMORY_RESTARTS, MEMORY_RESETS];
    let here = |script: &Scenario| apart.iter().chain(&BANKS).chain(&FORWARDING).all(|other| other.name != script.name);
    SCRIPTS.into_iter().filter(here).for_each(|script| run_seed(1, script.name));
    print();
}

#[test]
#[cfg(tokio_unstable)]
fn members_change_while_whoever_changes_them_is_lost() {
    run_seed(1, MEMBER_CRASHES.name);
    print();
}

/// Each founds a cluster, and loses a node at another moment.
#[test]
#[cfg(tokio_unstable)]
fn a_node_is_lost_as_it_founds_the_cluster() {
    (1..=FOUNDINGS).for_each(|seed| run_seed(seed, LOST_FOUNDER.name));
    print();
}

/// `KVORUM_SIMULATION_GROWTH` sets the first of ten seeds, instead of the one that is run each time.
#[test]
fn nodes_come_and_go_while_others_fail() {
    let seeds = number("KVORUM_SIMULATION_GROWTH").map_or(1..2, |first| first..first + 10);
    seeds.for_each(|seed| run_seed(seed, GROWTH.name));
    print();
}

#[test]
fn no_element_of_a_collection_is_lost_or_delivered_twice() {
    [JOINT_COLLECTIONS, MOVING_COLLECTIONS].into_iter().for_each(|script| run_seed(1, script.name));
    print();
}

#[test]
fn transactions_and_scripts_are_atomic_isolated_and_durable() {
    (1..=BANK_SEEDS).for_each(|seed| BANKS.iter().for_each(|script| run_seed(seed, script.name)));
    print();
}

#[test]
fn forwarded_requests_are_linearizable_and_done_at_most_once() {
    (1..=BANK_SEEDS).for_each(|seed| FORWARDING.iter().for_each(|script| run_seed(seed, script.name)));
    print();
}

#[test]
fn reads_go_on_beside_slow_disks_and_leases_stay_safe() {
    for script in [SLOW_DISKS, UNLEASED_SLOW_DISKS] {
        run_seed(2, script.name);
    }
    print();
}

#[test]
fn storage_in_memory_loses_nothing_with_a_minority_and_keeps_nothing_stale() {
    (1..=BANK_SEEDS)
        .for_each(|seed| [MEMORY_RESTARTS, MEMORY_RESETS].iter().for_each(|script| run_seed(seed, script.name)));
    print();
}

#[test]
fn a_replica_in_memory_that_came_back_under_its_old_id_would_be_noticed() {
    plant(Some(Bug::RestartKeepsReplicaIds));
    let outcome = run(1, MEMORY_RESETS);
    plant(None);
    let error = outcome.expect_err("the bug is found");
    // That the script runs out of patience would prove nothing.
    assert!(!error.contains("are not reset"), "{error}");
}

#[test]
fn every_script_has_a_name_of_its_own() {
    let names: BTreeSet<&str> = SCRIPTS.iter().map(|scenario| scenario.name).collect();
    assert!(names.len() == SCRIPTS.len() && !names.contains(DRAWN), "{names:?}");
}

/// Only so can a failing seed be looked at again.
#[test]
#[cfg(tokio_unstable)]
fn a_seed_gives_the_same_run_each_time() {
    let [first, second] = [start(7, ""), start(7, "")].map(|run| {
        let output = run.wait_with_output().expect("ends");
        let text = String::from_utf8(output.stdout).expect("text");
        text.lines().find(|line| line.starts_with(REPORT)).expect("it came to its end").to_owned()
    });
    assert_eq!(first, second);
}
