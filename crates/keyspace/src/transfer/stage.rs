//! Taking in the changes of `delta.rs`: data of a slot that is not owned yet. Damaged bytes give errors, and then
//! nothing of the page is stored.

use std::collections::BTreeMap;

use kvorum_protocol::slot::{KeySlot, Slot};

use crate::memory::AccessMark;
use crate::storage::FLAG_EXPIRES;
use crate::store::Keyspace;
use crate::terms::Position;
use crate::transfer::delta::{DATABASE_SHIFT, FLAG_REMOVED};
use crate::transfer::reader::{Cursor, ImportError};
use crate::transfer::restore::{Fields, Restored};

/// Longest string: Redis's proto-max-bulk-len.
const VALUE_BYTES_MAX: usize = 512 << 20;

/// Each with its database.
type Changes<'a> = BTreeMap<KeySlot, Vec<(u8, Restored<'a>)>>;

impl Keyspace {
    /// Makes the page's changes to the slot's buckets. § Each bucket skips what it holds already, like any op.
    pub fn stage(&self, slot: Slot, position: Position, page: &[u8]) -> Result<(), ImportError> {
        for (key_slot, changes) in self.changes_from(slot, page)? {
            self.change(key_slot, |bucket| {
                if bucket.position < position {
                    changes.into_iter().for_each(|(database, change)| change.make(bucket.database_mut(database)));
                    bucket.position = position;
                }
            });
        }
        Ok(())
    }

    /// Like [`Self::stage`] for a move's last page, and then adds `shift_ms` to all expiry times of the slot. § Both
    /// happen under one lock and position, so a snapshot has both or neither.
    pub fn stage_last(&self, slot: Slot, position: Position, page: &[u8], shift_ms: i64) -> Result<(), ImportError> {
        if shift_ms == 0 {
            return self.stage(slot, position, page);
        }
        let mut changes = self.changes_from(slot, page)?;
        for key_slot in slot.key_slots() {
            self.change(key_slot, |bucket| {
                if bucket.position < position {
                    for (database, change) in changes.remove(&key_slot).unwrap_or_default() {
                        change.make(bucket.database_mut(database));
                    }
                    let databases: Vec<u8> = bucket.databases().map(|database| database.database).collect();
                    for database in databases {
                        bucket.database_mut(database).shift_expiries(shift_ms);
                    }
                    bucket.position = position;
                }
            });
        }
        Ok(())
    }

    /// Whether `stage` would take the page in.
    pub fn check_page(&self, slot: Slot, page: &[u8]) -> Result<(), ImportError> {
        self.changes_from(slot, page).map(|_| ())
    }

    /// The keys whose strings the page writes into.
    pub fn patched_keys<'a>(&self, slot: Slot, page: &'a [u8]) -> Vec<&'a [u8]> {
        let key_of = |(_, change)| {
            let Restored::StringPart { key, patch, .. } = change else { return None };
            (patch.end() > 0).then_some(key)
        };
        self.changes_from(slot, page).unwrap_or_default().into_values().flatten().filter_map(key_of).collect()
    }

    fn changes_from<'a>(&self, slot: Slot, page: &'a [u8]) -> Result<Changes<'a>, ImportError> {
        let mut bytes = Cursor(page);
        let mut changes = Changes::new();
        while !bytes.0.is_empty() {
            let (database, change) = self.change_from(&mut bytes)?;
            let key_slot = KeySlot::of_key(change.key());
            if key_slot.slot() != slot {
                return Err(ImportError::WrongSlot(key_slot));
            }
            changes.entry(key_slot).or_default().push((database, change));
        }
        Ok(changes)
    }

    fn change_from<'a>(&self, bytes: &mut Cursor<'a>) -> Result<(u8, Restored<'a>), ImportError> {
        let (flags, shape) = bytes.flags()?;
        let key_field = bytes.u32()?;
        let mark = AccessMark::from_bits(bytes.u32()?);
        let database = (key_field >> DATABASE_SHIFT) as u8;
        let key_bytes = (key_field % (1 << DATABASE_SHIFT)) as usize;
        let offset = bytes.u32()? as usize;
        let value_bytes = bytes.u32()? as usize;
        // § A patch past the end is padded, so a damaged offset could allocate any amount.
        if offset > VALUE_BYTES_MAX {
            return Err(ImportError::Truncated);
        }
        if flags & FLAG_REMOVED != 0 {
            bytes.take(if flags & FLAG_EXPIRES != 0 { size_of::<i64>() } else { 0 })?;
            return Ok((database, Restored::Removed(bytes.take(key_bytes)?)));
        }
        Ok((
            database,
            Restored::read(Fields { flags, shape, mark, key_bytes, value_bytes, offset }, bytes, &self.context)?,
        ))
    }
}
