//! A seed gives the same run each time, whatever the process has run before. Only so can a failure be looked at again.

use crate::scenario::{Scenario, is_long};
use crate::script_list::SCRIPTS;
use crate::total::{check, in_parallel};
use crate::world::trace_of_beginning;
use crate::{bank_scripts, collection_scripts, eviction_scripts, memory_scripts};

/// Long enough for the founding and the first faults.
const BEGINNING_MS: u64 = 4000;

/// The scripts that the short run replays. Between them they forward, block, evict and keep data in memory.
const KINDS: [Scenario; 4] = [
    bank_scripts::PLAIN_MOVING_BANK,
    collection_scripts::JOINT_COLLECTIONS,
    eviction_scripts::EVICTIONS,
    memory_scripts::MEMORY_RESETS,
];

/// A long run takes every script from beginning to end.
#[test]
#[ignore = "long"]
fn no_script_breaks_an_invariant_or_goes_two_ways_from_one_seed() {
    if !cfg!(tokio_unstable) {
        let needs = "`--cfg tokio_unstable` in RUSTFLAGS, which seeds tokio's choices";
        assert!(std::env::var_os("CI").is_none_or(|value| value != "true"), "this test needs {needs}");
        return println!("SKIPPED: needs {needs}");
    }
    let trace = |script: Scenario| match is_long() {
        true => check(1, script).sent_crc32,
        false => trace_of_beginning(1, script, BEGINNING_MS).unwrap(),
    };
    in_parallel(if is_long() { SCRIPTS.iter() } else { KINDS.iter() }, |script| {
        println!("replaying {}", script.name);
        assert_eq!(trace(*script), trace(*script), "{}", script.name);
    });
}
