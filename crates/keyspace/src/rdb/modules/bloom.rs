//! Bloom filters as values of a module.
//!
//! ```text
//! MBbloom-- 4   items | layers | options | expansion | layer...
//! layer         capacity | error rate | hashes | bits per item | bits | power | bitmap | items
//! ```

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::modules::items::{END, begin, begin_string, double, string, unsigned, write_double, write_unsigned};
use crate::rdb::output::Output;
use crate::types::bloom::{BloomFilter, Growth, Layer};
use crate::{Collection, MemberHasher, ValueType};

pub const BLOOM: u64 = 0x3016_E5A2_89BE_F804;

pub fn write_filter(filter: &BloomFilter, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    begin(BLOOM, key, output)?;
    let Growth { options, expansion } = filter.growth();
    write_unsigned(&[filter.item_count(), filter.layer_count() as u64, options.into(), expansion.into()], output);
    for (index, layer) in filter.layers() {
        write_unsigned(&[layer.capacity], output);
        write_double(layer.error_rate, output);
        write_unsigned(&[layer.hash_count.into()], output);
        write_double(layer.bits_per_item, output);
        write_unsigned(&[layer.bit_count, layer.power.into()], output);
        begin_string(layer.bitmap_bytes(), output)?;
        filter.read_bitmap(index, 0..layer.bitmap_bytes()).try_for_each(|piece| output.raw(piece))?;
        write_unsigned(&[layer.item_count], output);
    }
    output.length(END);
    Some(())
}

pub fn read_filter(input: &mut Input<'_>, hasher: MemberHasher) -> Result<BloomFilter, DumpError> {
    let mut filter = BloomFilter::from(Collection::new(ValueType::Bloom, hasher));
    let item_count: u64 = unsigned(input)?;
    let layer_count: usize = unsigned(input)?;
    let growth = Growth { options: unsigned(input)?, expansion: unsigned(input)? };
    for index in 0..layer_count {
        let capacity = unsigned(input)?;
        let error_rate = double(input)?;
        let hash_count = unsigned(input)?;
        let bits_per_item = double(input)?;
        let bit_count = unsigned(input)?;
        let power = unsigned(input)?;
        let bitmap = string(input)?;
        let item_count = unsigned(input)?;
        let layer = Layer { bit_count, item_count, error_rate, bits_per_item, hash_count, capacity, power };
        require(bitmap.len() == layer.bitmap_bytes() && filter.push_layer(layer, growth).is_ok())?;
        filter.write_bitmap(index, 0, &bitmap);
    }
    require(filter.item_count() == item_count).map(|()| filter)
}
