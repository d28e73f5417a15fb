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
//! ```

use std::io;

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

/// The most that one value may take in memory, uncompressed.
pub const VALUE_BYTES_MAX: u64 = 8 << 30;

#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error(transparent)]
    Io(io::Error),
    #[error("this is not an RDB file")]
    NotRdb,
    #[error("RDB version {0} is not supported; Kvorum reads the files of Redis up to 8.8 and of Valkey up to 9")]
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
}
