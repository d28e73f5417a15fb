//! Count-min sketches as values of a module.
//!
//! ```text
//! CMSk-TYPE 0   width | depth | total | counters      row by row, each a little-endian u32
//! ```

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::modules::items::{END, begin, begin_string, string, unsigned, write_unsigned};
use crate::rdb::output::Output;
use crate::types::count_min::{CountMinSketch, Dimensions};
use crate::{Collection, MemberHasher, ValueType};

pub(super) const COUNT_MIN: u64 = 0x08C4_A4F9_360F_1000;

pub(in crate::rdb) fn write_count_min(sketch: &CountMinSketch, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    begin(COUNT_MIN, key, output)?;
    let dimensions = sketch.dimensions();
    write_unsigned(&[dimensions.width().into(), dimensions.depth().into(), sketch.total()], output);
    begin_string(dimensions.counter_bytes(), output)?;
    sketch.counters().try_for_each(|piece| output.raw(piece))?;
    output.length(END);
    Some(())
}

pub(super) fn read_count_min(input: &mut Input<'_>, hasher: MemberHasher) -> Result<Collection, DumpError> {
    let dimensions = Dimensions::new([unsigned(input)?, unsigned(input)?]).ok_or(DumpError::Format)?;
    let total = unsigned(input)?;
    let counters = string(input)?;
    require(counters.len() == dimensions.counter_bytes())?;
    let mut sketch = CountMinSketch::from(Collection::new(ValueType::CountMin, hasher));
    sketch.create(dimensions, total, &counters);
    Ok(sketch.into())
}
