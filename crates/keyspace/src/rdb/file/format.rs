//! The layout of an RDB file. Lengths and strings are drawn in `input.rs`; other numbers are little-endian.
//!
//! ```text
//! file      "REDIS" and 4 digits, or "VALKEY" and 3 | record... | 0xFF | CRC-64 of all that, or 0 for none
//! record    [0xFC | expiry ms i64] [0xF8 | idle length] [0xF9 | frequency u8] type byte | key string | value
//!           0xFE | length                 the database of the keys that follow
//!           0xFA | string | string        a field that describes the file
//!           0xF5 | string                 a function library
//!           0xF7 | module value           a module's own state
//!           0xFB | 2 lengths   or   0xF4 | 3 lengths      table sizes
//!           0xF3 | count | (4 bytes | module items)...    Redis: what modules attach to the next key
//!           0xF3 | ...                    Valkey: slots that the server is receiving
//!           0xF2 | template               Redis: see `hashes.rs`
//!           0xF1                          Redis: the next key is not to be evicted
//! ```
//! Files before version 5 have no checksum.

use std::io;

use crate::rdb::error::DumpError;

/// Higher bytes begin other records than keys.
pub const TYPE_MAX: u8 = 0x7F;
pub const NO_EVICTION: u8 = 0xF1;
pub const HASH_TEMPLATE: u8 = 0xF2;
pub const KEY_METADATA: u8 = 0xF3;
pub const VALKEY_SLOT_IMPORT: u8 = 0xF3;
pub const SLOT_SIZES: u8 = 0xF4;
pub const LIBRARY: u8 = 0xF5;
pub const MODULE_STATE: u8 = 0xF7;
pub const IDLE: u8 = 0xF8;
pub const FREQUENCY: u8 = 0xF9;
pub const FIELD: u8 = 0xFA;
pub const DATABASE_SIZES: u8 = 0xFB;
pub const EXPIRY_MS: u8 = 0xFC;
pub const EXPIRY_SECONDS: u8 = 0xFD;
pub const DATABASE: u8 = 0xFE;
pub const END: u8 = 0xFF;

pub const MAGIC_BYTES: usize = 9;
/// The first field of every backup. Its value is Kvorum's version.
pub const WRITER_FIELD: &[u8] = b"kvorum-ver";
/// The number of keys in a backup, in decimal.
pub const KEY_COUNT_FIELD: &[u8] = b"kvorum-keys";
/// In a file that is made from replies to DUMP: the version of the values that follow, as two bytes.
pub const VERSION_FIELD: &[u8] = b"kvorum-dump-ver";
/// In such a file: stands for a key of a type that is not read. Its value is the type byte and the key's name.
pub const UNREAD_KEY_FIELD: &[u8] = b"kvorum-unread-key";
const SHOWN_KEY_BYTES_MAX: usize = 80;

/// The most that one value may take in memory, uncompressed.
pub const VALUE_BYTES_MAX: u64 = 8 << 30;

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error(transparent)]
    Io(io::Error),
    #[error("this is not an RDB file")]
    NotRdb,
    #[error("RDB version {0} is neither Redis's nor Valkey's")]
    Version(u16),
    #[error("the data is cut off after byte {offset}")]
    Truncated { offset: u64 },
    #[error("the data is damaged before byte {offset}")]
    Damaged { offset: u64 },
    #[error("the data is damaged, or has a record of the unknown type {kind}, at byte {offset}")]
    UnknownRecord { kind: u8, offset: u64 },
    #[error("the data is damaged, or has a value of over 8 GiB or a string of over 512 MiB, before byte {offset}")]
    TooLarge { offset: u64 },
    #[error("the data is damaged: its checksum does not match")]
    Checksum,
    #[error(
        "the key {} in database {database} has the type {type_name}, which Kvorum cannot read; delete such keys and \
         save again, or import from the running server with --scan --skip-unsupported",
        shown_key(.key)
    )]
    UnreadType { database: u64, key: Vec<u8>, type_name: String },
    #[error(
        "Valkey was moving slots to this server, which had only some of their keys; wait until CLUSTER \
         GETSLOTMIGRATIONS shows that the moves have ended, then import from the running cluster or from new dumps"
    )]
    SlotImport,
    #[error("the hash templates take more than 256 MiB; import from the running server with --scan")]
    TooManyTemplates,
}

impl FileError {
    /// The error for a value that ends at `offset` and cannot be decoded.
    pub(super) fn located(error: &DumpError, offset: u64) -> Self {
        if *error == DumpError::TooLarge { Self::TooLarge { offset } } else { Self::Damaged { offset } }
    }
}

/// A key in quotes, shortened, and without bytes that a terminal would interpret.
pub fn shown_key(key: &[u8]) -> String {
    let (start, rest) = key.split_at(key.len().min(SHOWN_KEY_BYTES_MAX));
    format!("\"{}\"{}", start.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}
