//! Creating filters and adding items. Hot path.

use std::ops::RangeInclusive;

use kvorum_keyspace::Event;
use kvorum_keyspace::types::bloom::{BloomFilter, Growth, HASH_COUNT_MAX, Refusal};
use kvorum_keyspace::types::pages::STORED_PAGE_BYTES;
use kvorum_protocol::Reply;

use super::read::lookup_bytes;
use crate::errors::{BloomError, WireError};
use crate::parse::{Argv, parse_double, parse_integer};
use crate::spec::{DbMut, Size, Sizing, WorstCase, commands};

commands! { [Bloom]
    "bf.reserve" -4 [Write DenyOom Fast] key(1, Grow) write(340, bf_reserve) by_keys(reserve_worst_case)
        pads(reserve_padding);
    "bf.add"      3 [Write DenyOom]      key(1, Grow) write(341, bf_add) by_keys(add_worst_case);
    "bf.madd"    -3 [Write DenyOom]      key(1, Grow) counted_write(342, bf_madd, 32) by_keys(add_worst_case);
    "bf.insert"  -4 [Write DenyOom]      key(1, Grow) counted_write(343, bf_insert, 32) by_keys(insert_worst_case)
        pads(insert_padding);
}

/// § Redis's defaults. They are no settings here, because replicas must agree on them.
const DEFAULTS: Dimensions = Dimensions { capacity: 100, error_rate: 0.01, expansion: 2 };
const CAPACITIES: RangeInclusive<u32> = 1..=1 << 30;
const EXPANSIONS: RangeInclusive<u32> = 0..=32768;
/// As in Redis, a higher rate is lowered to this.
const ERROR_RATE_MAX: f64 = 0.25;

#[derive(Debug, Clone, Copy)]
struct Dimensions {
    capacity: u32,
    error_rate: f64,
    /// 0 if the filter does not scale.
    expansion: u32,
}

fn reserve_padding(args: Argv<'_>) -> Option<usize> {
    Dimensions::parse_reserve(args).ok().map(full_bytes)
}

fn insert_padding(mut args: Argv<'_>) -> Option<usize> {
    Dimensions::parse_insert(&mut args).ok()?.map(full_bytes)
}

/// A new filter takes its memory only as bits are set, but one BF.MADD or DUMP can then need nearly all of it.
fn full_bytes(Dimensions { capacity, error_rate, expansion }: Dimensions) -> usize {
    Growth::new(expansion).first_layer(capacity.into(), error_rate).bitmap_bytes()
}

fn bf_reserve(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let dimensions = Dimensions::parse_reserve(args)?;
    if db.get::<BloomFilter>(key)?.is_some() {
        return Err(BloomError::Exists.into());
    }
    db.update(key, |filter| dimensions.create(filter))?;
    db.notify(Event::Silent, key);
    reply.ok();
    Ok(())
}

fn bf_add(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let item = args.word()?;
    let is_new = db.update(key, |filter| DEFAULTS.create(filter).and_then(|()| filter.add(item).map_err(refused)))?;
    db.notify_if(is_new, Event::Silent, key);
    reply.boolean(is_new);
    Ok(())
}

fn bf_madd(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    add_all(args.word()?, args, DEFAULTS, db, reply)
}

fn bf_insert(mut args: Argv<'_>, db: &mut DbMut<'_, '_>, reply: &mut Reply) -> Result<(), WireError> {
    let key = args.word()?;
    let dimensions = Dimensions::parse_insert(&mut args)?;
    if dimensions.is_none() && db.get::<BloomFilter>(key)?.is_none() {
        return Err(BloomError::NotFound.into());
    }
    add_all(key, args, dimensions.unwrap_or(DEFAULTS), db, reply)
}

/// The reply ends with an error at the first item that does not fit. The items before it stay.
fn add_all(
    key: &[u8],
    mut items: Argv<'_>,
    dimensions: Dimensions,
    db: &mut DbMut<'_, '_>,
    reply: &mut Reply,
) -> Result<(), WireError> {
    let work_bytes = lookup_bytes(db.get(key)?.as_ref(), items.len())?;
    let mut answers = Vec::new();
    let add = |filter: &mut BloomFilter| {
        dimensions.create(filter)?;
        Ok(items.try_for_each(|item| filter.add(item).map(|is_new| answers.push(is_new))).err())
    };
    let refusal = db.update_long(key, |_| work_bytes, add)?;
    db.notify_if(answers.contains(&true), Event::Silent, key);
    reply.array(answers.len() + usize::from(refusal.is_some()));
    answers.into_iter().for_each(|is_new| reply.boolean(is_new));
    if let Some(refusal) = refusal {
        refused(refusal).reply(reply);
    }
    Ok(())
}

fn reserve_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    sizing.replace(args.next()?, Size::default());
    Some(WorstCase::default())
}

fn add_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    Some(items_worst_case(args.next()?, args.len() as u64, DEFAULTS, sizing))
}

fn insert_worst_case(mut args: Argv<'_>, sizing: &mut Sizing<'_>) -> Option<WorstCase> {
    let key = args.next()?;
    let dimensions = Dimensions::parse_insert(&mut args).ok()?;
    let worst_case = items_worst_case(key, args.len() as u64, dimensions.unwrap_or(DEFAULTS), sizing);
    if sizing.collection::<BloomFilter>(key).is_none() {
        sizing.replace(key, Size::default());
    }
    Some(worst_case)
}

/// Each bit of each item may be the first in its page. The stored filter may have expired or been deleted by then, and
/// the items then go into a new one with these dimensions.
fn items_worst_case(key: &[u8], item_count: u64, dimensions: Dimensions, sizing: &mut Sizing<'_>) -> WorstCase {
    let noted = sizing.noted(key);
    let growth = Growth::new(dimensions.expansion);
    let page_count = if noted.is_replaced {
        item_count * u64::from(HASH_COUNT_MAX)
    } else {
        let first = growth.first_layer(dimensions.capacity.into(), dimensions.error_rate);
        let all_count = noted.added.len + item_count;
        let in_stored = sizing.collection::<BloomFilter>(key).map_or(0, |filter| filter.new_pages_max(all_count));
        // The ops ahead in this entry have counted the pages of their own items.
        let all_pages = in_stored.max(BloomFilter::pages_max(first, growth, 0, all_count));
        all_pages.saturating_sub(sizing.noted_bytes_in_entry(key) / STORED_PAGE_BYTES)
    };
    sizing.grow(key, Size { bytes: page_count * STORED_PAGE_BYTES, len: item_count });
    WorstCase::keeping(page_count * STORED_PAGE_BYTES)
}

impl Dimensions {
    fn parse_reserve(mut args: Argv<'_>) -> Result<Self, WireError> {
        let error_rate = error_rate_of(args.word()?)?;
        let capacity = bounded("capacity", args.word()?, CAPACITIES)?;
        let mut expansion = None;
        let mut scales = true;
        while let Some(keyword) = args.keyword() {
            match keyword.as_bytes() {
                b"nonscaling" => scales = false,
                b"expansion" => {
                    expansion = Some(bounded("expansion", args.next().ok_or(BloomError::NoExpansion)?, EXPANSIONS)?);
                }
                _ => return Err(WireError::Syntax),
            }
        }
        let expansion = match (scales, expansion) {
            (true, _) => expansion.unwrap_or(DEFAULTS.expansion),
            (false, None | Some(0)) => 0,
            (false, Some(_)) => return Err(BloomError::NonScalingExpansion.into()),
        };
        Ok(Self { capacity, error_rate, expansion })
    }

    /// Leaves the items in `args`. `None` for NOCREATE.
    fn parse_insert(args: &mut Argv<'_>) -> Result<Option<Self>, WireError> {
        const ARITY: WireError = WireError::WrongArity("bf.insert");
        let mut dimensions = DEFAULTS;
        let mut creates = true;
        let mut scales = true;
        loop {
            let keyword = args.keyword().filter(|_| !Argv::is_empty(args)).ok_or(ARITY)?;
            let integer = |name, word, range| bounded(name, word, range).or(Err(BloomError::InsertOption(name)));
            match keyword.as_bytes() {
                b"capacity" => dimensions.capacity = integer("capacity", args.word()?, CAPACITIES)?,
                b"expansion" => dimensions.expansion = integer("expansion", args.word()?, EXPANSIONS)?,
                b"error" => {
                    dimensions.error_rate =
                        error_rate_of(args.word()?).or(Err(BloomError::InsertOption("error rate")))?
                }
                b"nocreate" => creates = false,
                b"nonscaling" => scales = false,
                b"items" => break,
                _ => return Err(BloomError::UnknownOption.into()),
            }
        }
        Ok(creates.then_some(if scales { dimensions } else { Self { expansion: 0, ..dimensions } }))
    }

    /// Leaves a filter that exists as it is.
    fn create(self, filter: &mut BloomFilter) -> Result<(), WireError> {
        if !filter.exists() {
            let growth = Growth::new(self.expansion);
            filter.create(self.capacity.into(), self.error_rate, growth).or(Err(BloomError::CannotCreate))?;
        }
        Ok(())
    }
}

fn error_rate_of(word: &[u8]) -> Result<f64, BloomError> {
    let rate = parse_double(word).ok_or(BloomError::NotANumber("error rate"))?;
    if rate > 0.0 && rate < 1.0 { Ok(rate.min(ERROR_RATE_MAX)) } else { Err(BloomError::ErrorRateRange) }
}

fn bounded(name: &'static str, word: &[u8], range: RangeInclusive<u32>) -> Result<u32, BloomError> {
    let number = u32::try_from(parse_integer(word).ok_or(BloomError::NotANumber(name))?).ok();
    let min = *range.start();
    let max = *range.end();
    number.filter(|number| range.contains(number)).ok_or(BloomError::Range { name, min, max })
}

fn refused(refusal: Refusal) -> WireError {
    match refusal {
        Refusal::Full => BloomError::Full.into(),
        Refusal::TooLarge => BloomError::CannotGrow.into(),
    }
}
