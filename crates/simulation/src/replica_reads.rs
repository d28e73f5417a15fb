//! Scripts in which READONLY clients read at all nodes, beside the usual clients and in the same history.
//!
//! Besides the drawn faults and moves, replicas apply their logs late, leaders included.

use kvorum_config::ReadMode;
use kvorum_server::SimulatedConnection;

use crate::client::{put, take};
use crate::faults;
use crate::history::{Call, Outcome};
use crate::scenario::{ByLength, Scenario};
use crate::world::{Answer, World};

pub const REPLICA_READS: Scenario = Scenario { name: "replica-reads", disturb: run, ..Scenario::drawn() };
pub const UNLEASED_REPLICA_READS: Scenario =
    Scenario { name: "unleased-replica-reads", read_mode: ReadMode::ReadIndex, ..REPLICA_READS };
pub const STALE_REPLICA_READS: Scenario =
    Scenario { name: "stale-replica-reads", replica_staleness_ms: 100, ..REPLICA_READS };

const RUN_MS: ByLength = ByLength { short: 5_000, long: 10_000 };
/// No fault begins before this, so that some reads are certain to be answered by followers.
const CALM_MS: u64 = 2000;
const FAULT_GAP_MS_MAX: u64 = 4000;
const MOVE_GAP_MS: u64 = 400;
const APPLY_DELAY_GAP_MS: u64 = 300;
const APPLY_DELAY_MS_MAX: u64 = 20;
const READERS_PER_NODE: usize = 3;
/// A read that takes longer is given up.
const READ_MS_MAX: u64 = 2000;

struct Read {
    key: String,
    start_ms: u64,
    answer: Answer,
}

fn run(world: &mut World) -> Result<(), String> {
    let mut readers: Vec<Option<Read>> = (0..world.machines.len() * READERS_PER_NODE).map(|_| None).collect();
    let mut fault_ms = world.now_ms + CALM_MS;
    let end_ms = world.now_ms + RUN_MS.get();
    let mut at_followers = 0;
    while world.now_ms < end_ms {
        if fault_ms <= world.now_ms {
            fault_ms = world.now_ms + 300 + world.chance.below(FAULT_GAP_MS_MAX);
            faults::begin(world);
        }
        if world.chance.below(MOVE_GAP_MS) == 0 {
            world.move_slot();
        }
        if world.chance.below(APPLY_DELAY_GAP_MS) == 0 {
            delay_applies(world, APPLY_DELAY_MS_MAX);
        }
        world.step(true)?;
        for (number, reader) in readers.iter_mut().enumerate() {
            reader.take_if(|read| read.finish(world));
            if reader.is_none() && world.chance.below(4) == 0 {
                *reader = Read::begin(world, number / READERS_PER_NODE);
            }
        }
        let counts = world.machines.iter().filter_map(|machine| Some(machine.shared()?.stats.replica_reads.answered()));
        at_followers = at_followers.max(counts.sum());
    }
    delay_applies(world, 0);
    if at_followers == 0 { Err("no follower has answered a read".to_owned()) } else { Ok(()) }
}

/// About a third of all replicas take up to `ms_max` longer for each entry.
fn delay_applies(world: &mut World, ms_max: u64) {
    for group in world.seen().into_iter().flat_map(|seen| seen.groups) {
        let is_late = world.chance.below(3) == 0;
        group.delay_applies(if is_late { world.chance.below(ms_max + 1) } else { 0 });
    }
}

impl Read {
    fn begin(world: &mut World, node: usize) -> Option<Self> {
        let shared = world.machines[node].shared()?;
        let key = world.clients.recent_key(&mut world.chance);
        let answer = Answer::default();
        let mut bytes = Vec::new();
        put(&mut bytes, &[b"READONLY"]);
        put(&mut bytes, &[b"GET", key.as_bytes()]);
        let slot = answer.clone();
        world.machines[node].spawn(async move {
            let replies = SimulatedConnection::open(shared).pipeline(&bytes).await;
            *slot.lock() = Some(replies);
        });
        Some(Self { key, start_ms: world.now_ms, answer })
    }

    /// Records the read if it was answered. True if it is over.
    fn finish(&self, world: &mut World) -> bool {
        let Some(replies) = self.answer.lock().take() else { return world.now_ms - self.start_ms > READ_MS_MAX };
        let value = replies.and_then(|replies| take(&mut replies.strip_prefix(b"+OK\r\n")?).ok());
        // A read with a bound counts as one that began so much earlier, by a clock that may be slow.
        let bound_ms = world.scenario.replica_staleness_ms;
        let start_ms = self.start_ms.saturating_sub(bound_ms + bound_ms.div_ceil(50));
        if value.is_some() {
            let key = self.key.clone();
            let end_ms = world.now_ms;
            world.clients.history.record(Call {
                key,
                token: None,
                read: value,
                start_ms,
                end_ms,
                outcome: Outcome::Done,
            });
        }
        true
    }
}
