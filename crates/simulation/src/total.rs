//! What runs came to, added up over all tests of the process.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::scenario::{DRAWN, Scenario, is_long};
use crate::world::{Report, run};

static REPORTS: Mutex<Vec<Report>> = Mutex::new(Vec::new());

/// Panics if an invariant does not hold, and says how to see it again.
pub fn check(seed: u64, scenario: Scenario) -> Report {
    try_check(seed, scenario).unwrap_or_else(|error| panic!("{error}"))
}

/// The error names the invariant that does not hold, and the command that replays the run.
pub fn try_check(seed: u64, scenario: Scenario) -> Result<Report, String> {
    let script = if scenario.name == DRAWN { "" } else { scenario.name };
    let length = if is_long() { "" } else { "KVORUM_SIMULATION_LONG=0 " };
    let report = run(seed, scenario)
        .map_err(|error| format!("{error}\nagain: {length}tests/simulate --seed {seed} {script}"))?;
    REPORTS.lock().push(report.clone());
    Ok(report)
}

/// Calls `run` with each item, on all processors. Each simulation takes only one.
pub fn in_parallel<T>(items: impl Iterator<Item = T> + Send, run: impl Fn(T) + Sync) {
    let items = Mutex::new(items);
    let next = || items.lock().next();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| std::iter::from_fn(&next).for_each(&run));
        }
    });
}

/// Sums up the runs of this process that have passed so far.
pub fn print() {
    let reports = REPORTS.lock();
    let mut faults = BTreeMap::<String, u64>::new();
    let sum = |count: fn(&Report) -> u64| reports.iter().map(count).sum::<u64>();
    let sent_crc32 = reports.iter().fold(0, |all, run| all ^ run.sent_crc32);
    println!("\nsimulation, so far: {} seeds, {} ms, trace {sent_crc32:08x}", reports.len(), sum(|run| run.steps));
    for (fault, count) in reports.iter().flat_map(|run| &run.faults) {
        *faults.entry(fault.clone()).or_default() += count;
    }
    faults.iter().for_each(|(fault, count)| println!("  {count:9} {fault}"));
    let done = sum(|run| run.done as u64);
    let refused = sum(|run| run.refused as u64);
    println!("  operations checked: {done} done, {refused} refused, {} unknown", sum(|run| run.unknown as u64));
    println!("  entries applied: {}, leaderships: {}", sum(|run| run.applied), sum(|run| run.leaderships as u64));
    let snapshots = sum(|run| run.snapshots);
    let installs = sum(|run| run.installs);
    println!("  snapshots: {snapshots}, installed: {installs}, replicas compared: {}", sum(|run| run.compared));
}
