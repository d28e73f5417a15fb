//! The property that the fuzz target and the mutation test check.

use crate::rdb::input::Input;
use crate::rdb::kinds::Version;
use crate::rdb::read::read_value;
use crate::rdb::write::write_value;
use crate::{HashSecret, MemberHasher};

const EXPANDED_BYTES_MAX: u64 = 16 << 20;

/// Any bytes are read as a value or refused. A value is written so that reading and writing it again gives the same
/// bytes. Says whether the bytes were a value.
pub fn check_round_trip(bytes: &[u8]) -> bool {
    let rewrite = |bytes: &[u8], expanded_bytes_max| {
        let mut input = Input::new(bytes, expanded_bytes_max);
        let hasher = MemberHasher::new(HashSecret([1; 4]));
        let value = read_value(input.byte().ok()?, Version::VALKEY_9, &mut input, hasher).ok()?;
        Some(write_value(value, usize::MAX).expect("there is no limit").0)
    };
    let Some(written) = rewrite(bytes, EXPANDED_BYTES_MAX) else { return false };
    assert_eq!(rewrite(&written, u64::MAX).as_ref(), Some(&written), "from {bytes:02x?}");
    true
}
