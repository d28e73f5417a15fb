//! A leader's search for due keys, and the entries that delete them. § Only a logged op deletes a due key.
//!
//! A search usually fills one chunk, in short turns between the worker's other tasks. § Clients may write keys faster
//! than that deletes them. So while keys are left over, each search fills more chunks and takes longer turns.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_command::{OpCode, plan_expire_due};
use kvorum_keyspace::{DUE_KEY_BYTES_MAX, DueKey, DueSearch, FIELDS_PER_STEP};
use kvorum_protocol::Protocol;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::{Boottime, Timestamp};
use kvorum_runtime::ledger::{Part, Reservation};

use crate::proposal::{Chunk, ChunkOutcome};
use crate::replica::handle::Group;

/// Limit on the due keys in one chunk.
const DUE_KEYS_MAX: usize = 1024;
/// Limit on the chunks of one search.
const CHUNKS_MAX: u32 = 64;
/// What each further chunk reserves: its keys twice, since the ops' buffer grows, and an item and a header for each.
const CHUNK_BYTES: u64 = (2 * DUE_KEY_BYTES_MAX + 128 * DUE_KEYS_MAX) as u64;
/// Limit on the due hash fields that one search proposes.
const DUE_FIELDS_MAX: usize = 8 * FIELDS_PER_STEP;
/// The search lets other tasks run after this time.
const TURN_MIN: Duration = Duration::from_micros(200);
/// If they run for long, its next turn is this part of their time for each chunk that it may fill, and at most as long.
const TURN_PART: u32 = 4;
/// A turn delays heartbeats too.
const TURN_MAX: Duration = Duration::from_millis(5);

/// What one search leaves for the next.
pub(super) struct Expirer {
    start: KeySlot,
    /// How many chunks the next search may fill.
    chunk_count: u32,
}

struct Search<'g> {
    group: &'g Group,
    clock: Timestamp,
    due: DueSearch,
    field_count: usize,
    turn_end: Boottime,
    /// The search's turn is so many `TURN_PART`s of the other tasks' time.
    turn_share: u32,
}

/// Why a chunk takes no more keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ChunkEnd {
    /// All key slots have been searched.
    Lap,
    Full,
    /// The search has met many due fields, lastly in this key slot.
    Fields(KeySlot),
}

impl Expirer {
    pub fn new() -> Self {
        Self { start: KeySlot::HOME, chunk_count: 1 }
    }

    /// Proposes the deletion of due keys, and returns true if there may be more.
    pub async fn expire(&mut self, group: &Group) -> bool {
        let mut search = Search::begin(group, self.start, self.chunk_count.min(TURN_PART)).await;
        let mut reservation = Reservation::new(&group.memory.ledger, Part::Writes);
        let mut chunks = Vec::new();
        let end = loop {
            let mut chunk = group.new_chunk(Protocol::Resp2);
            let end = search.fill(&mut chunk).await;
            chunks.extend(Some(chunk).filter(|chunk| !chunk.is_empty()));
            let count = chunks.len() as u32;
            let may_go_on = end == ChunkEnd::Full && count < self.chunk_count;
            if !may_go_on || !reservation.try_resize(u64::from(count) * CHUNK_BYTES) {
                break end;
            }
            search.due.forget_found();
        };
        self.start = match end {
            ChunkEnd::Lap | ChunkEnd::Full => search.due.next_start(),
            // Other keys get a turn between two steps of a large hash.
            ChunkEnd::Fields(key_slot) => key_slot.wrapping_next(),
        };
        let outcomes = join_all(chunks.into_iter().map(|chunk| group.submit(chunk))).await;
        // Without a quorum the same keys would be found again at once.
        let is_committed = outcomes.iter().all(|outcome| matches!(outcome, ChunkOutcome::Replied { .. }));
        let is_behind = is_committed && end == ChunkEnd::Full;
        self.chunk_count = (if is_behind { 2 * self.chunk_count } else { self.chunk_count / 2 }).clamp(1, CHUNKS_MAX);
        is_committed && end != ChunkEnd::Lap
    }
}

impl<'g> Search<'g> {
    async fn begin(group: &'g Group, start: KeySlot, turn_share: u32) -> Self {
        group.await_wide_entry().await;
        let clock = group.time().clock;
        let due = DueSearch::new(clock, DUE_KEYS_MAX, start);
        Self { group, clock, due, field_count: 0, turn_end: Boottime::now().saturating_add(TURN_MIN), turn_share }
    }

    async fn fill(&mut self, chunk: &mut Chunk) -> ChunkEnd {
        let keyspace = self.group.keyspace();
        loop {
            if Boottime::now() >= self.turn_end {
                self.let_others_run().await;
            }
            let planned_count = self.due.found.len();
            let goes_on = keyspace.search_due(&mut self.due);
            for DueKey { key_slot, database, key } in &self.due.found[planned_count..] {
                chunk.database = *database;
                let fields = match keyspace.has_expiring_fields() {
                    true => keyspace.due_field_count(key, *database, self.clock).min(DUE_FIELDS_MAX),
                    false => 0,
                };
                for _ in 0..fields.div_ceil(FIELDS_PER_STEP).max(1) {
                    chunk.push_silent(OpCode::EXPIRE_STEP, *key_slot, |op| plan_expire_due([&key[..]], op));
                }
                self.field_count += fields;
                if self.field_count >= DUE_FIELDS_MAX {
                    return ChunkEnd::Fields(*key_slot);
                }
            }
            if !goes_on {
                return if self.due.is_full() { ChunkEnd::Full } else { ChunkEnd::Lap };
            }
        }
    }

    async fn let_others_run(&mut self) {
        let left = Boottime::now();
        tokio::task::yield_now().await;
        self.group.await_wide_entry().await;
        let now = Boottime::now();
        let turn = now.saturating_since(left) / TURN_PART * self.turn_share;
        self.turn_end = now.saturating_add(turn.clamp(TURN_MIN, TURN_MAX));
    }
}
