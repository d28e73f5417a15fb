//! The figures of the ledger at one moment, and what follows from them. Pure.

use crate::ledger::capacity::{Lasting, Spilled};
use crate::ledger::reservation::Part;

/// The ledger at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Balance {
    pub limit_bytes: u64,
    pub reserve_bytes: u64,
    /// What a full node keeps free for grants and gaps.
    pub working_bytes: u64,
    /// § It includes the others in the node's cgroup, but not those on its machine. So only a limit at which the node
    /// would be killed stops a load or a committed entry.
    pub charge_bytes: u64,
    /// What other processes and files take of the limit.
    pub others_bytes: u64,
    /// The `used_memory` of all replicas.
    pub data_bytes: u64,
    /// The most `data_bytes` that the node can hold. § It ignores grants, whose holders wait or give up instead.
    pub capacity_bytes: u64,
    /// The part of the capacity that is on the spill disk.
    pub cold_capacity_bytes: u64,
    /// On a node that relies on that: the room for one request once all strings have spilled. § A cache evicts for no
    /// larger request, since it would lose all its cold keys and gain little.
    pub swept_free_bytes: Option<u64>,
    pub spilled: Spilled,
    /// The own charge beside the data and the grants, and the part of it that no pass has tried to return yet.
    pub overhead_bytes: u64,
    pub fragmented_bytes: u64,
    /// Negative when the node is in its reserve.
    pub free_bytes: i64,
    /// The largest single allocation, which can be less than the free memory if the address space is limited.
    pub block_bytes: u64,
    /// What waiting writes need beside the data; see `Reservation::evict_for`.
    pub wanted_bytes: u64,
    /// The grants, in the order of `Part::ALL`.
    pub part_bytes: [u64; Part::ALL.len()],
}

impl Balance {
    /// The capacity for the data in memory.
    pub fn hot_capacity_bytes(&self) -> u64 {
        self.capacity_bytes - self.cold_capacity_bytes
    }

    /// What the capacity grows to if all further data can spill.
    pub fn capacity_bytes_max(&self) -> u64 {
        self.capacity_bytes.max(self.hot_capacity_bytes() + self.spilled.available_bytes)
    }

    /// What the capacity grows to if further data is like the present. This is the figure to show.
    pub fn expected_capacity_bytes(&self) -> u64 {
        let bytes = self.spilled.filling_bytes(self.data_bytes, self.hot_capacity_bytes());
        bytes.clamp(self.capacity_bytes, self.capacity_bytes_max())
    }

    /// The most that one asker can get. It does not say how its bytes are divided, so they have to fit in one block.
    pub fn reservable_bytes(&self) -> i64 {
        self.free_bytes.min(signed(self.block_bytes))
    }

    /// The same with a quarter of the reserve. The next quarter is left to [`Self::critical_free_bytes`].
    pub(super) fn reservable_for_freeing_bytes(&self) -> i64 {
        (self.free_bytes + signed(self.reserve_bytes / 4)).min(signed(self.block_bytes))
    }

    /// Over half of the working room is gone: writers slow down, and the node gives back what it can.
    pub fn is_low(&self) -> bool {
        self.free_bytes < signed(self.working_bytes / 2)
    }

    /// The room for work that cannot be refused, such as applying a committed entry. It includes half of the reserve.
    /// § It ignores promises, because only apply may be able to release them.
    pub fn critical_free_bytes(&self) -> i64 {
        signed(self.limit_bytes - self.reserve_bytes / 2) - signed(self.charge_bytes)
    }

    /// The same for a buffer of which `held_bytes` are in the charge already. § A node that is still starting has yet
    /// to allocate what every node holds, so that is no room.
    pub fn critical_free_bytes_beside(&self, held_bytes: u64) -> i64 {
        let charge_bytes = self.charge_bytes.saturating_sub(held_bytes).max(Lasting::default().bytes(self.limit_bytes));
        Self { charge_bytes, ..*self }.critical_free_bytes()
    }
}

pub fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
