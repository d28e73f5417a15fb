//! The runs: Kvorum, which must pass, and a Redis Cluster, which must not.
//!
//! `KVORUM_FAULT_SECONDS` is how long faults go on, `KVORUM_FAULT_SEED` repeats a schedule, `KVORUM_FAULT_KINDS` names the kinds
//! to choose from, `KVORUM_FAULT_FLAGS` adds flags to every node's, `KVORUM_FAULT_CONTROL=1` runs the control. A seed fixes faults and commands, not what the scheduler makes of them.

use std::time::{Duration, Instant};

use super::members;
use super::nodes::{Groups, Nodes};
use super::run::{Aftermath, Run, from_environment, possible_kinds, seed};
use super::schedule::{Fault, Schedule};
use crate::harness::length::ByLength;

const DEFAULT_SECONDS: ByLength<u64> = ByLength { short: 15, long: 27 };
/// A Redis Cluster has lost a write long before.
const CONTROL_SECONDS: u64 = 120;

#[test]
#[ignore = "long"]
fn every_key_is_linearizable_through_every_fault() {
    let seed = seed();
    let seconds = from_environment("KVORUM_FAULT_SECONDS").unwrap_or(DEFAULT_SECONDS.get());
    // Who names the seconds gets a fourth node, and so another run.
    let named = from_environment("KVORUM_FAULT_SECONDS").map(|seconds| format!(" KVORUM_FAULT_SECONDS={seconds}"));
    println!("replay: KVORUM_FAULT_SEED={seed}{}", named.unwrap_or_default());
    let nodes = if members::wanted() { Nodes::kvorum_with_spare() } else { Nodes::kvorum() };
    let kinds = possible_kinds(&nodes, Groups::Several);
    Run::new(nodes, seed).prove(Schedule::new(kinds), Groups::Several, seed, seconds);
}

#[test]
#[ignore = "long"]
fn the_control_finds_the_writes_that_a_redis_cluster_loses() {
    if from_environment("KVORUM_FAULT_CONTROL") != Some(1) {
        println!("not asked for: KVORUM_FAULT_CONTROL=1 runs it");
        return;
    }
    let seed = seed();
    println!("replay: KVORUM_FAULT_SEED={seed}");
    let nodes = Nodes::redis();
    let kinds = Fault::CONTROL.into_iter().filter(|kind| kind.lacks(&nodes).is_none()).collect();
    let mut run = Run::new(nodes, seed);
    let mut schedule = Schedule::new(kinds);
    let until = Instant::now() + Duration::from_secs(CONTROL_SECONDS);
    // § Not until any violation: that stale reads are found does not prove that lost writes are.
    while Instant::now() < until && run.report.keys_with_loss == 0 {
        let fault = schedule.next(&mut run.random);
        run.round(fault);
        run.judge(fault);
    }
    let report = run.finish(Aftermath::Unknown);
    println!("{report}\n{}", report.violations.join("\n\n"));
    assert!(report.keys_with_loss > 0, "the check found no lost write in {CONTROL_SECONDS} s, so it proves nothing");
}
