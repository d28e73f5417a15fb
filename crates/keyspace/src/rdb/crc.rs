//! The CRC-64 that Redis uses.

use crc::{CRC_64_REDIS, Crc, Table};

static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

pub fn crc64(bytes: &[u8]) -> u64 {
    CRC.checksum(bytes)
}

/// The checksum of `bytes` behind others whose checksum is `crc`.
pub fn extend_crc64(crc: u64, bytes: &[u8]) -> u64 {
    // The library reflects an initial value.
    let mut digest = CRC.digest_with_initial(crc.reverse_bits());
    digest.update(bytes);
    digest.finalize()
}
