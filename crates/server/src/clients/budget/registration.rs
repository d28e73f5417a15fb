//! Admits what a client registers with a node: awaited and watched keys, subscriptions and tracked prefixes.
//!
//! § A registration takes many times the memory of its request, and outlasts the request. So it first reserves memory
//! in the ledger. Afterwards it counts as overhead, like its connection: a cache evicts keys for it, and a full store
//! refuses further registrations.

use kvorum_command::WireError;
use kvorum_runtime::ledger::{CONNECTION_BYTES, Reservation};

use crate::clients::budget::account::{ADMITTED_BYTES_MIN, Account};
use crate::clients::budget::pool::Peak;

/// The names (keys, channels or prefixes) that one request registers for its client.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Registration {
    pub count: usize,
    /// The total length of the new names.
    pub name_bytes: usize,
    /// The memory of each entry, excluding its name.
    pub entry_bytes: usize,
    /// How many names of this kind the client has already.
    pub held_count: usize,
    /// The size of the larger table that must be allocated for the client's names, or 0.
    pub table_bytes: usize,
    /// Whether the names are the keys of a blocking command. § Consumers that block on a few dozen queues are how a
    /// full store is emptied, so they may use a part of the node's reserve.
    pub is_wait: bool,
}

impl Account {
    /// Reserves memory for a registration, unless it is small. The caller drops the reservation once the names are
    /// registered. Cancel-safe.
    pub(crate) async fn admit_registration(
        &self,
        registration: Registration,
    ) -> Result<Option<Reservation>, WireError> {
        let Registration { count, name_bytes, entry_bytes, held_count, table_bytes, is_wait } = registration;
        // Each name counts twice, because it is also copied into a confirmation, a call or an op.
        let bytes = count * entry_bytes + 2 * name_bytes;
        let client_bytes = (bytes / count.max(1)).saturating_mul(count + held_count);
        if client_bytes as u64 <= CONNECTION_BYTES {
            return Ok(None);
        }
        let try_resize = if is_wait { Reservation::try_resize_for_freeing } else { Reservation::try_resize };
        let mut reservation = self.budget().pool.new_reservation();
        if client_bytes < ADMITTED_BYTES_MIN && try_resize(&mut reservation, bytes as u64) {
            return Ok(Some(reservation));
        }
        let peak = Peak::known(bytes + table_bytes + name_bytes);
        Box::pin(self.reserve(bytes + table_bytes, Some(peak))).await.map(Some).ok_or(WireError::NoMemoryLeft)
    }
}
