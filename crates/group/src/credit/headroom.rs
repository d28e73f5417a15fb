//! The memory that one group's writes may use. Hot path.

use kvorum_command::table::row_of;
use kvorum_command::{Mark, OpCode, Outline, WorstCase, grows};
use kvorum_runtime::ledger::{Balance, signed};
use serde::{Deserialize, Serialize};

/// How much of a full node's reserve a write that frees memory may use. Less would refuse larger deletions on a full
/// node, and more would leave too little of the reserve for applying them.
const FREEING_BYTES_MAX: i64 = 4 << 20;
/// How far small writes may take the data beyond the capacity. As under `maxmemory`, they are accepted until the data
/// exceeds it. The excess comes out of the working memory, so it is kept small.
const OVERSHOOT_BYTES_MAX: i64 = 2 << 20;
/// An EXPIRE, RENAME or JSON.DEL of ordinary keys keeps at most this much. Up to this size, such an op is not limited
/// by the capacity. A larger size would exempt ops that add real data.
const SLIGHT_BYTES_MAX: u64 = 8 << 10;
/// A node holds this many copies of an entry while it is received, logged and applied.
const ENTRY_COPIES: u64 = 2;

// Ops that are allowed when memory is full must still fit after other writes have used up their overshoot.
const _: () = assert!(OVERSHOOT_BYTES_MAX < 2 * FREEING_BYTES_MAX);

/// The memory that one node has for further writes. Any figure may be negative.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(Default))]
pub struct Spare {
    pub(super) free_bytes: i64,
    /// How much more data the node can hold, if need be by evicting.
    pub(super) growth_bytes: i64,
    /// The free memory that waiting and evicting could reach: without fragmentation, reservations and the keys that may
    /// be evicted.
    hoped_bytes: i64,
    is_low: bool,
    replica_count: u32,
}

/// The memory that one group has for further writes. Each figure is that of the node on which it is lowest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Headroom {
    local_bytes: i64,
    remote_bytes: i64,
    pub growth_bytes: i64,
    hoped_bytes: i64,
    /// The leader's share of the free memory.
    pub(super) credit_bytes: i64,
    /// The leader's share of `growth_bytes`.
    growth_credit_bytes: i64,
    /// Some node is low on memory.
    pub is_low: bool,
    /// The writes are those of transactions and scripts.
    pub is_for_evaluation: bool,
}

impl Spare {
    pub fn new(balance: &Balance, evictable_bytes: u64, replica_count: usize) -> Self {
        let growth_bytes = signed(balance.capacity_bytes) - signed(balance.data_bytes.saturating_sub(evictable_bytes));
        let bytes_max = balance.swept_free_bytes.unwrap_or(u64::MAX);
        Self {
            free_bytes: balance.free_bytes,
            growth_bytes,
            hoped_bytes: (growth_bytes + signed(balance.working_bytes)).min(signed(bytes_max)),
            is_low: balance.is_low(),
            replica_count: replica_count as u32,
        }
    }

    /// The figures to use once the node has stopped answering. Its free memory is unknown, so it only rules out the
    /// writes that it could never hold.
    pub(super) fn silent(self) -> Self {
        Self { free_bytes: self.hoped_bytes, is_low: false, ..self }
    }

    /// One group's share of `bytes`. Only half is divided among the node's replicas. The other half is left for loans,
    /// and for memory use that the leaders have not heard of yet.
    fn share_of(self, bytes: i64) -> i64 {
        bytes / (2 * i64::from(self.replica_count.max(1)))
    }
}

impl Headroom {
    /// The headroom on this node alone.
    pub fn local(spare: Spare) -> Self {
        Self {
            local_bytes: spare.free_bytes,
            remote_bytes: i64::MAX,
            growth_bytes: spare.growth_bytes,
            hoped_bytes: spare.hoped_bytes,
            credit_bytes: spare.share_of(spare.free_bytes),
            growth_credit_bytes: spare.share_of(spare.growth_bytes),
            is_low: spare.is_low,
            is_for_evaluation: false,
        }
    }

    pub(super) fn with_peer(self, peer: Spare) -> Self {
        let peer = Self::local(peer);
        Self {
            remote_bytes: self.remote_bytes.min(peer.local_bytes),
            growth_bytes: self.growth_bytes.min(peer.growth_bytes),
            hoped_bytes: self.hoped_bytes.min(peer.hoped_bytes),
            credit_bytes: self.credit_bytes.min(peer.credit_bytes),
            growth_credit_bytes: self.growth_credit_bytes.min(peer.growth_credit_bytes),
            is_low: self.is_low || peer.is_low,
            ..self
        }
    }

    pub fn free_bytes(self) -> u64 {
        self.local_bytes.min(self.remote_bytes).max(0).unsigned_abs()
    }

    pub fn credit_bytes(self) -> u64 {
        self.credit_bytes.max(0).unsigned_abs()
    }

    pub fn hoped_bytes(self) -> u64 {
        self.hoped_bytes.max(0).unsigned_abs()
    }

    /// Whether the ops fit without a loan.
    #[inline]
    pub fn is_within_credit(self, worst_case: WorstCase) -> bool {
        signed(needed_bytes(worst_case)) <= self.credit_bytes
            && lasting_bytes(worst_case) <= self.growth_credit_bytes.max(0)
    }

    pub fn fits(self, worst_case: WorstCase) -> bool {
        needed_bytes(worst_case) <= self.free_bytes()
    }

    /// Whether some node holds more than its capacity, and cannot evict the excess.
    pub fn is_full(self) -> bool {
        self.growth_bytes < 0
    }

    pub fn is_nearly_full(self) -> bool {
        self.growth_bytes < OVERSHOOT_BYTES_MAX
    }

    /// Whether `op`, whose worst-case allocation is `own`, fits after ops whose worst case is `ahead`.
    ///
    /// § An op that is allowed when memory is full may still add data, as XREADGROUP does. So may a script that has
    /// deleted first or has `allow-oom`. Such ops may take the data only a little beyond the capacity, or together they
    /// would exceed the limit. Expiries, renames and small removals are exempt for as long as memory is free: they add
    /// only a few bytes for each key, and fragmentation can lower the capacity far below the size of the data.
    pub fn admits(self, op: Outline<'_>, ahead: WorstCase, own: WorstCase) -> bool {
        let grows = grows(op.header.code);
        let worst_case = ahead.then(own);
        let is_slight = !grows && own.kept_bytes <= SLIGHT_BYTES_MAX && !adds_pending_entries(op.header.code);
        let overshoot_bytes = match lasting_bytes(own) {
            0 => i64::MAX,
            _ if is_slight && self.fits(worst_case) => i64::MAX,
            OVERSHOOT_BYTES_MAX.. if grows => 0,
            _ if grows && !self.is_for_evaluation => OVERSHOOT_BYTES_MAX,
            _ => 2 * FREEING_BYTES_MAX,
        };
        // § An op that fetches cold strings may not use the reserve. The strings stay in memory until the sweep spills
        // them again, so those of many entries of RENAMEs would add up.
        let headroom = if grows || own.fetched_bytes > 0 { self } else { self.for_freeing() };
        headroom.fits(worst_case) && lasting_bytes(worst_case) <= self.growth_bytes.saturating_add(overshoot_bytes)
    }

    /// The headroom for a write that is allowed when memory is full. § Such a write may use a part of the reserve, so
    /// deletions need no credit.
    pub fn for_freeing(self) -> Self {
        Self {
            local_bytes: self.local_bytes.max(FREEING_BYTES_MAX),
            remote_bytes: self.remote_bytes.max(FREEING_BYTES_MAX),
            ..self
        }
    }

    /// The headroom if the data may exceed the capacity by `bytes`.
    pub fn with_overshoot(self, bytes: u64) -> Self {
        let growth_bytes = self.growth_bytes.saturating_add_unsigned(bytes);
        Self {
            growth_bytes,
            growth_credit_bytes: self.growth_credit_bytes.max(growth_bytes.min(signed(bytes)) / 2),
            ..self
        }
    }

    /// The headroom if every node could hold as much more data as the node of `spare`. The free memory and the credit
    /// stay, so a write that exceeds the credit still asks the followers.
    pub fn with_capacity_of(self, spare: Spare) -> Self {
        Self { growth_bytes: spare.growth_bytes, hoped_bytes: spare.hoped_bytes, ..self }
    }

    /// The headroom that waiting and evicting could reach.
    pub fn hoped(self) -> Self {
        Self { local_bytes: self.hoped_bytes, remote_bytes: self.hoped_bytes, ..self }
    }

    /// The headroom for ops whose entry this node has in memory already, so that the entry is not counted twice.
    pub fn for_built_entry(self, worst_case: WorstCase) -> Self {
        Self { local_bytes: self.local_bytes.saturating_add_unsigned(ENTRY_COPIES * worst_case.logged_bytes), ..self }
    }

    /// The headroom that is left once `worst_case` is taken.
    pub fn behind(self, worst_case: WorstCase) -> Self {
        let bytes = needed_bytes(worst_case) - WorstCase::default().bytes();
        let lasting = lasting_bytes(worst_case);
        Self {
            local_bytes: self.local_bytes.saturating_sub_unsigned(bytes),
            remote_bytes: self.remote_bytes.saturating_sub_unsigned(bytes),
            credit_bytes: self.credit_bytes.saturating_sub_unsigned(bytes),
            growth_bytes: self.growth_bytes.saturating_sub(lasting),
            growth_credit_bytes: self.growth_credit_bytes.saturating_sub(lasting),
            ..self
        }
    }
}

/// The memory that a follower needs to receive and apply the ops. § A cache evicts for a request only if this fits in
/// `hoped_bytes`. The connection and the proposer both decide by it.
#[inline]
pub fn needed_bytes(worst_case: WorstCase) -> u64 {
    worst_case.bytes().saturating_add(ENTRY_COPIES * worst_case.logged_bytes)
}

/// How much the ops add to the data. A long string is not among the kept bytes, because it stays in its entry's memory.
#[inline]
fn lasting_bytes(worst_case: WorstCase) -> i64 {
    signed(
        worst_case
            .kept_bytes
            .saturating_add(worst_case.shared_bytes)
            .max(worst_case.counted_bytes.min(worst_case.logged_bytes)),
    )
}

fn adds_pending_entries(code: OpCode) -> bool {
    row_of(code).is_some_and(|row| row.is(Mark::AddsPending))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kvorum_command::op::encode;
    use kvorum_protocol::slot::KeySlot;

    use super::*;

    /// The codes of all ops that the command can become.
    fn codes_of(name: &str) -> Vec<OpCode> {
        let codes = (0..1000).map(OpCode).filter(|code| row_of(*code).is_some_and(|row| row.name == name));
        Some(Vec::from_iter(codes)).filter(|codes| !codes.is_empty()).expect("the command writes")
    }

    #[test]
    fn a_store_far_beyond_its_capacity_takes_small_changes_while_memory_is_free() {
        let admits = |code, free_bytes| {
            let spare =
                Spare { free_bytes, growth_bytes: -(20 << 20), hoped_bytes: 0, is_low: false, replica_count: 1 };
            let mut ops = BytesMut::new();
            encode(&mut ops, OpCode::EXPIRE, KeySlot::of_key(b"k"), |_| Ok(())).unwrap();
            let mut op = Outline::all(&ops).next().unwrap();
            op.header.code = code;
            Headroom::local(spare).admits(op, WorstCase::default(), WorstCase::keeping(500))
        };
        assert_eq!(codes_of("rename").len(), 2, "keys of different key slots have an op of their own");
        for name in ["expire", "getex", "rename", "renamenx", "move", "smove", "json.del", "ts.del", "cf.del"] {
            assert!(codes_of(name).into_iter().all(|code| admits(code, 8 << 20) && !admits(code, 0)), "{name}");
        }
        for name in ["set", "xreadgroup", "xclaim"] {
            assert!(!codes_of(name).into_iter().any(|code| admits(code, 8 << 20)), "{name}");
        }
    }
}
