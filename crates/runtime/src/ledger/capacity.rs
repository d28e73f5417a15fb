//! How the memory limit is divided, and by how much a node's lasting overhead lowers its capacity. Pure.
//!
//! The *overhead* is the charge less the data and the reservations. Most of it is fragmentation and free pages, which a
//! defragmentation pass returns. § Overhead counts as *lasting* only after a pass has failed to return it. Evictions
//! are scattered and cause fragmentation themselves, so evicting for all fragmentation would empty the cache.

use std::time::Duration;

/// The least overhead that the capacity allows for. Even an empty node has its tables, stacks and sockets. A lower
/// figure would promise capacity that the first pass takes back, and a higher one wastes a small node's memory.
const OVERHEAD_BYTES_MIN: u64 = 16 << 20;
/// A cache's working memory is not halved to below this, because buffers of fixed size take much of it. The value is
/// the working memory under a limit of 256 MiB.
const CACHE_WORKING_BYTES_MIN: u64 = 40 << 20;
/// Limits how fast the capacity recovers: it takes this long to rise by the size of the working memory. A faster rise
/// would make a cache fill and evict in turns, and a slower one leaves memory unused.
const RISE_TIME: Duration = Duration::from_secs(8);
/// The settled overhead (`Lasting::settled_bytes`) rises this many times more slowly than the capacity may. A lower
/// factor lets a brief overhead evict cold keys, and a higher one makes writers wait longer under a lasting overhead.
const SETTLING_FACTOR: u64 = 4;
/// A defragmentation pass that fails to return the overhead lowers the capacity by at least the working memory divided
/// by this, as far as the overhead is that large. Smaller steps take more passes to unblock writers, and larger ones
/// evict more than is needed.
const STEP_PART: u64 = 8;

/// The capacity in memory, divided by this, is set aside for hot strings that could spill. A larger share serves more
/// reads from memory, but leaves less memory for stubs and for data that cannot spill.
const HOT_PART: u64 = 4;
/// Stubs are not worth evicting while they take less than the capacity in memory divided by this. A lower threshold
/// evicts many cold keys for little memory, and a higher one lets stubs displace the other keys.
const STUB_PART: u64 = 8;
/// The data that cannot spill is used to predict the capacity only once it exceeds the capacity in memory divided by
/// this. A smaller sample says little about the data to come. A higher threshold delays the prediction.
const TELLING_PART: u64 = 16;

/// The data that is on the spill disk, or could go there.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Spilled {
    /// The data that is on the spill disk.
    pub bytes: u64,
    /// The data that is in memory and could spill.
    pub spillable_bytes: u64,
    /// How large `bytes` may become.
    pub available_bytes: u64,
    /// The memory that the stubs of all these strings take, or would take after spilling.
    pub stub_bytes: u64,
}

/// The overhead that the capacity allows for.
#[derive(Debug, Default)]
pub(super) struct Lasting {
    bytes: u64,
    /// The *settled* overhead. It follows `bytes` upwards slowly, and only while the measured overhead stays that high.
    settled_bytes: u64,
}

/// The reserve, which ordinary reservations never get. It is for the program's own file, for votes and deletions, and
/// for errors of measurement.
pub(super) fn reserve_bytes(limit_bytes: u64) -> u64 {
    ((16 << 20) + limit_bytes / 64).min(limit_bytes / 8)
}

/// The working memory: what a full node keeps free for reservations and for new fragmentation.
pub(super) fn working_bytes(limit_bytes: u64) -> u64 {
    ((24 << 20) + limit_bytes / 16).min(limit_bytes / 6)
}

/// The working memory of a cache that may evict any key. It is smaller, because such a cache can free more memory when
/// a write needs it. § A store keeps all of its working memory, since the requests that delete its data need that
/// memory.
pub(super) fn cache_working_bytes(limit_bytes: u64) -> u64 {
    let bytes = working_bytes(limit_bytes);
    (bytes / 2).max(bytes.min(CACHE_WORKING_BYTES_MIN))
}

/// The most that the capacity may rise in the time `elapsed`.
pub(super) fn rise_bytes(working_bytes: u64, elapsed: Duration) -> u64 {
    (working_bytes as f64 * elapsed.div_duration_f64(RISE_TIME)) as u64
}

impl Spilled {
    /// What spilling adds to a capacity in memory of `hot_bytes`, which has lately fallen by `fallen_bytes`. The result
    /// does not depend on how many strings have spilled so far.
    ///
    /// § Evicting a cold key frees only its stub, so a short rise of the overhead would empty a cache. Hot strings
    /// spill to make up for that rise instead, and if that is not enough, writers wait.
    pub(super) fn capacity_bytes(self, hot_bytes: u64, fallen_bytes: u64) -> u64 {
        let fallen_bytes = fallen_bytes.min(self.bytes);
        let bytes =
            (self.bytes + self.spillable_bytes + fallen_bytes).saturating_sub((hot_bytes + fallen_bytes) / HOT_PART);
        bytes.min(self.available_bytes.max(self.bytes))
    }

    pub fn has_few_stubs(self, hot_bytes: u64) -> bool {
        self.stub_bytes < hot_bytes / STUB_PART
    }

    /// The data size at which the part that cannot spill would fill the memory, if further data resembles the present
    /// data. `u64::MAX` while that part is too small for a prediction.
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

    /// Takes in a measured overhead. The lasting overhead falls slowly towards a lower measurement, and the settled
    /// overhead rises slowly towards the lasting one.
    pub fn note_overhead(&mut self, overhead_bytes: u64, limit_bytes: u64, elapsed: Duration) {
        let fall_bytes = rise_bytes(working_bytes(limit_bytes), elapsed);
        self.bytes = self.bytes.min(overhead_bytes.max(self.bytes.saturating_sub(fall_bytes)));
        let risen_bytes = overhead_bytes.min(self.settled_bytes.saturating_add(fall_bytes / SETTLING_FACTOR));
        self.settled_bytes = self.settled_bytes.max(risen_bytes).min(self.bytes(limit_bytes));
    }

    /// Raises the lasting overhead after a defragmentation pass that has left `overhead_bytes`. The `freed_bytes` of
    /// data that were freed during the pass are discounted, since they may have caused new fragmentation.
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
