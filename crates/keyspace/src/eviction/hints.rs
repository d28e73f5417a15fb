//! The upper layers' interface to a keyspace's access marks: setting their form and tick, and copying them to other
//! replicas.

use serde::{Deserialize, Serialize};

use crate::memory::{MarkSettings, Turnover};
use crate::storage::{Bucket, Record};
use crate::store::Keyspace;
use crate::terms::KeyAddress;

/// The mark of a key that was read at a replica. It names the key by its hash, so it finds nothing on a replica that
/// was built with another hash function.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessHint {
    /// A packed [`KeyAddress`].
    pub(crate) address: u64,
    pub(crate) mark: u32,
}

impl Keyspace {
    pub fn set_marking(&self, settings: MarkSettings) {
        self.context.marks.set(settings);
        let resident = if self.has_evict_only() { self.cache_counters() } else { self.counters() };
        self.context.marks.ghosts.fit(if settings.is_weighted { resident.keys } else { 0 });
    }

    pub fn turnover(&self) -> Turnover {
        self.context.marks.turnover()
    }

    /// From now on all keys count as used at this moment, unless they are used later. They keep their counts.
    pub fn forget_recency(&self) {
        self.context.marks.forget_recency();
    }

    /// The hints that reads have left since the last call.
    pub fn take_hints(&self) -> Vec<AccessHint> {
        self.context.marks.take_hints()
    }

    /// Hints for keys that are not here are ignored.
    pub fn apply_hints(&self, hints: &[AccessHint]) {
        for hint in hints {
            let Some(address) = KeyAddress::unpack(hint.address) else { continue };
            self.read(address.key_slot, |bucket| {
                bucket.records_at(address).iter().for_each(|record| record.mark.set(hint.mark));
            });
        }
    }
}

impl Bucket {
    /// The records with the address's hash in its database. There is rarely more than one.
    pub(super) fn records_at(&self, address: KeyAddress) -> &[Record] {
        let Some(database) = self.database(address.database) else { return &[] };
        let index = database.table_of(address.hash);
        let Some(reference) = database.tables.get(index) else { return &[] };
        let records = &reference.table.records()[reference.table.lower_bound(database.range(index), address.hash)..];
        &records[..records.iter().take_while(|record| record.hash == address.hash).count()]
    }
}
