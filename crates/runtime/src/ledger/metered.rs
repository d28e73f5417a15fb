//! Reserves memory for work whose need is unknown and that can be abandoned, such as a script. Hot path.
//!
//! The work calls [`MeteredReservation::reserve`] at its checkpoints, with the most that its next step may allocate.
//! The call reads the meter (`meter.rs`), and asks the ledger once for every [`STEP_BYTES`] or so.
//!
//! § The meter decides when to ask the ledger, and which work the memory is attributed to. The kernel's charge decides
//! whether memory is free, because only the charge covers size classes, fragmentation and frees on other threads. § The
//! bytes that the meter has counted are a reservation, and so never count as lasting overhead.

use std::sync::Arc;

use crate::ledger::node::Ledger;
use crate::ledger::reservation::{Part, Reservation};
use crate::meter::{self, Span};
use crate::platform;

/// The work asks the ledger again after it has allocated this much, and reserves at least this much ahead. Smaller
/// steps take the ledger's lock more often, and larger ones refuse work that would just fit.
const STEP_BYTES: u64 = 256 << 10;
/// § Work gets this much even from a node that has nothing free, so a small script is never refused. The memory may
/// come out of the reserve, so it must be small beside the reserve.
const ASSURED_BYTES: u64 = 2 << 20;

/// A reservation that grows with its work's allocations. It must stay on the thread that has created it, because the
/// meter counts per thread.
#[derive(Debug)]
pub struct MeteredReservation {
    reservation: Reservation,
    /// `None` if the meter is not in use. Only the bytes that the work announces count then.
    span: Option<Span>,
    /// The memory that the work's result will need in addition to the present allocations, such as the copy of a
    /// buffer.
    pub later_bytes: u64,
    /// The work frees more than it keeps, and so may use the deletions' part of the reserve.
    pub is_freeing: bool,
    /// The thread may be held up while the allocator returns its free pages.
    pub may_block: bool,
    /// See [`Self::keep_ahead`].
    ahead: Option<(Share, u64)>,
    /// The total that the work may use.
    covered_bytes: u64,
    /// The work asks the ledger again when it has used this much.
    due_bytes: u64,
    /// The total that the ledger refused when it was last asked, including the memory that the work had used by then.
    refused_bytes: Option<u64>,
}

/// How much of the free memory is kept for steps that cannot announce their size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// A third. A full node that has reserved this share of its working memory is not yet low on memory.
    Third,
    All,
}

impl MeteredReservation {
    #[inline]
    pub fn new(ledger: &Arc<Ledger>, part: Part) -> Self {
        Self {
            reservation: Reservation::new(ledger, part),
            span: Self::is_metered().then(Span::begin),
            later_bytes: 0,
            is_freeing: false,
            may_block: true,
            ahead: None,
            covered_bytes: ASSURED_BYTES,
            due_bytes: ASSURED_BYTES,
            refused_bytes: None,
        }
    }

    /// Whether reservations see what their work allocates. § Not in a simulation, which must replay from its seed.
    #[inline]
    pub fn is_metered() -> bool {
        #[cfg(debug_assertions)]
        if crate::clock::simulated::clocks().is_some() {
            return false;
        }
        meter::is_installed()
    }

    /// A checkpoint. Returns how much the work may allocate from now on, or `None` if that is less than `bytes`.
    #[inline]
    pub fn reserve(&mut self, bytes: u64) -> Option<u64> {
        let used_bytes = self.used_bytes();
        if used_bytes >= self.due_bytes || used_bytes.saturating_add(bytes) > self.covered_bytes {
            self.ask(bytes);
        }
        self.covered_bytes.checked_sub(used_bytes).filter(|available_bytes| *available_bytes >= bytes)
    }

    /// From now on, also reserves a share of the free memory, up to `bytes_max`. Returns how much the work may still
    /// allocate.
    pub fn keep_ahead(&mut self, share: Share, bytes_max: u64) -> u64 {
        self.ahead = Some((share, bytes_max));
        self.ask(0);
        self.covered_bytes.saturating_sub(self.used_bytes())
    }

    pub fn takes_all(&self) -> bool {
        matches!(self.ahead, Some((Share::All, _)))
    }

    /// Ends [`Self::keep_ahead`], and gives back the memory that is reserved but not allocated.
    pub fn end_ahead(&mut self) {
        self.ahead = None;
        self.due_bytes = 0;
        self.reservation.record(self.used_bytes() - self.later_bytes);
    }

    /// Has a cache keep `bytes` free of data for this work; see [`Reservation::evict_for`].
    pub fn evict_for(&mut self, bytes: u64) {
        self.reservation.evict_for(bytes);
    }

    /// Whether the ledger refused when it was last asked.
    pub fn is_short(&self) -> bool {
        self.refused_bytes.is_some()
    }

    /// The least memory that the work needs in total, if it has just run out of memory.
    pub fn needed_bytes(&self) -> u64 {
        self.refused_bytes.unwrap_or(self.covered_bytes)
    }

    /// What the work has allocated, and `later_bytes`.
    #[inline]
    pub fn used_bytes(&self) -> u64 {
        self.span.as_ref().map_or(0, Span::net_bytes) + self.later_bytes
    }

    #[cold]
    fn ask(&mut self, bytes: u64) {
        let used_bytes = self.used_bytes();
        let least_bytes = bytes.saturating_add(STEP_BYTES);
        self.reservation.record(used_bytes - self.later_bytes);
        let mut free_bytes = self.free_bytes();
        if free_bytes < least_bytes && self.may_block {
            platform::release_free_memory();
            free_bytes = self.free_bytes();
        }
        let ahead_bytes = self.ahead.map_or(0, |(share, bytes_max)| share.of(free_bytes).min(bytes_max));
        // Another thread may have taken some of the free memory just now.
        let totals = [ahead_bytes, ahead_bytes / 2, 0].map(|bytes| used_bytes.saturating_add(bytes.max(least_bytes)));
        let resize = if self.is_freeing { Reservation::try_resize_for_freeing } else { Reservation::try_resize };
        let granted = totals.into_iter().find(|bytes| resize(&mut self.reservation, *bytes));
        self.refused_bytes = granted.is_none().then(|| used_bytes.saturating_add(least_bytes));
        self.covered_bytes = granted.unwrap_or(0).max(ASSURED_BYTES);
        self.due_bytes = used_bytes + STEP_BYTES;
    }

    fn free_bytes(&self) -> u64 {
        let balance = self.reservation.ledger().measure();
        let bytes = if self.is_freeing { balance.reservable_for_freeing_bytes() } else { balance.free_bytes };
        bytes.max(0).unsigned_abs().saturating_sub(self.later_bytes)
    }
}

impl Share {
    fn of(self, bytes: u64) -> u64 {
        match self {
            Self::Third => bytes / 3,
            Self::All => bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    const MB: u64 = 1 << 20;

    fn ledger_with_free(bytes: u64) -> Arc<Ledger> {
        let ledger = Arc::new(Ledger::new(256 * MB, None));
        ledger.note_size(ledger.balance().free_bytes.unsigned_abs() - bytes, 0);
        ledger
    }

    /// Allocates without announcing it, and returns how many megabytes had been allocated when a checkpoint failed.
    fn run_until_short(reservation: &mut MeteredReservation) -> u64 {
        let mut blocks = Vec::new();
        while reservation.reserve(0).is_some() {
            blocks.push(black_box(vec![0_u8; 64 << 10]));
        }
        (blocks.len() as u64 + 8) / 16
    }

    #[test]
    fn work_is_stopped_when_it_has_used_the_free_memory_or_its_assured_part() {
        for (free_mib, is_freeing, used_mib) in [(10, false, 10), (10, true, 15), (0, false, 2)] {
            let ledger = ledger_with_free(free_mib * MB);
            let before = ledger.measure();
            let mut reservation = MeteredReservation { is_freeing, ..MeteredReservation::new(&ledger, Part::Scripts) };
            assert_eq!(run_until_short(&mut reservation), used_mib);
            assert!(reservation.is_short() && reservation.needed_bytes() >= used_mib * MB);
            assert_eq!(ledger.measure().overhead_bytes, 0, "metered bytes are no overhead");
            drop(reservation);
            assert_eq!(ledger.measure(), before);
        }
    }

    #[test]
    fn a_large_step_and_the_bytes_for_later_are_reserved_before_they_are_allocated() {
        let ledger = ledger_with_free(30 * MB);
        let mut reservation =
            MeteredReservation { later_bytes: 10 * MB, ..MeteredReservation::new(&ledger, Part::Scripts) };
        assert!(reservation.reserve(20 * MB).is_none() && reservation.reserve(19 * MB).is_some());
        assert!(!Reservation::new(&ledger, Part::Clients).try_resize(MB));
    }

    #[test]
    fn the_share_that_is_kept_ahead_goes_back() {
        let ledger = ledger_with_free(30 * MB);
        let mut reservation = MeteredReservation::new(&ledger, Part::Scripts);
        for (share, bytes_max, mib) in
            [(Share::Third, u64::MAX, 10), (Share::All, u64::MAX, 30), (Share::All, 5 * MB, 5)]
        {
            assert_eq!(reservation.keep_ahead(share, bytes_max).div_ceil(MB), mib);
        }
        reservation.end_ahead();
        assert!(Reservation::new(&ledger, Part::Clients).try_resize(29 * MB) && reservation.reserve(0).is_some());
    }
}
