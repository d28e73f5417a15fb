//! A leader's search for due keys, and the entry that deletes them. § Only a logged op deletes a due key.

use std::time::Duration;

use kvorum_command::{OpCode, plan_expire_due};
use kvorum_keyspace::{DueKey, DueSearch, FIELDS_PER_STEP};
use kvorum_protocol::Protocol;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Boottime;

use crate::proposal::ChunkOutcome;
use crate::replica::handle::Group;

/// Limit on the due keys that a group proposes at a time. If that is reached, the next search follows at once.
const DUE_KEYS_MAX: usize = 1024;
/// Limit on the due hash fields that a group proposes at a time.
const DUE_FIELDS_MAX: usize = 8 * FIELDS_PER_STEP;
/// The search lets other tasks run after this time.
const TURN_MIN: Duration = Duration::from_micros(200);
/// § If they run for long, its next turn is this part of their time. Otherwise keys would expire faster than a busy
/// worker deletes them.
const TURN_PART: u32 = 4;
/// A turn delays heartbeats too.
const TURN_MAX: Duration = Duration::from_millis(5);

/// Proposes the deletion of due keys from the key slot `resume` on, and returns true if there may be more.
pub(super) async fn expire(group: &Group, resume: &mut KeySlot) -> bool {
    group.await_wide_entry().await;
    let clock = group.time().clock;
    let mut search = DueSearch::new(clock, DUE_KEYS_MAX, *resume);
    let mut chunk = group.new_chunk(Protocol::Resp2);
    let mut planned_count = 0;
    let mut field_count = 0;
    let mut turn_end = Boottime::now().saturating_add(TURN_MIN);
    let has_more = 'search: loop {
        let goes_on = group.keyspace().search_due(&mut search);
        *resume = search.key_slot;
        for DueKey { key_slot, database, key } in &search.found[planned_count..] {
            chunk.database = *database;
            let fields = group.keyspace().due_field_count(key, *database, clock).min(DUE_FIELDS_MAX);
            for _ in 0..fields.div_ceil(FIELDS_PER_STEP).max(1) {
                chunk.push_silent(OpCode::EXPIRE_STEP, *key_slot, |op| plan_expire_due([&key[..]], op));
            }
            field_count += fields;
            if field_count >= DUE_FIELDS_MAX {
                // Resume after this key slot, so that other keys get a turn between two steps of a large hash.
                *resume = KeySlot::new(key_slot.get() + 1).unwrap_or(KeySlot::HOME);
                break 'search true;
            }
        }
        planned_count = search.found.len();
        if !goes_on {
            break search.is_full();
        }
        if Boottime::now() >= turn_end {
            turn_end = let_others_run(group).await;
        }
    };
    // Report more work only after a commit. Without a quorum the same keys would be found again at once.
    !chunk.is_empty() && matches!(group.submit(chunk).await, ChunkOutcome::Replied { .. }) && has_more
}

/// Returns the end of the next turn.
async fn let_others_run(group: &Group) -> Boottime {
    let left = Boottime::now();
    tokio::task::yield_now().await;
    group.await_wide_entry().await;
    let now = Boottime::now();
    now.saturating_add((now.saturating_since(left) / TURN_PART).clamp(TURN_MIN, TURN_MAX))
}
