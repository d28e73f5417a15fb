//! Reading back the pieces of `export.rs`. Damaged bytes give errors, and then nothing of the piece is stored.

use std::sync::atomic::Ordering::Relaxed;

use kvorum_protocol::slot::KeySlot;

use crate::memory::AccessMark;
use crate::shape::Shape;
use crate::store::Keyspace;
use crate::terms::Position;
use crate::transfer::delta::FLAG_REMOVED;
use crate::transfer::export::FLAG_PART;
use crate::transfer::reader::{Cursor, ImportError};
use crate::transfer::restore::{Fields, Restored};

/// No command makes a longer string.
const STRING_BYTES_MAX: u64 = 512 << 20;

impl Keyspace {
    /// Adds one piece to its bucket and sets the bucket's position. § Ownership is the group's, and the importer sets
    /// it at the end. Until then the bucket stays absent, and refuses reads of its incomplete data.
    pub fn import(&self, piece: &[u8]) -> Result<(), ImportError> {
        self.import_counted(piece).map(drop)
    }

    /// Also returns the memory that the piece has added. The keyspace's own count leaves absent buckets out.
    pub fn import_counted(&self, piece: &[u8]) -> Result<u64, ImportError> {
        let mut bytes = Cursor(piece);
        let number = u16::from_le_bytes(bytes.array()?);
        let key_slot = KeySlot::new(number).ok_or(ImportError::KeySlot(number))?;
        let [state] = bytes.array()?;
        if state & 0xF > 1 {
            return Err(ImportError::State(state));
        }
        let position = Position { index: bytes.u64()?, op: bytes.u32()? };
        // Collected without reserving by the announced count, which may be damaged.
        let records =
            (0..bytes.u32()?).map(|_| self.read_record(&mut bytes, key_slot)).collect::<Result<Vec<_>, _>>()?;
        if !bytes.0.is_empty() {
            return Err(ImportError::Trailing(bytes.0.len()));
        }
        Ok(self.change(key_slot, |bucket| {
            let database = bucket.database_mut(state >> 4);
            let bytes_before = database.size.bytes;
            if let Some(Restored::StringPart { key, .. }) = records.last() {
                self.context.cold.growing.store(1 << 32 | u64::from(self.context.hash(key)), Relaxed);
            }
            records.into_iter().for_each(|record| record.make(database));
            let added_bytes = database.size.bytes.saturating_sub(bytes_before);
            bucket.position = position;
            added_bytes
        }))
    }

    fn read_record<'a>(&self, bytes: &mut Cursor<'a>, key_slot: KeySlot) -> Result<Restored<'a>, ImportError> {
        let (flags, shape) = bytes.flags()?;
        if flags & FLAG_REMOVED != 0 {
            return Err(ImportError::Flags(flags));
        }
        let key_bytes = bytes.u32()? as usize;
        let value_bytes = bytes.u32()? as usize;
        let mark = AccessMark::from_bits(bytes.u32()?);
        let mut fields = Fields { flags, shape, mark, key_bytes, value_bytes, offset: 0 };
        if flags & FLAG_PART != 0 && shape == Shape::STRING {
            fields.offset = bytes.u32()? as usize;
            if (fields.offset + value_bytes) as u64 > STRING_BYTES_MAX {
                return Err(ImportError::Flags(flags));
            }
        }
        let record = Restored::read(fields, bytes, &self.context)?;
        if KeySlot::of_key(record.key()) == key_slot { Ok(record) } else { Err(ImportError::WrongKeySlot(key_slot)) }
    }
}
