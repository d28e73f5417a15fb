//! Admits what a client registers with a node: awaited and watched keys, subscriptions and tracked prefixes.
//!
//! § These take many times their request, and outlast it. So each asks the ledger first. Once registered it is
//! overhead, like its connection: a cache evicts for it, and a full store refuses more.

use kvorum_command::WireError;
use kvorum_runtime::ledger::{CONNECTION_BYTES, Reservation};

use crate::clients::budget::account::{ADMITTED_BYTES_MIN, Budget};
use crate::clients::budget::pool::Use;

/// What one request adds to its client's names.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Registration {
    pub count: usize,
    /// The new names' lengths together.
    pub name_bytes: usize,
    /// What each takes beside its name.
    pub entry_bytes: usize,
    /// The names of this kind that the client has already, and the larger table that they now need.
    pub held_count: usize,
    pub table_bytes: usize,
    /// § A worker that awaits a few dozen queues is how a full store is emptied, so it may use some of the reserve.
    pub is_wait: bool,
}

impl Budget {
    /// The caller drops the grant once the names are registered. Cancel-safe.
    pub(crate) async fn admit_registration(
        &self,
        registration: Registration,
    ) -> Result<Option<Reservation>, WireError> {
        let Registration { count, name_bytes, entry_bytes, held_count, table_bytes, is_wait } = registration;
        // A name is also in a confirmation, a call or an op.
        let bytes = count * entry_bytes + 2 * name_bytes;
        let client_bytes = (bytes / count.max(1)).saturating_mul(count + held_count);
        if client_bytes as u64 <= CONNECTION_BYTES {
            return Ok(None);
        }
        let try_resize = if is_wait { Reservation::try_resize_for_freeing } else { Reservation::try_resize };
        let mut reservation = self.pool.new_reservation();
        if client_bytes < ADMITTED_BYTES_MIN && try_resize(&mut reservation, bytes as u64) {
            return Ok(Some(reservation));
        }
        Box::pin(self.reserve(bytes + table_bytes, Use::Write)).await.map(Some).ok_or(WireError::NoMemoryLeft)
    }
}
