//! Top-k sketches as values of a module.
//!
//! ```text
//! TopK-TYPE 0   k | width | depth | decay | cells | heap | item...
//! cells         one string: fingerprint u32 | count u32, row by row                              little-endian
//! heap          one string: fingerprint u32 | length u32 | 8 unused bytes | count u32 | 4 unused bytes, k times
//! item          a string that ends in a zero byte, for each of the k positions of the heap
//! ```
//! Redis cuts an item at its first zero byte when it saves it, and then leaves the fingerprint and the length of the
//! whole item in the heap. So these two are not checked, and two items may be equal.

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::modules::items::{END, begin, begin_string, double, string, unsigned, write_double, write_unsigned};
use crate::rdb::output::Output;
use crate::types::top_k::{Dimensions, Leader, TopK, fingerprint_of};
use crate::{Collection, MemberHasher, ValueType};

pub const TOP_K: u64 = 0x4E8A_4AF9_360F_1000;
const ENTRY_BYTES: usize = 24;

/// Whether the bytes of a module's value are a top-k sketch.
pub fn is_top_k(value: &[u8]) -> bool {
    Input::new(value, 0).length() == Ok(TOP_K)
}

pub fn write_top_k(sketch: &TopK, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    begin(TOP_K, key, output)?;
    let dimensions @ Dimensions { k, width, depth, decay } = sketch.dimensions();
    write_unsigned(&[k, width, depth].map(u64::from), output);
    write_double(decay, output);
    begin_string(dimensions.cells_bytes(), output)?;
    sketch.cells().try_for_each(|piece| output.raw(piece))?;
    begin_string(k as usize * ENTRY_BYTES, output)?;
    for leader in sketch.heap() {
        let words =
            leader.map_or([0; 6], |Leader { item, count }| [fingerprint_of(item), item.len() as u32, 0, 0, count, 0]);
        output.raw(words.map(u32::to_le_bytes).as_flattened())?;
    }
    for item in sketch.heap().map(|leader| leader.map_or(&[][..], |leader| leader.item)) {
        begin_string(item.len() + 1, output)?;
        output.raw(item)?;
        output.raw(&[0])?;
    }
    output.length(END);
    Some(())
}

pub fn read_top_k(input: &mut Input<'_>, hasher: MemberHasher) -> Result<TopK, DumpError> {
    let k = unsigned(input)?;
    let width = unsigned(input)?;
    let depth = unsigned(input)?;
    let decay = double(input)?;
    let dimensions = Dimensions { k, width, depth, decay };
    require(dimensions.is_sound())?;
    let cells = string(input)?;
    let heap = string(input)?;
    require(cells.len() == dimensions.cells_bytes() && heap.len() == k as usize * ENTRY_BYTES)?;
    let mut sketch = TopK::from(Collection::new(ValueType::TopK, hasher));
    sketch.create(dimensions, &cells);
    for (position, entry) in heap.as_chunks::<ENTRY_BYTES>().0.iter().enumerate() {
        let [fingerprint, count] = [0, 4].map(|word| u32::from_le_bytes(entry.as_chunks().0[word]));
        let saved = string(input)?;
        let item = saved.strip_suffix(&[0]).ok_or(DumpError::Format)?;
        require(item.len() <= dimensions.item_bytes_max())?;
        // A vacant position and the empty item have the same string.
        if !item.is_empty() || count > 0 || fingerprint == fingerprint_of(b"") {
            sketch.restore_leader(position, Leader { item, count });
        }
    }
    Ok(sketch)
}
