//! T-digests as values of a module. The buffer is merged first.
//!
//! ```text
//! TDIS-TYPE 0   compression | min | max | capacity | merged | buffered | compressions | merged weight
//!               | buffered weight | mean... | weight...    all but the capacity and the three counts are doubles
//! ```
//! Some releases of Redis do not merge a digest's only observation, and save it as buffered, without its centroid. It
//! is the minimum. Such a Redis loads it with a weight of 0, so its later files have a weight that is 1 short.

use crate::rdb::error::DumpError;
use crate::rdb::input::{Input, require};
use crate::rdb::modules::items::{END, begin, double, unsigned, write_double, write_unsigned};
use crate::rdb::output::Output;
use crate::types::t_digest::{COMPRESSION_MAX, Centroid, Figures, Summary, TDigest};
use crate::{Collection, MemberHasher, ValueType};

pub const T_DIGEST: u64 = 0x4C32_12F9_360F_1000;
/// A double with its opcode.
const DOUBLE_ITEM_BYTES: usize = 9;
/// How far rounding may take a large sum of weights from the saved one.
const WEIGHT_ERROR_MAX: f64 = 1e-9;

pub fn write_t_digest(digest: &TDigest, key: Option<&[u8]>, output: &mut Output) -> Option<()> {
    begin(T_DIGEST, key, output)?;
    let Summary { figures, centroids } = digest.summary().compressed();
    output.check_capacity(2 * centroids.len() * DOUBLE_ITEM_BYTES)?;
    [figures.compression.into(), figures.min, figures.max].into_iter().for_each(|number| write_double(number, output));
    write_unsigned(&[figures.capacity() as u64, centroids.len() as u64, 0, figures.compression_count], output);
    [figures.weight() as f64, 0.0].into_iter().for_each(|weight| write_double(weight, output));
    centroids.iter().for_each(|centroid| write_double(centroid.mean, output));
    centroids.iter().for_each(|centroid| write_double(centroid.weight as f64, output));
    output.length(END);
    Some(())
}

pub fn read_t_digest(input: &mut Input<'_>, hasher: MemberHasher) -> Result<TDigest, DumpError> {
    let compression = whole(double(input)?)?;
    let min = double(input)?;
    let max = double(input)?;
    require((1..=COMPRESSION_MAX.into()).contains(&compression) && min.is_finite() && max.is_finite())?;
    let capacity: usize = unsigned(input)?;
    let merged_count: usize = unsigned(input)?;
    let buffered_count: usize = unsigned(input)?;
    let mut figures = Figures { compression_count: unsigned(input)?, ..Figures::new(compression as u32) };
    let merged_weight = double(input)?;
    let buffered_weight = double(input)?;
    require(capacity == figures.capacity() && merged_count <= capacity)?;
    require(buffered_weight == buffered_count as f64 && matches!((merged_count, buffered_count), (_, 0) | (0, 1)))?;

    let mut digest = TDigest::from(Collection::new(ValueType::TDigest, hasher));
    let mut means = Input::new(input.bytes((merged_count * DOUBLE_ITEM_BYTES) as u64)?, 0);
    let mut previous = min;
    for _ in 0..merged_count {
        let centroid = Centroid { mean: double(&mut means)?, weight: whole(double(input)?)? };
        if centroid.weight > 0 {
            figures.merged_weight += centroid.weight;
            require((previous..=max).contains(&centroid.mean) && i64::try_from(figures.merged_weight).is_ok())?;
            previous = centroid.mean;
            digest.push(centroid);
        }
    }
    require(
        (merged_weight - figures.merged_weight as f64).abs() <= 1.0 + WEIGHT_ERROR_MAX * figures.merged_weight as f64,
    )?;
    if buffered_count == 1 {
        require(min <= max)?;
        figures.merged_weight = 1;
        digest.push(Centroid { mean: min, weight: 1 });
    }
    if figures.merged_weight > 0 {
        (figures.min, figures.max, figures.merged_count) = (min, max, digest.centroid_count());
    }
    digest.set_figures(figures);
    Ok(digest)
}

/// A whole number that fits an i64, and is not negative.
fn whole(number: f64) -> Result<u64, DumpError> {
    require(number.fract() == 0.0 && (0.0..i64::MAX as f64).contains(&number)).map(|()| number as u64)
}
