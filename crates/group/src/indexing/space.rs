//! Decides whether a replica's backfills go on, wait for memory, or give up. Pure.
//!
//! § Only a lasting shortage suspends an index. A shortage is lasting if the index does not fit the node's capacity,
//! which ignores fragmentation and reservations. While only the free memory is short, a backfill waits.
//!
//! § A backfill may exceed the limits at which writes stop. So a full cache evicts for it, and a node that was full
//! before a restart can build its indexes again.

use std::time::Duration;

use kvorum_runtime::ledger::{Balance, Part, signed};
use tokio::time::Instant;

use crate::indexing::shared::step_bytes;

/// A backfill may exceed `maxmemory` by `1 / EXCESS_PART` of it, plus `EXCESS_BYTES`.
const EXCESS_PART: u64 = 32;
/// The fixed part of the amount by which a backfill may exceed `maxmemory`.
const EXCESS_BYTES: u64 = 16 << 20;
/// One cut's documents take at most `1 / STEP_PART` of the free memory, because their index entries can be far larger.
const STEP_PART: u64 = 64;
/// The keys that wait to be indexed take at most `1 / BACKLOG_PART` of the unused capacity and the working memory.
const BACKLOG_PART: u64 = 32;
/// A cache evicts at most `1 / DOCUMENT_PART` of its capacity for one document.
const DOCUMENT_PART: u64 = 4;
/// A backfill gives up after waiting this long for free memory. The time does not run while a transfer holds memory.
const PASSING_TIME_MAX: Duration = Duration::from_secs(60);

/// A node's memory at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Space {
    pub balance: Balance,
    /// The data and indexes, without the memory that is kept for backfills.
    pub used_bytes: u64,
    /// The limit on `used_bytes`; 0 means no limit.
    pub limit_bytes: u64,
    pub evictable: Evictable,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evictable {
    Nothing,
    /// The keys with an expiry, or those that `evict-only` names.
    Volatile,
    All,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Documents of about this size may be added.
    Go(u64),
    /// The backfills wait. Meanwhile a cache should keep this many bytes free beside its data.
    Wait(u64),
    GiveUp,
}

/// The time since a replica's backfills last made progress.
#[derive(Debug, Default)]
pub(crate) struct Wait {
    since: Option<Instant>,
    /// During a lasting shortage: the least `used_bytes` so far, and when that was reached.
    lowest: Option<(u64, Instant)>,
}

impl Space {
    /// How much more memory the indexes may take permanently.
    pub fn available_bytes(&self) -> i64 {
        let excess_bytes = signed(self.limit_bytes / EXCESS_PART + EXCESS_BYTES);
        self.node_available_bytes().min(self.below_limit_bytes().saturating_add(excess_bytes))
    }

    /// How much can be taken without causing an eviction or refusing a write.
    pub fn spare_bytes(&self) -> u64 {
        self.below_capacity_bytes().min(self.below_limit_bytes()).max(0).cast_unsigned()
    }

    /// Whether taking `bytes` and another step may cause an eviction or refuse a write.
    pub fn is_nearly_full(&self, bytes: u64) -> bool {
        self.spare_bytes() <= bytes + self.used_bytes / 16
    }

    /// Whether `bytes` more would clearly be too much.
    pub fn is_outgrown_by(&self, bytes: u64) -> bool {
        signed(bytes) > self.available_bytes().min(self.below_capacity_bytes() + signed(self.balance.working_bytes / 4))
    }

    /// Whether the indexes that are being built may come to compete for memory.
    pub fn is_tight(&self) -> bool {
        self.spare_bytes() / 2 < self.used_bytes
    }

    /// Whether the data leaves no working memory, as after the limit was lowered. Even a fully built index is then
    /// suspended in favour of the keys.
    pub fn is_overfull(&self) -> bool {
        self.below_capacity_bytes() < -signed(self.balance.working_bytes)
    }

    /// § Limits the dirty keys of a replica. Their old versions stay alive until the next cut, and their entries are
    /// only estimated. A large backlog would take a node so far above its capacity that it could not index it again.
    pub fn backlog_bytes_max(&self) -> u64 {
        (self.below_capacity_bytes().max(0).cast_unsigned() + self.balance.working_bytes) / BACKLOG_PART
    }

    /// A backfill may take three quarters of the working memory, or half of it in a cache, whose writes go on.
    fn node_available_bytes(&self) -> i64 {
        let quarters = if self.evictable == Evictable::All { 2 } else { 3 };
        self.below_capacity_bytes() + signed(self.balance.working_bytes / 4 * quarters)
    }

    fn below_capacity_bytes(&self) -> i64 {
        signed(self.balance.capacity_bytes) - signed(self.used_bytes)
    }

    fn below_limit_bytes(&self) -> i64 {
        if self.limit_bytes == 0 { i64::MAX } else { signed(self.limit_bytes) - signed(self.used_bytes) }
    }
}

impl Evictable {
    /// How long a lasting shortage may go without an eviction.
    fn patience(self) -> Duration {
        Duration::from_secs(match self {
            Self::Nothing => 1,
            Self::Volatile => 3,
            Self::All => 20,
        })
    }
}

impl Wait {
    /// Decides whether the backfills go on. `needed_bytes` is the least memory that the next document takes, if that
    /// document was refused before.
    pub fn judge(&mut self, space: &Space, needed_bytes: u64, now: Instant) -> Verdict {
        let Balance { free_bytes, working_bytes, capacity_bytes, part_bytes, .. } = space.balance;
        // Ask for twice the known need: the document may take more, and each attempt should get much further than the
        // last.
        let wanted_bytes = (2 * needed_bytes).min(capacity_bytes / DOCUMENT_PART);
        let is_too_large = space.node_available_bytes() < signed(needed_bytes);
        let is_short = free_bytes < signed(needed_bytes + working_bytes / 8);
        // § This far above the capacity, fragmentation that is too slight for a defragmentation pass takes the last
        // free memory.
        let is_stuck = is_short && space.below_capacity_bytes() < -signed(working_bytes / 2);
        if is_too_large || is_stuck || space.available_bytes() < 0 {
            let fell =
                |(bytes, _): &mut (u64, Instant)| space.used_bytes < *bytes && space.evictable != Evictable::Nothing;
            self.lowest.take_if(fell);
            self.since = None;
            let waited = now - self.lowest.get_or_insert((space.used_bytes, now)).1;
            let is_hopeless = is_too_large && needed_bytes > wanted_bytes;
            return if is_hopeless || waited >= space.evictable.patience() {
                Verdict::GiveUp
            } else {
                Verdict::Wait(if is_too_large && space.evictable != Evictable::Nothing { wanted_bytes } else { 0 })
            };
        }
        self.lowest = None;
        self.since.take_if(|_| part_bytes[Part::Transfers as usize] > 0);
        if now - *self.since.get_or_insert(now) >= PASSING_TIME_MAX {
            Verdict::GiveUp
        } else if is_short {
            Verdict::Wait(0)
        } else {
            Verdict::Go(step_bytes(space.limit_bytes).min(free_bytes.cast_unsigned().div_ceil(STEP_PART)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    /// The verdict after `seconds` without progress, at a capacity of 200 MB.
    fn verdict(evictable: Evictable, [used, free, transfers, needed, seconds]: [u64; 5]) -> Verdict {
        let mut balance = Balance { capacity_bytes: 200 * MB, working_bytes: 40 * MB, ..Balance::default() };
        balance.free_bytes = signed(free * MB);
        balance.part_bytes[Part::Transfers as usize] = transfers * MB;
        let space = Space { balance, used_bytes: used * MB, limit_bytes: 0, evictable };
        let mut wait = Wait::default();
        let now = Instant::now();
        wait.judge(&space, needed * MB, now);
        wait.judge(&space, needed * MB, now + Duration::from_secs(seconds))
    }

    #[test]
    fn only_a_lasting_shortage_ends_a_backfill() {
        for (case, evictable, figures, expected) in [
            ("a full node restarts", Evictable::Nothing, [208, 32, 0, 0, 0], Verdict::Go(MB / 2)),
            ("the index is too large", Evictable::Nothing, [231, 9, 0, 0, 1], Verdict::GiveUp),
            ("small gaps take the rest", Evictable::Nothing, [228, 4, 0, 0, 1], Verdict::GiveUp),
            ("a cache evicts", Evictable::All, [221, 19, 0, 0, 5], Verdict::Wait(0)),
            ("it evicts for a document", Evictable::All, [200, 40, 0, 22, 5], Verdict::Wait(44 * MB)),
            ("but not for a huge one", Evictable::All, [200, 40, 0, 60, 0], Verdict::GiveUp),
            ("gaps", Evictable::Nothing, [150, 0, 0, 60, 30], Verdict::Wait(0)),
            ("a long backup", Evictable::Nothing, [200, 0, 40, 1, 3600], Verdict::Wait(0)),
            ("memory that never returns", Evictable::Nothing, [200, 0, 0, 1, 60], Verdict::GiveUp),
        ] {
            assert_eq!(verdict(evictable, figures), expected, "{case}");
        }
    }
}
