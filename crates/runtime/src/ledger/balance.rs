//! The figures of the ledger at one moment, and the figures that are derived from them. Pure.

use crate::ledger::capacity::{Lasting, Spilled, reserve_bytes, working_bytes};
use crate::ledger::reservation::Part;

/// The ledger at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Balance {
    pub limit_bytes: u64,
    /// The part of the limit that ordinary reservations never get; see `capacity::reserve_bytes`.
    pub reserve_bytes: u64,
    /// The working memory: what a full node keeps free for reservations and fragmentation.
    pub working_bytes: u64,
    /// The memory that the kernel cannot reclaim. § It includes other processes and files in the node's cgroup, but not
    /// the rest of the machine. So loading data and applying a committed entry stop only at a limit at which the node
    /// would be killed.
    pub charge_bytes: u64,
    /// The part of the limit that other processes and files use.
    pub others_bytes: u64,
    /// The `used_memory` of all replicas.
    pub data_bytes: u64,
    /// The most `data_bytes` that the node can hold. § Reservations do not lower it: when memory is short, their
    /// holders wait or give up instead.
    pub capacity_bytes: u64,
    /// The part of the capacity that is on the spill disk.
    pub cold_capacity_bytes: u64,
    /// The memory that one request could get once all strings have spilled; `None` unless the capacity includes the
    /// spill disk. § A cache does not evict for a larger request, since it would lose all its cold keys and gain
    /// little.
    pub swept_free_bytes: Option<u64>,
    pub spilled: Spilled,
    /// The process's own charge, less the data in memory, the reservations and the figure for many replicas.
    pub overhead_bytes: u64,
    /// The part of the overhead that does not count as lasting, because no defragmentation pass has failed to return it
    /// yet.
    pub fragmented_bytes: u64,
    /// The memory that is free for new reservations. Negative when the node is using its reserve.
    pub free_bytes: i64,
    /// The memory that waiting writes need in addition to the data; see `Reservation::evict_for`.
    pub wanted_bytes: u64,
    /// The memory of write requests that have found it free, and so are no part of `wanted_bytes`. They keep it until
    /// their writes are logged, so a write that lacks memory cannot wait for them.
    pub unevicted_bytes: u64,
    /// The sum of the reservations of each part, in the order of `Part::ALL`.
    pub part_bytes: [u64; Part::ALL.len()],
}

impl Balance {
    /// The capacity for the data in memory.
    pub fn hot_capacity_bytes(&self) -> u64 {
        self.capacity_bytes - self.cold_capacity_bytes
    }

    /// The capacity that the node would reach if all further data could spill.
    pub fn capacity_bytes_max(&self) -> u64 {
        self.capacity_bytes.max(self.hot_capacity_bytes() + self.spilled.available_bytes)
    }

    /// The capacity that the node would reach if further data resembled the present data. This is the figure to show to
    /// users.
    pub fn expected_capacity_bytes(&self) -> u64 {
        let bytes = self.spilled.filling_bytes(self.data_bytes, self.hot_capacity_bytes());
        bytes.clamp(self.capacity_bytes, self.capacity_bytes_max())
    }

    /// About the limit under which the node's expected capacity would be `data_bytes`.
    pub fn limit_for_data(&self, data_bytes: u64) -> u64 {
        let outside_bytes = self.limit_bytes.saturating_sub(self.reserve_bytes + self.working_bytes);
        let needed_bytes = (data_bytes + outside_bytes).saturating_sub(self.expected_capacity_bytes());
        // The reserve and the working memory grow with the limit, but far more slowly, so a few rounds come close.
        (0..4)
            .fold(needed_bytes, |limit_bytes, _| needed_bytes + reserve_bytes(limit_bytes) + working_bytes(limit_bytes))
    }

    /// The free memory plus a quarter of the reserve, for work that frees memory. The next quarter is
    /// left to [`Self::critical_free_bytes`].
    pub(super) fn reservable_for_freeing_bytes(&self) -> i64 {
        self.free_bytes + signed(self.reserve_bytes / 4)
    }

    /// Whether less than half of the working memory is free. Writers then slow down, and the node gives back what
    /// memory it can.
    pub fn is_low(&self) -> bool {
        self.free_bytes < signed(self.working_bytes / 2)
    }

    /// The critical free memory: what is free for work that cannot be refused, such as applying a committed entry. It
    /// includes half of the reserve. § It ignores memory that is reserved but not yet in use, because the holders may
    /// be unable to release that memory until apply goes on.
    pub fn critical_free_bytes(&self) -> i64 {
        signed(self.limit_bytes - self.reserve_bytes / 2) - signed(self.charge_bytes)
    }

    /// Like [`Self::critical_free_bytes`], but without counting a buffer's `held_bytes`, which are in the charge
    /// already. § The overhead that every node has never counts as free, since a node that is still starting has yet to
    /// allocate it.
    pub fn critical_free_bytes_beside(&self, held_bytes: u64) -> i64 {
        let charge_bytes = self.charge_bytes.saturating_sub(held_bytes).max(Lasting::default().bytes(self.limit_bytes));
        Self { charge_bytes, ..*self }.critical_free_bytes()
    }
}

pub fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
