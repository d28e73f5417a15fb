//! The memory that one group's writes may use. Hot path.

use crate::command::{Outline, Peak, grows};

/// The least that writes leave unused of a node's limit.
pub(super) const RESERVE_BYTES_MIN: u64 = 16 << 20;
/// What a write that frees memory may need even on a full node.
const FREEING_BYTES_MAX: i64 = (RESERVE_BYTES_MIN / 2).cast_signed();
/// An entry is held this many times while it is received, logged and applied.
const ENTRY_COPIES: u64 = 2;
/// The margin for further requests, in multiples of an entry.
const MARGIN_COPIES: u64 = 4;

/// What the fullest nodes of one group can take. Any figure may be negative.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Room {
    pub(super) local_bytes: i64,
    pub(super) remote_bytes: i64,
    /// The most that an entry has to leave free for the requests that arrive meanwhile.
    pub(super) margin_bytes_max: u64,
    /// The most that may be free once the nodes have settled.
    pub(super) hoped_bytes: i64,
    /// What a leader may use without a claim.
    pub(super) share_bytes: u64,
    /// Some node may soon have more.
    pub(super) is_settling: bool,
}

impl Room {
    pub const UNLIMITED: Self = Self {
        local_bytes: i64::MAX,
        remote_bytes: i64::MAX,
        margin_bytes_max: u64::MAX,
        hoped_bytes: i64::MAX,
        share_bytes: u64::MAX,
        is_settling: false,
    };

    /// Adds the room that a peer has locally.
    pub(super) fn with_peer(self, peer: Self) -> Self {
        Self {
            local_bytes: self.local_bytes,
            remote_bytes: self.remote_bytes.min(peer.local_bytes),
            margin_bytes_max: self.margin_bytes_max.min(peer.margin_bytes_max),
            hoped_bytes: self.hoped_bytes.min(peer.hoped_bytes),
            share_bytes: self.share_bytes.min(peer.share_bytes),
            is_settling: self.is_settling || peer.is_settling,
        }
    }

    pub fn free_bytes(self) -> u64 {
        self.local_bytes.min(self.remote_bytes).max(0).unsigned_abs()
    }

    /// Whether the ops fit without a claim.
    #[inline]
    pub fn is_within_share(self, peak: Peak) -> bool {
        needed_bytes(peak) <= self.share_bytes
    }

    pub fn fits(self, peak: Peak) -> bool {
        self.wanted_bytes(peak) <= self.local_bytes.min(self.remote_bytes)
    }

    /// Whether `op`, whose peak is `own`, fits behind ops whose peak is `ahead`.
    ///
    /// § An op that is allowed when memory is full may still keep some, as XREADGROUP does. What such ops keep must end
    /// within the reserve, or they would add up beyond it.
    pub fn admits(self, op: Outline<'_>, ahead: Peak, own: Peak) -> bool {
        let (peak, free_bytes) = (ahead.then(own), self.local_bytes.min(self.remote_bytes));
        let keeps_too_much =
            own.kept_bytes > 0 && signed(peak.kept_bytes) > free_bytes.saturating_add(FREEING_BYTES_MAX);
        self.for_op(op).fits(peak) && !keeps_too_much
    }

    /// The most that this op may use for a moment.
    pub fn for_op(self, op: Outline<'_>) -> Self {
        if grows(op.header.code) { self } else { self.for_freeing() }
    }

    /// The room for a write that is allowed when memory is full, such as a deletion. It may use a part of the reserve.
    pub fn for_freeing(self) -> Self {
        let more = |bytes: i64| bytes.max(0).saturating_add(FREEING_BYTES_MAX);
        Self { local_bytes: more(self.local_bytes), remote_bytes: more(self.remote_bytes), ..self }
    }

    /// The room for a lone op, whose entry this node has in memory already.
    pub fn for_built_entry(self, logged_bytes: u64) -> Self {
        Self { local_bytes: self.local_bytes.saturating_add_unsigned(ENTRY_COPIES * logged_bytes), ..self }
    }

    /// The room on the other nodes.
    pub fn remote(self) -> Self {
        Self { local_bytes: i64::MAX, ..self }
    }

    /// What is left once `peak` is taken.
    pub fn behind(self, peak: Peak) -> Self {
        let bytes = needed_bytes(peak) - Peak::default().bytes();
        Self {
            local_bytes: self.local_bytes.saturating_sub_unsigned(bytes),
            remote_bytes: self.remote_bytes.saturating_sub_unsigned(bytes),
            share_bytes: self.share_bytes.saturating_sub(bytes),
            ..self
        }
    }

    /// Whether waiting a moment may make the ops fit.
    pub fn may_fit_soon(self, peak: Peak) -> bool {
        self.is_settling && self.wanted_bytes(peak) <= self.hoped_bytes
    }

    /// How much data has to go for the ops to fit, once the nodes have returned its memory.
    pub fn shortfall_bytes(self, peak: Peak) -> u64 {
        let needed = self.wanted_bytes(peak);
        let missing = needed.saturating_sub(self.local_bytes.min(self.remote_bytes));
        // While memory is being returned, the resident sizes overstate what is missing.
        let missing = if self.is_settling { needed.saturating_sub(self.hoped_bytes) } else { missing };
        missing.max(0).unsigned_abs()
    }

    /// Where large requests are written, more of them are on their way, and take memory before a leader sees them.
    fn wanted_bytes(self, peak: Peak) -> i64 {
        signed(needed_bytes(peak).saturating_add((MARGIN_COPIES * peak.logged_bytes).min(self.margin_bytes_max)))
    }
}

#[inline]
pub(super) fn needed_bytes(peak: Peak) -> u64 {
    peak.bytes().saturating_add(ENTRY_COPIES * peak.logged_bytes)
}

pub(super) fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
