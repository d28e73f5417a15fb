//! The part of a group's handle that slot moves use: logging a step, reading a slot's state, and progress figures.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::MoveId;
use crate::protocol::Protocol;
use crate::raft::group::handle::{Group, NoLeader};
use crate::raft::proposal::{Chunk, ChunkOutcome};
use crate::raft::state_machine::{Held, MoveOp, Moved};
use crate::slot::Slot;

/// Limit on the text of a move's failure, so that the texts of a thousand groups fit in one frame.
pub const TROUBLE_BYTES_MAX: usize = 96;

impl Group {
    /// The state of a slot in this group, as far as this replica has applied.
    pub fn held(&self, slot: Slot) -> Option<Held> {
        self.state().read_slots(|slots| slots.held(slot))
    }

    pub fn slots(&self) -> Vec<(Slot, Held)> {
        self.state().read_slots(|slots| slots.slots().collect())
    }

    /// Counts keys and bytes that this leader has sent to other groups.
    pub fn note_moved(&self, keys: u64, bytes: u64) {
        self.state().moved.keys.fetch_add(keys, Ordering::Relaxed);
        self.state().moved.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.state().metrics.moved_keys.increment(keys);
        self.state().metrics.moved_bytes.increment(bytes);
    }

    pub fn note_frozen(&self, slot: Slot, lasted: Duration) {
        self.state().moved.frozen.lock().insert(slot, lasted);
    }

    /// The time from freeze to commit when this replica last sent the slot to another group.
    pub fn frozen_for(&self, slot: Slot) -> Option<Duration> {
        self.state().moved.frozen.lock().get(&slot).copied()
    }

    /// When a page may be sent to another group; see `Moved::turn`.
    pub fn sending_turn(&self, takes: Duration) -> Instant {
        self.state().moved.turn(Instant::now(), takes)
    }

    /// The keys and bytes that were sent to other groups since the process started.
    pub fn moved(&self) -> (u64, u64) {
        let Moved { keys, bytes, .. } = &self.state().moved;
        (keys.load(Ordering::Relaxed), bytes.load(Ordering::Relaxed))
    }

    /// Records for operators why slot moves to other groups are failing. `None` clears the record.
    pub fn note_move_trouble(&self, trouble: Option<&dyn std::fmt::Display>) {
        let trouble = trouble.map(|trouble| {
            let text = trouble.to_string();
            text[..text.floor_char_boundary(TROUBLE_BYTES_MAX)].to_owned()
        });
        *self.state().moved.trouble.lock() = trouble;
    }

    pub fn move_trouble(&self) -> Option<String> {
        self.state().moved.trouble.lock().clone()
    }

    /// How many slots have gone from this group to others.
    pub fn departures(&self) -> u64 {
        self.state().read_slots(|slots| slots.departures())
    }

    /// The last move of the slot that ended here; zero if none has.
    pub fn ended(&self, slot: Slot) -> MoveId {
        self.state().read_slots(|slots| slots.ended(slot))
    }

    /// Logs one step of a move and waits until it is applied. The slot's state then shows whether the step took effect.
    pub async fn log_move(&self, slot: Slot, op: &MoveOp, page: &[u8]) -> Result<(), NoLeader> {
        let mut chunk = Chunk::new(Protocol::Resp2);
        chunk.push_move(slot, op, page);
        match self.submit(chunk).await {
            ChunkOutcome::Replied { .. } => Ok(()),
            ChunkOutcome::FoundNothing { .. }
            | ChunkOutcome::Unlogged { .. }
            | ChunkOutcome::Reroute
            | ChunkOutcome::Unknown => Err(NoLeader),
        }
    }
}
