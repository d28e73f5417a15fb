//! The payload of FUNCTION DUMP and FUNCTION RESTORE.
//!
//! ```text
//! (0xF5 | a library's source, as an RDB string)... | the trailer of `payload.rs`
//! ```

use kvorum_keyspace::rdb::{DumpError, Input, Output, Version, check_trailer, with_trailer};

use crate::errors::{FunctionError, WireError};

const LIBRARY: u8 = 0xF5;
/// Written by release candidates of Redis 7.0.
const EARLY_FUNCTION: u8 = 0xF6;

/// A payload that every Redis with functions can restore.
pub fn dump_libraries<'a>(sources: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut output = Output::new(usize::MAX);
    for source in sources {
        output.bytes.push(LIBRARY);
        output.string(source).expect("the output has no limit");
    }
    with_trailer(output.bytes, Version::REDIS_7_0)
}

/// The sources in a payload. Refuses one that is longer than `bytes_max` or expands to more, or that has more than
/// `count_max` libraries.
pub fn open_libraries(payload: &[u8], bytes_max: usize, count_max: usize) -> Result<Vec<Vec<u8>>, WireError> {
    if payload.len() > bytes_max {
        return Err(FunctionError::TooLarge(bytes_max).into());
    }
    let mut input = Input::new(check_trailer(payload)?.0, bytes_max as u64);
    let mut sources = Vec::new();
    while !input.is_empty() {
        match input.byte()? {
            LIBRARY if sources.len() == count_max => return Err(FunctionError::TooMany(count_max).into()),
            LIBRARY => match input.string() {
                Ok(source) => sources.push(source.into_owned()),
                Err(DumpError::TooLarge) => return Err(FunctionError::TooLarge(bytes_max).into()),
                Err(error) => return Err(error.into()),
            },
            EARLY_FUNCTION => return Err(FunctionError::EarlyFormat.into()),
            _ => return Err(FunctionError::NotAFunction.into()),
        }
    }
    Ok(sources)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_with_a_sound_trailer_is_still_checked() {
        let cases: [(&[u8], WireError); 6] = [
            (b"\x00\x01a", FunctionError::NotAFunction.into()),
            (b"\xF6", FunctionError::EarlyFormat.into()),
            (b"\xF5\x05a", DumpError::Format.into()),
            (b"\xF5\xC3\x02\x05\x00a", DumpError::Format.into()),
            (b"\xF5\xC3\x02\x80\x7F\xFF\xFF\xFF\x00a", FunctionError::TooLarge(100).into()),
            (b"\xF5\x00\xF5\x00\xF5\x00", FunctionError::TooMany(2).into()),
        ];
        for (body, expected) in cases {
            assert_eq!(open_libraries(&with_trailer(body.to_vec(), Version::REDIS_7_4), 100, 2), Err(expected));
        }
    }
}
