//! The part of a group's handle that slot moves use: logging a step, reading a slot's state, and progress figures.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_keyspace::rdb::file::shown_key;
use kvorum_protocol::Protocol;
use kvorum_protocol::slot::Slot;
use kvorum_raft::blocking;
use kvorum_runtime::ledger::{POLL_INTERVAL, signed};
use kvorum_topology::MoveId;
use tokio::time::Instant;

use crate::proposal::{Chunk, ChunkOutcome};
use crate::replica::handle::{Group, NoLeader};
use crate::state_machine::{Held, MoveOp, Moved};

/// Limit on the text of a move's failure, so that the texts of a thousand groups fit in one frame.
pub const TROUBLE_BYTES_MAX: usize = 96;
/// Arriving slots may exceed the capacity by this part of the working memory, so that full nodes can still move slots.
pub(super) const OVERSHOOT_PART: u64 = 4;
/// They may displace this part of a cache.
const DISPLACED_PART: i64 = 3;
/// A cache within this part of its limit may be evicting.
const FULL_PART: u64 = 32;
/// A page takes up to this many times its size while it is logged and stored.
pub(super) const PAGE_COPIES: u64 = 4;

/// How many compaction rules a message names.
const NAMED_RULES_MAX: usize = 10;

impl Group {
    /// Names the compaction rules that would end if any slot left the group, if there are such rules.
    pub async fn rules_across_slots(&self) -> Option<String> {
        let state = self.state.clone();
        if !state.keyspace.links_across_slots() || state.keyspace.key_slots_with_series().next().is_none() {
            return None;
        }
        // Blocking work fails only when the process is ending.
        let rules = blocking(move || state.keyspace.rules_across_slots(NAMED_RULES_MAX + 1)).await.ok()?;
        let named =
            rules.iter().take(NAMED_RULES_MAX).map(|[from, to]| format!("{} to {}", shown_key(from), shown_key(to)));
        let list: Vec<_> = named.chain((rules.len() > NAMED_RULES_MAX).then(|| "and more".to_owned())).collect();
        (!list.is_empty()).then(|| format!("compaction rules across key slots need one group: {}", list.join(", ")))
    }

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

    /// Whether the group's nodes can hold `bytes` more of arriving slots. § A node with replicas of both groups holds a
    /// moving slot twice, so a cache that evicted whatever a move needs could lose all its keys. Of the bytes,
    /// `movable_bytes` can spill.
    pub fn can_take_in(&self, bytes: u64, movable_bytes: u64) -> bool {
        let memory = &self.memory;
        let bytes = bytes.saturating_sub(movable_bytes.min(memory.spill_space_bytes().unwrap_or(0)));
        let growth_bytes = memory.headroom(self.id()).growth_bytes;
        let moving_bytes = signed(memory.moving_bytes());
        let excess_bytes = memory.demand(self.id(), signed(bytes)).excess_bytes;
        let evicts = bytes > 0 && memory.policy().is_some() && excess_bytes > -signed(memory.limit_bytes() / FULL_PART);
        let displaced_bytes_max = signed(memory.ledger.balance().capacity_bytes) / DISPLACED_PART - moving_bytes;
        let available_bytes = if evicts { growth_bytes.min(displaced_bytes_max) } else { growth_bytes };
        signed(bytes) <= available_bytes + signed(memory.ledger.working_bytes() / OVERSHOOT_PART)
    }

    /// Waits until the group's nodes have free memory for a page, and takes it from the credit. Cancel-safe.
    pub async fn spend_on_page(&self, bytes: u64) {
        // Other moves, and the clients, need free memory too.
        while self.memory.headroom(self.id()).free_bytes() < 4 * PAGE_COPIES * bytes {
            self.memory.ledger.note_awaited();
            self.memory.report_due.notify_one();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.memory.credit.spend(PAGE_COPIES * bytes);
    }

    /// Logs one step of a move and waits until it is applied. The slot's state then shows whether the step took effect.
    pub async fn log_move(&self, slot: Slot, op: &MoveOp, page: &[u8]) -> Result<(), NoLeader> {
        self.log_shifted_move(slot, op, page, 0).await
    }

    /// Like [`Self::log_move`]. An adoption adds `shift_ms` to the slot's expiry times.
    pub async fn log_shifted_move(&self, slot: Slot, op: &MoveOp, page: &[u8], shift_ms: i64) -> Result<(), NoLeader> {
        let mut chunk = Chunk::new(Protocol::Resp2);
        chunk.push_shifted_move(slot, op, page, shift_ms);
        match self.submit(chunk).await {
            ChunkOutcome::Replied { .. } => Ok(()),
            ChunkOutcome::FoundNothing { .. }
            | ChunkOutcome::Unlogged { .. }
            | ChunkOutcome::Reroute
            | ChunkOutcome::Unknown => Err(NoLeader),
        }
    }
}
