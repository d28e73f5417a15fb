//! `CLIENT PAUSE` in plain mode, as a group logs it.
//!
//! § The pause is replicated state. A leader has applied all earlier entries before it takes a write, so every later
//! leader knows the pause, even if its node was cut off or down when the pause began. The proposer keeps clients'
//! writes out of the log while the pause lasts (`group/proposer/following.rs`). Expiry and eviction go on.
//!
//! ```text
//! body of PAUSE    0 u8                                              ends the pause
//!                  1 u8 (writes) or 2 u8 (all) | milliseconds i64    begins or extends it
//! ```

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_command::op::{DamagedBody, Op, OpReader};
use kvorum_command::{OpCode, Outline};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::{Boottime, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::proposal::{Chunk, FollowFence, Item};
use crate::state_machine::group_state::GroupState;
use crate::state_machine::move_op::is_freeze;

const END: u8 = 0;
const WRITES: u8 = 1;
const ALL: u8 = 2;

/// A pause that lasts for `duration` from now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientPause {
    /// A group holds back only writes. The clients' nodes hold back the rest.
    pub holds_reads: bool,
    pub duration: Duration,
}

/// A pause as a snapshot has it. `until` is by the group's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LoggedPause {
    holds_reads: bool,
    until: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct PauseCell {
    /// False spares the proposer the lock.
    is_set: AtomicBool,
    pause: Mutex<Option<LoggedPause>>,
}

impl PauseCell {
    /// The pause, unless it is over at `time`.
    pub fn at(&self, time: Timestamp) -> Option<LoggedPause> {
        self.pause.lock().filter(|pause| time < pause.until)
    }

    pub fn set(&self, pause: Option<LoggedPause>) {
        *self.pause.lock() = pause;
        self.is_set.store(pause.is_some(), Ordering::Release);
    }
}

impl GroupState {
    /// What is left of the pause. Meaningful only on a leader.
    #[inline]
    pub fn client_pause(&self) -> Option<ClientPause> {
        self.pause.is_set.load(Ordering::Acquire).then_some(())?;
        let now = self.clock.now(Boottime::now()).max(self.stamp());
        let LoggedPause { holds_reads, until } = self.pause.at(now)?;
        Some(ClientPause { holds_reads, duration: Duration::from_millis(until.0.abs_diff(now.0)) })
    }

    #[inline]
    pub fn is_paused(&self) -> bool {
        self.client_pause().is_some()
    }
}

impl Chunk {
    /// Adds the op that begins a pause, or without one ends it. The chunk's level must allow the op.
    pub fn push_pause(&mut self, pause: Option<ClientPause>) {
        self.push_silent(OpCode::PAUSE, KeySlot::of_key(b""), |writer| match pause {
            None => writer.u8(END),
            Some(ClientPause { holds_reads, duration }) => {
                writer.u8(if holds_reads { ALL } else { WRITES });
                writer.i64(duration.as_millis().try_into().unwrap_or(i64::MAX));
            }
        });
        self.fence = Some(Box::new(FollowFence::Pause));
        self.durable = true;
    }

    /// Whether a pause keeps the chunk out of the log. § That includes a slot's freeze, because the slot could
    /// otherwise move to a new group, which is not paused.
    pub(crate) fn is_held_by_pause(&self) -> bool {
        (self.has_requests() && !self.passes_pause)
            || self.items.iter().any(|item| matches!(item, Item::Op))
            || Outline::all(self.op_bytes()).any(is_freeze)
    }
}

/// As in Redis, a new pause never shortens or weakens one that is under way.
pub(super) fn apply(state: &GroupState, op: &Op) -> Result<(), DamagedBody> {
    let mut body = OpReader::new(&op.body);
    let kind = body.u8()?;
    if kind == END {
        state.pause.set(None);
        return Ok(());
    }
    let stamp = state.stamp();
    let mut pause = LoggedPause { holds_reads: kind == ALL, until: Timestamp(stamp.0.saturating_add(body.i64()?)) };
    if let Some(earlier) = state.pause.at(stamp) {
        pause.holds_reads |= earlier.holds_reads;
        pause.until = pause.until.max(earlier.until);
    }
    state.pause.set(Some(pause));
    Ok(())
}
