//! Creating digests, adding observations and merging. Hot path.

use std::iter::Take;

use kvorum_keyspace::Event;
use kvorum_keyspace::types::t_digest::{COMPRESSION_MAX, Figures, Summary, TDigest, WEIGHT_MAX};
use kvorum_protocol::Reply;
use smallvec::SmallVec;

use crate::errors::{TDigestError, WireError};
use crate::parse::{Argv, parse_double, parse_integer};
use crate::spec::{DbMut, Size, Sizing, WorstCase, commands};

commands! { [TDigest]
    "tdigest.create" -2 [Write DenyOom Fast] key(1, Grow) write(550, tdigest_create) by_request(1, 1);
    "tdigest.reset"   2 [Write DenyOom Fast] key(1, Shrink) write(551, tdigest_reset) by_request(0, 0);
    "tdigest.add"    -3 [Write DenyOom]      key(1, Grow) write(552, tdigest_add) by_keys(add_worst_case);
    "tdigest.merge"  -4 [Write DenyOom]      key(1, Edit) counted_keys(2, 1, Read, merge_keys)
        long_write(553, tdigest_merge) by_keys(merge_worst_case);
}

const DEFAULT_COMPRESSION: u32 = 100;
/// The most centroids that one merge may have to sort.
const MERGED_COUNT_MAX: usize = 1 << 26;
/// A centroid in its leaf. Leaves are filled in order.
const STORED_CENTROID_BYTES: u64 = 20;
/// A decoded digest, a sort's scratch space and a vector's spare capacity take at most this many times the stored size.
const WORKING_PER_STORED_BYTE: u64 = 3;

#[derive(Debug, Default)]
struct MergeOptions {
    compression: Option<u32>,
    overrides: bool,
}

fn tdigest_create(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    if !matches!(args.len(), 0 | 2) {
        return Err(WireError::WrongArity("tdigest.create"));
    }
    if db.get::<TDigest>(key)?.is_some() {
        return Err(TDigestError::Exists.into());
    }
    let compression = match args.keyword() {
        None => DEFAULT_COMPRESSION,
        Some(keyword) if keyword.as_bytes() == b"compression" => compression_of(args.word()?)?,
        Some(_) => return Err(TDigestError::Keyword.into()),
    };
    let mut digest = db.empty::<TDigest>();
    digest.set_figures(Figures::new(compression));
    db.store(key, digest, Event::Silent);
    reply.ok();
    Ok(())
}

fn tdigest_reset(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    db.update(key, |digest: &mut TDigest| {
        digest.assign(&Summary::new(figures_of(digest)?.compression));
        Ok(())
    })?;
    db.notify(Event::Silent, key);
    reply.ok();
    Ok(())
}

fn tdigest_add(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let value_count = args.len();
    let add = |digest: &mut TDigest| {
        let weight = figures_of(digest)?.weight();
        let values: SmallVec<f64, 8> = args.map(observation_of).collect::<Result<_, _>>()?;
        if weight + value_count as u64 > WEIGHT_MAX {
            return Err(TDigestError::Overflow.into());
        }
        digest.add(&values);
        Ok(())
    };
    db.update_long(key, |digest: &TDigest| digest.adding_work_bytes(value_count), add)?;
    db.notify(Event::Silent, key);
    reply.ok();
    Ok(())
}

/// As in Redis, the destination loses its expiry. If it is also a source, its observations count twice.
fn tdigest_merge(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let (destination, keys) = merge_keys(&mut args)?;
    let old = db.get::<TDigest>(destination)?;
    let options = MergeOptions::parse(args)?;
    let old = old.filter(|_| !options.overrides);
    let chosen = options.compression.or_else(|| old.as_ref().map(|old| old.figures().compression));
    let mut sources = Vec::with_capacity(1 + keys.len());
    sources.extend(old);
    for key in keys {
        sources.push(db.get::<TDigest>(key)?.ok_or(TDigestError::NotFound)?);
    }
    let figures = sources.iter().map(TDigest::figures);
    let compression = chosen.unwrap_or_else(|| figures.clone().map(|of| of.compression).fold(1, u32::max));
    if figures.map(Figures::weight).fold(0, u64::saturating_add) > WEIGHT_MAX {
        return Err(TDigestError::Overflow.into());
    }
    // The result so far is sorted again for each source.
    let centroid_count: usize = sources.iter().map(TDigest::centroid_count).sum();
    let sorted_count = centroid_count + sources.len() * centroid_count.min(compression as usize);
    if sorted_count > MERGED_COUNT_MAX {
        return Err(TDigestError::TooManySources.into());
    }
    let mut merged = db.empty::<TDigest>();
    db.compute(TDigest::work_bytes(sorted_count), || {
        let mut summary = Summary::new(compression);
        sources.into_iter().for_each(|source| summary.absorb(source.summary()));
        merged.assign(&summary);
    });
    db.store(destination, merged, Event::Silent);
    reply.ok();
    Ok(())
}

/// Takes `destination numkeys source...`.
fn merge_keys<'a>(args: &mut Argv<'a>) -> Result<(&'a [u8], Take<Argv<'a>>), WireError> {
    let destination = args.word()?;
    let count = positive("numkeys", args.word()?)? as usize;
    let keys = args.clone().take(count);
    args.nth(count - 1).map(|_| (destination, keys)).ok_or(WireError::WrongArity("tdigest.merge"))
}

/// Any value may be the one that makes the digest merge its buffer.
fn add_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let added_bytes = within_limit(args.len() as u64 * STORED_CENTROID_BYTES);
    sizing.grow(key, Size { bytes: added_bytes, len: 0 });
    Some(WorstCase::keeping(added_bytes).and_working(WORKING_PER_STORED_BYTE * within_limit(sizing.size(key).bytes)))
}

/// The result and one source at a time are decoded.
fn merge_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let (destination, keys) = merge_keys(&mut args).ok()?;
    let clones_bytes = (keys.len() * size_of::<TDigest>()) as u64;
    let sizes = keys.chain([destination]).map(|key| within_limit(sizing.size(key).bytes));
    let (sum, largest) = sizes.fold((0, 0), |(sum, largest), bytes| (sum + bytes, bytes.max(largest)));
    let bytes = within_limit(sum);
    sizing.replace(destination, Size { bytes, len: 0 });
    Some(WorstCase::keeping(bytes).and_working(WORKING_PER_STORED_BYTE * (bytes + largest) + clones_bytes))
}

/// No digest takes more memory than the result.
fn within_limit(bytes: u64) -> u64 {
    bytes.min(Figures::new(COMPRESSION_MAX).capacity() as u64 * STORED_CENTROID_BYTES)
}

impl MergeOptions {
    fn parse(mut args: Argv<'_>) -> Result<Self, WireError> {
        let mut options = Self::default();
        while let Some(keyword) = args.keyword() {
            match keyword.as_bytes() {
                b"compression" => {
                    let word = args.next().ok_or(WireError::WrongArity("tdigest.merge"))?;
                    options.compression = Some(compression_of(word)?);
                }
                b"override" => options.overrides = true,
                _ => return Err(TDigestError::Keyword.into()),
            }
        }
        Ok(options)
    }
}

fn figures_of(digest: &TDigest) -> Result<Figures, TDigestError> {
    digest.exists().then(|| digest.figures()).ok_or(TDigestError::NotFound)
}

fn observation_of(word: &[u8]) -> Result<f64, TDigestError> {
    let value = parse_double(word).ok_or(TDigestError::NotANumber("val parameter"))?;
    if value.is_finite() { Ok(value) } else { Err(TDigestError::Infinite) }
}

fn compression_of(word: &[u8]) -> Result<u32, TDigestError> {
    let compression = u32::try_from(positive("compression parameter", word)?).ok();
    compression.filter(|compression| *compression <= COMPRESSION_MAX).ok_or(TDigestError::TooLarge)
}

fn positive(name: &'static str, word: &[u8]) -> Result<u64, TDigestError> {
    let number = u64::try_from(parse_integer(word).ok_or(TDigestError::NotANumber(name))?).ok();
    number.filter(|number| *number > 0).ok_or(TDigestError::NotPositive(name))
}
