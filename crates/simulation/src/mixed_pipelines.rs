//! Draws the calls of random pipelines. `mixed_scripts.rs` decides when a pipeline is long, and chooses its keys.

use kvorum_runtime::random::simulated::Chance;

use crate::mixed_calls::Kind;
use crate::queue_calls::pick;

pub const WRITES: [Kind; 4] = [Kind::ScriptAppend, Kind::MultiAppend, Kind::Append, Kind::PlannedAppend];
/// All but the last are evaluated.
pub const READS: [Kind; 4] = [Kind::ScriptGet, Kind::ReadOnlyScriptGet, Kind::MultiGet, Kind::Get];
pub const STOPS: [Kind; 3] = [Kind::Endless, Kind::Greedy, Kind::StoppedMulti];

/// Calls that are neither scripts nor transactions. Only these form the batches of `server/execute/batch/`.
const PLAIN: [Kind; 2] = [Kind::Get, Kind::Append];
const SHORT_CALLS_MAX: u64 = 8;
/// A connection parses at most this many commands at once, and a simulated connection parses only once.
const COMMANDS_MAX: usize = 1024;
/// The server's bounds on a batch are powers of two, so faults hide at these lengths.
const RUN_LENGTHS: [u64; 7] = [16, 32, 64, 128, 256, 512, COMMANDS_MAX as u64];
const TAIL_CALLS_MAX: u64 = 3;

/// A third of the short pipelines only read, since only those can be answered without an entry.
pub fn draw_short(is_watching: bool, chance: &mut Chance) -> Vec<Kind> {
    let only_reads = chance.below(3) == 0;
    let first = (is_watching && chance.below(2) == 0).then_some(Kind::MultiAppend);
    let count = 1 + chance.below(SHORT_CALLS_MAX);
    let rest = (0..count).map(|_| if only_reads { pick(&READS, chance) } else { draw_call(chance) });
    first.into_iter().chain(rest).collect()
}

/// A long pipeline is a run of similar calls and a short tail. Calls of all kinds would hardly ever fill a batch,
/// because each script or transaction ends one.
pub fn draw_long(chance: &mut Chance) -> Vec<Kind> {
    let power = pick(&RUN_LENGTHS, chance);
    let length = match chance.below(8) {
        0..4 => power,
        4 => power - 1,
        5 => power + 1,
        _ => power / 2 + chance.below(power / 2),
    };
    let draw_in_run: fn(&mut Chance) -> Kind = match chance.below(10) {
        0..5 => |_| Kind::Get,
        5 => |_| Kind::Append,
        6 => |chance| pick(&PLAIN, chance),
        7 => |chance| pick(&READS, chance),
        8 => |chance| pick(&WRITES, chance),
        _ => draw_call,
    };
    let mut kinds: Vec<Kind> = (0..length).map(|_| draw_in_run(chance)).collect();
    for _ in 0..=chance.below(TAIL_CALLS_MAX) {
        kinds.push(pick(&[Kind::Append, Kind::Append, Kind::Get, draw_call(chance)], chance));
    }
    // Calls are dropped from the front, so that the longest pipelines keep their tails.
    let mut command_count: usize = kinds.iter().copied().map(Kind::command_count).sum();
    let mut dropped_count = 0;
    while command_count > COMMANDS_MAX {
        command_count -= kinds[dropped_count].command_count();
        dropped_count += 1;
    }
    kinds.split_off(dropped_count)
}

fn draw_call(chance: &mut Chance) -> Kind {
    match chance.below(100) {
        0..50 => pick(&WRITES, chance),
        50..84 => pick(&READS, chance),
        84..92 => Kind::Watch,
        92..98 => Kind::Publish,
        _ => pick(&STOPS, chance),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_pipelines_reach_the_limit_and_put_a_write_behind_each_power_of_two_of_reads() {
        let mut chance = Chance(1);
        let pipelines: Vec<_> = (0..300).map(|_| draw_long(&mut chance)).collect();
        let command_count = |kinds: &Vec<Kind>| kinds.iter().copied().map(Kind::command_count).sum::<usize>();
        assert_eq!(pipelines.iter().map(command_count).max(), Some(COMMANDS_MAX));
        for read_count in [16, 32, 64, 128, 256, 512] {
            let beginning = [vec![Kind::Get; read_count], vec![Kind::Append]].concat();
            assert!(pipelines.iter().any(|kinds| kinds.starts_with(&beginning)), "{read_count}");
        }
    }
}
