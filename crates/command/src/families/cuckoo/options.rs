//! The options that say how a filter is created.

use std::ops::RangeInclusive;

use kvorum_keyspace::types::cuckoo::{BUCKET_SIZES, DISPLACEMENT_COUNTS, Dimensions, EXPANSIONS, Header};

use crate::errors::{CuckooError, WireError};
use crate::parse::{Argv, Keyword, parse_integer};

/// § Redis's defaults, for 1,024 items. They are no settings here, because replicas must agree on them.
pub(super) const DEFAULTS: Dimensions =
    Dimensions { bucket_count: 512, bucket_size: 2, displacement_count: 20, expansion: 1 };
const CAPACITY_MAX: i64 = 1 << 30;

/// A new filter takes its memory only as items arrive, but one CF.INSERT or DUMP can then need nearly all of it.
pub(super) fn full_bytes(header: &Header) -> Option<usize> {
    header.is_sound().then(|| header.table_bytes())
}

pub(super) fn parse_reserve(mut args: Argv<'_>) -> Result<Dimensions, WireError> {
    const NAMES: [&[u8]; 3] = [b"maxiterations", b"bucketsize", b"expansion"];
    if args.len().is_multiple_of(2) {
        return Err(WireError::WrongArity("cf.reserve"));
    }
    let capacity = parse_integer(args.word()?).ok_or(CuckooError::Capacity)?;
    let mut words = [None; NAMES.len()];
    while let Some(keyword) = args.next().map(Keyword::new) {
        let index = NAMES.iter().position(|name| *name == keyword.as_bytes());
        let word = args.word()?;
        // As in Redis, the first of two values counts.
        words[index.ok_or(WireError::Syntax)?].get_or_insert(word);
    }
    let displacement_count = bounded("MAXITERATIONS", words[0], DISPLACEMENT_COUNTS)?;
    let bucket_size = bounded("BUCKETSIZE", words[1], BUCKET_SIZES)?.unwrap_or(DEFAULTS.bucket_size);
    let expansion = bounded("EXPANSION", words[2], EXPANSIONS)?.unwrap_or(DEFAULTS.expansion);
    Ok(Dimensions {
        bucket_count: bucket_count(capacity, bucket_size).ok_or(CuckooError::ReservedCapacityRange)?,
        bucket_size,
        displacement_count: displacement_count.unwrap_or(DEFAULTS.displacement_count),
        expansion: if expansion == 0 { 0 } else { expansion.next_power_of_two() },
    })
}

/// Leaves the items in `args`. `None` for NOCREATE.
pub(super) fn parse_insert(command: &'static str, args: &mut Argv<'_>) -> Result<Option<Dimensions>, WireError> {
    let mut dimensions = DEFAULTS;
    let mut creates = true;
    loop {
        match args.keyword().ok_or(WireError::WrongArity(command))?.as_bytes() {
            b"capacity" => {
                let word = args.next().ok_or(WireError::WrongArity(command))?;
                let capacity = parse_integer(word).ok_or(CuckooError::Capacity)?;
                dimensions.bucket_count =
                    bucket_count(capacity, DEFAULTS.bucket_size).ok_or(CuckooError::InsertedCapacityRange)?;
            }
            b"nocreate" => creates = false,
            b"items" if Argv::is_empty(args) => return Err(WireError::WrongArity(command)),
            b"items" => return Ok(creates.then_some(dimensions)),
            _ => return Err(CuckooError::UnknownOption.into()),
        }
    }
}

/// `None` if the capacity is out of range.
fn bucket_count(capacity: i64, bucket_size: u16) -> Option<u64> {
    let is_in_range = (2 * i64::from(bucket_size)..=CAPACITY_MAX).contains(&capacity);
    is_in_range.then(|| (capacity.unsigned_abs() / u64::from(bucket_size)).next_power_of_two())
}

fn bounded(name: &'static str, word: Option<&[u8]>, range: RangeInclusive<u16>) -> Result<Option<u16>, CuckooError> {
    let Some(word) = word else { return Ok(None) };
    let number = u16::try_from(parse_integer(word).ok_or(CuckooError::NotANumber(name))?).ok();
    let min = *range.start();
    let max = *range.end();
    number.filter(|number| range.contains(number)).map(Some).ok_or(CuckooError::Range { name, min, max })
}
