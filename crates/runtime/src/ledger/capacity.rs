//! How a limit is divided, and how much of it a node's lasting overhead takes from the data. Pure.
//!
//! The *overhead* is the charge less the data and the grants. Most of it is gaps and free pages, which a
//! defragmentation pass returns. § It counts as lasting only after a pass has failed to return it. Evictions are
//! scattered and leave gaps themselves, so evicting for every gap would empty the cache.

use std::time::Duration;

/// What even an empty node holds: its tables, stacks and sockets.
const OVERHEAD_BYTES_MIN: u64 = 16 << 20;
/// The working room of a limit of 256 MiB. Buffers of fixed size take much of it, so a cache has no less.
const CACHE_WORKING_BYTES_MIN: u64 = 40 << 20;
/// The capacity takes this long to rise by one working room.
const RISE_TIME: Duration = Duration::from_secs(8);
/// The settled overhead rises this many times more slowly.
const SETTLING_FACTOR: u64 = 4;
/// A pass that leaves the node short takes at least this part of the working room from the capacity.
const STEP_PART: u64 = 8;

/// This part of the memory for data stays for the hot ones among the strings that can spill.
const HOT_PART: u64 = 4;
/// Stubs that take less than this part of the memory for data are not worth evicting.
const STUB_PART: u64 = 8;
/// While what cannot spill takes less than this part of that memory, it says little about the data to come.
const TELLING_PART: u64 = 16;

/// The data that is on the spill disk, or could go there.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Spilled {
    pub bytes: u64,
    pub spillable_bytes: u64,
    /// How large `bytes` may become.
    pub available_bytes: u64,
    /// What all these strings keep in memory as stubs.
    pub stub_bytes: u64,
}

/// The overhead that the capacity allows for.
#[derive(Debug, Default)]
pub(super) struct Lasting {
    bytes: u64,
    /// Follows `bytes` upwards slowly, and only while the overhead stays that high.
    settled_bytes: u64,
}

/// Never granted: it is for the program's own file, for votes and deletions, and for errors of measurement.
pub(super) fn reserve_bytes(limit_bytes: u64) -> u64 {
    ((16 << 20) + limit_bytes / 64).min(limit_bytes / 8)
}

/// What a full node keeps free for grants and for new gaps.
pub(super) fn working_bytes(limit_bytes: u64) -> u64 {
    ((24 << 20) + limit_bytes / 16).min(limit_bytes / 6)
}

/// The same for a cache that may evict any key, and so can make more room when a write needs it. § A store keeps all of
/// its working room, since that is what it is cleaned with.
pub(super) fn cache_working_bytes(limit_bytes: u64) -> u64 {
    let bytes = working_bytes(limit_bytes);
    (bytes / 2).max(bytes.min(CACHE_WORKING_BYTES_MIN))
}

/// By how much the capacity may rise in this time.
pub(super) fn rise_bytes(working_bytes: u64, elapsed: Duration) -> u64 {
    (working_bytes as f64 * elapsed.div_duration_f64(RISE_TIME)) as u64
}

impl Spilled {
    /// What spilling adds to a capacity in memory of `hot_bytes`, which has lately fallen by `fallen_bytes`. It does
    /// not depend on how far the sweep has come.
    ///
    /// § Evicting a cold key frees only its stub, so a short rise of the overhead would empty a cache. Hot strings
    /// give way to that rise instead, and then writers wait.
    pub(super) fn capacity_bytes(self, hot_bytes: u64, fallen_bytes: u64) -> u64 {
        let fallen_bytes = fallen_bytes.min(self.bytes);
        let bytes =
            (self.bytes + self.spillable_bytes + fallen_bytes).saturating_sub((hot_bytes + fallen_bytes) / HOT_PART);
        bytes.min(self.available_bytes.max(self.bytes))
    }

    pub fn has_few_stubs(self, hot_bytes: u64) -> bool {
        self.stub_bytes < hot_bytes / STUB_PART
    }

    /// The size at which data like the present would fill the memory with what cannot spill.
    pub(super) fn filling_bytes(self, data_bytes: u64, hot_bytes: u64) -> u64 {
        let fixed_bytes = data_bytes.saturating_sub(self.bytes + self.spillable_bytes);
        let factor = (hot_bytes - hot_bytes / HOT_PART) as f64 / fixed_bytes as f64;
        if fixed_bytes <= hot_bytes / TELLING_PART { u64::MAX } else { (data_bytes as f64 * factor) as u64 }
    }
}

impl Lasting {
    pub fn bytes(&self, limit_bytes: u64) -> u64 {
        self.bytes.max(OVERHEAD_BYTES_MIN.min(limit_bytes / 8))
    }

    pub fn settled_bytes(&self, limit_bytes: u64) -> u64 {
        self.settled_bytes.max(Self::default().bytes(limit_bytes))
    }

    /// Follows a lower overhead, slowly.
    pub fn note_overhead(&mut self, overhead_bytes: u64, limit_bytes: u64, elapsed: Duration) {
        let fall_bytes = rise_bytes(working_bytes(limit_bytes), elapsed);
        self.bytes = self.bytes.min(overhead_bytes.max(self.bytes.saturating_sub(fall_bytes)));
        let risen_bytes = overhead_bytes.min(self.settled_bytes.saturating_add(fall_bytes / SETTLING_FACTOR));
        self.settled_bytes = self.settled_bytes.max(risen_bytes).min(self.bytes(limit_bytes));
    }

    /// A pass has left this overhead. Of the data, `freed_bytes` went while it ran, and may have left new gaps.
    pub fn note_pass(&mut self, overhead_bytes: u64, freed_bytes: u64, limit_bytes: u64) {
        let stepped_bytes = self.bytes(limit_bytes) + working_bytes(limit_bytes) / STEP_PART;
        self.bytes = overhead_bytes.saturating_sub(freed_bytes).max(stepped_bytes.min(overhead_bytes)).max(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;
    const LIMIT: u64 = 1024 * MB;

    #[test]
    fn only_an_overhead_that_stays_lowers_the_capacity_of_a_node_that_spills() {
        let spilled =
            Spilled { bytes: 5000 * MB, spillable_bytes: 600 * MB, available_bytes: 9000 * MB, ..Spilled::default() };
        assert_eq!(800 * MB + spilled.capacity_bytes(800 * MB, 0), 6200 * MB);
        assert_eq!(spilled.capacity_bytes(0, 800 * MB), 6200 * MB);
        for (overhead_bytes, settled_bytes) in [(10 * MB, 16 * MB), (200 * MB, 200 * MB)] {
            let mut lasting = Lasting::default();
            lasting.note_pass(200 * MB, 0, LIMIT);
            assert_eq!(lasting.settled_bytes(LIMIT), 16 * MB);
            (0..100).for_each(|_| lasting.note_overhead(overhead_bytes, LIMIT, Duration::from_secs(1)));
            assert_eq!(lasting.settled_bytes(LIMIT), settled_bytes);
        }
    }

    #[test]
    fn overhead_lasts_only_after_a_pass_and_is_given_back_slowly() {
        let mut lasting = Lasting::default();
        lasting.note_overhead(200 * MB, LIMIT, Duration::from_secs(60));
        assert_eq!(lasting.bytes(LIMIT), 16 * MB);
        lasting.note_pass(200 * MB, 500 * MB, LIMIT);
        assert_eq!(lasting.bytes(LIMIT), 27 * MB, "the gaps may be newer than the pass");
        lasting.note_pass(200 * MB, 0, LIMIT);
        assert_eq!(lasting.bytes(LIMIT), 200 * MB);
        lasting.note_overhead(50 * MB, LIMIT, Duration::from_secs(1));
        assert_eq!(lasting.bytes(LIMIT), 189 * MB);
        lasting.note_overhead(50 * MB, LIMIT, Duration::from_secs(60));
        assert_eq!(lasting.bytes(LIMIT), 50 * MB);
    }
}
