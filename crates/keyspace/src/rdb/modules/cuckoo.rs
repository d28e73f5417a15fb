//! Cuckoo filters as values of a module.
//!
//! ```text
//! MBbloomCF 4   layers | buckets | items | deletes | bucket size | displacements | expansion | layer...
//! layer         buckets | fingerprints
//! ```

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::modules::items::{END, begin, begin_string, string, unsigned, write_unsigned};
use crate::rdb::output::Output;
use crate::types::cuckoo::{CuckooFilter, Dimensions, Header};
use crate::{Collection, MemberHasher, ValueType};

pub(super) const CUCKOO: u64 = 0x3016_E5A2_8982_1404;

pub(in crate::rdb) fn write_cuckoo(filter: &CuckooFilter, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    begin(CUCKOO, key, output)?;
    let header = filter.header();
    let Dimensions { bucket_count, bucket_size, displacement_count, expansion } = header.dimensions;
    write_unsigned(&[header.layer_count as u64, bucket_count, header.item_count, header.delete_count], output);
    write_unsigned(&[bucket_size, displacement_count, expansion].map(u64::from), output);
    for index in 0..header.layer_count {
        write_unsigned(&[header.bucket_count(index)], output);
        begin_string(header.layer_bytes(index), output)?;
        filter.read_layer(index, 0..header.layer_bytes(index)).try_for_each(|piece| output.raw(piece))?;
    }
    output.length(END);
    Some(())
}

pub(super) fn read_cuckoo(input: &mut Input<'_>, hasher: MemberHasher) -> Result<Collection, DumpError> {
    let layer_count = unsigned(input)?;
    let bucket_count = unsigned(input)?;
    let item_count = unsigned(input)?;
    let delete_count = unsigned(input)?;
    let bucket_size = unsigned(input)?;
    let displacement_count = unsigned(input)?;
    let expansion = unsigned(input)?;
    let dimensions = Dimensions { bucket_count, bucket_size, displacement_count, expansion };
    let header = Header { dimensions, layer_count, item_count, delete_count };
    let mut filter = CuckooFilter::from(Collection::new(ValueType::Cuckoo, hasher));
    filter.create(header).ok_or(DumpError::Format)?;
    for index in 0..layer_count {
        let bucket_count: u64 = unsigned(input)?;
        let bytes = string(input)?;
        require(bucket_count == header.bucket_count(index) && bytes.len() == header.layer_bytes(index))?;
        filter.write_layer(index, 0, &bytes);
    }
    Ok(filter.into())
}
