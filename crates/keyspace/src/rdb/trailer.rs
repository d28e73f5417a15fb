//! The trailer that makes a value the payload of DUMP and RESTORE.
//!
//! ```text
//! value | RDB version u16 | CRC-64 of all that u64          little-endian
//! ```

use crate::rdb::crc::crc64;
use crate::rdb::error::DumpError;
use crate::rdb::kinds::Version;

pub fn with_trailer(mut body: Vec<u8>, Version(version): Version) -> Vec<u8> {
    body.extend(version.to_le_bytes());
    body.extend(crc64(&body).to_le_bytes());
    body
}

pub fn stated_version(payload: &[u8]) -> Option<Version> {
    payload.last_chunk::<10>().map(|[low, high, ..]| Version(u16::from_le_bytes([*low, *high])))
}

/// What comes before the trailer, and its version.
pub fn check_trailer(payload: &[u8]) -> Result<(&[u8], Version), DumpError> {
    let (summed, checksum) = payload.split_last_chunk().ok_or(DumpError::Trailer)?;
    let (body, version) = summed.split_last_chunk().ok_or(DumpError::Trailer)?;
    let version = Version(u16::from_le_bytes(*version));
    if !(version.is_known() || version.is_later()) || crc64(summed) != u64::from_le_bytes(*checksum) {
        return Err(DumpError::Trailer);
    }
    Ok((body, version))
}
