//! The items of which every module's value consists.
//!
//! ```text
//! value   id | item... | 0              the id is a length: nine letters of 6 bits, and 10 bits of version
//! item    2 | length   or   4 | f64   or   5 | string
//! ```

use std::borrow::Cow;

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::kinds::{self, Version};
use crate::rdb::output::Output;

pub const END: u64 = 0;
const UNSIGNED: u64 = 2;
const DOUBLE: u64 = 4;
const STRING: u64 = 5;

pub fn unsigned<T: TryFrom<u64>>(input: &mut Input<'_>) -> Result<T, DumpError> {
    require(input.length()? == UNSIGNED)?;
    input.length()?.try_into().map_err(|_| DumpError::Format)
}

pub fn double(input: &mut Input<'_>) -> Result<f64, DumpError> {
    require(input.length()? == DOUBLE)?;
    input.array().map(f64::from_le_bytes)
}

pub fn string<'a>(input: &mut Input<'a>) -> Result<Cow<'a, [u8]>, DumpError> {
    require(input.length()? == STRING)?;
    input.string()
}

pub fn begin(id: u64, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    output.need(Version::REDIS_4_0);
    output.begin_value(kinds::MODULE, key).map(|()| output.length(id))
}

pub fn begin_string(len: usize, output: &mut Output) -> Option<()> {
    output.length(STRING);
    output.count(len);
    output.check_capacity(len)
}

pub fn write_unsigned(numbers: &[u64], output: &mut Output) {
    numbers.iter().flat_map(|number| [UNSIGNED, *number]).for_each(|length| output.length(length));
}

pub fn write_double(number: f64, output: &mut Output) {
    output.length(DOUBLE);
    output.bytes.extend(number.to_le_bytes());
}
