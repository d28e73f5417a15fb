//! Estimates the replies of writes that answer with elements, as pops, SORT and XAUTOCLAIM do.
//!
//! A pipeline of them can ask for far more than is stored, and their replies are built at apply, where they cannot wait
//! for the client. The connection therefore ends its batch by this estimate, and reserves that much memory before the
//! writes are proposed. GETDEL and its kind need no reservation, since a reply shares a long string.

use kvorum_keyspace::types::list::{End, List};
use kvorum_keyspace::types::stream::Stream;
use kvorum_keyspace::{Entry, Keyspace, Lookup, Time, Tree, ValueType};
use kvorum_protocol::Args;
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;

use crate::parse::parse_integer;
use crate::spec::{Count, Listing, Row, Side, keys_of};

/// Even a full batch of copies of a smaller value is harmless.
const VALUE_BYTES_MIN: usize = 8 << 10;
/// A pop that cannot take more than this is not worth a look at its key.
const POPPED_BYTES_MIN: usize = 64 << 10;
/// What a reply adds to each element of a pop: its length, and for a sorted set its score.
const FRAMING_BYTES: usize = 10;
const SCORE_BYTES: usize = 32;

/// 0 for any other command.
#[inline]
pub fn listed_bytes(row: &Row, args: &Args<'_>, keyspace: &Keyspace, database: u8) -> usize {
    row.facts.listing.map_or(0, |listing| estimate(listing, row, args, keyspace, database))
}

/// False if the estimate may be far too high to wait for.
pub fn is_listed_closely(row: &Row) -> bool {
    matches!(row.facts.listing, Some(Listing::Pops(..) | Listing::About(_)))
}

fn estimate(listing: Listing, row: &Row, args: &Args<'_>, keyspace: &Keyspace, database: u8) -> usize {
    let count = match listing {
        Listing::Pops(count, _) | Listing::About(count) | Listing::AtMost(count) => wanted_count(count, args),
        Listing::Found(_) => wanted_count(Count::OptionOrAll, args),
    };
    let is_pop = matches!(listing, Listing::Pops(..));
    if is_pop && count.saturating_mul(Tree::any_element_bytes_max()) < POPPED_BYTES_MIN {
        return 0;
    }
    let of_key = |key| {
        keyspace.read_isolated(KeySlot::of_key(key), database, |bucket| {
            match (bucket.peek(key, Time::new(Timestamp(0), Timestamp(0))), listing) {
                (Lookup::Hit(entry), Listing::Pops(_, side)) => popped_bytes(entry, count, side, args),
                (Lookup::Hit(entry), _) => bytes_of(entry, count, listing, args),
                (Lookup::Miss | Lookup::Due, _) => None,
            }
        })?
    };
    let mut sizes = keys_of(row, args).filter_map(of_key);
    if is_pop { sizes.next().unwrap_or(0) } else { sizes.sum() }
}

fn wanted_count(count: Count, args: &Args<'_>) -> usize {
    let number_at = |index| usize::try_from(parse_integer(args.get(index)?)?).ok();
    let option = |name: &[u8], distance: usize| {
        let index = (2..args.len()).rfind(|index| args[*index].eq_ignore_ascii_case(name))?;
        number_at(index + distance).filter(|count| *count > 0)
    };
    match count {
        Count::One => 1,
        Count::Argument => number_at(2).unwrap_or(1),
        Count::PerWord => args.len() - 4,
        Count::OptionOrOne => option(b"count", 1).unwrap_or(1),
        Count::OptionOrHundred => option(b"count", 1).unwrap_or(100),
        Count::OptionOrAll => option(b"count", 1).unwrap_or(usize::MAX),
        Count::LimitOrAll => option(b"limit", 2).unwrap_or(usize::MAX),
    }
}

/// For a list this is the size of the very elements, and otherwise that of average ones.
fn popped_bytes(entry: Entry<'_>, count: usize, side: Side, args: &Args<'_>) -> Option<usize> {
    let collection = entry.collection()?;
    if entry.value_type() == ValueType::List {
        let is_right = match side {
            Side::Left => false,
            Side::Right => true,
            Side::BehindKeys => args[3].eq_ignore_ascii_case(b"right"),
            Side::Keyword => args.iter().any(|word| word.eq_ignore_ascii_case(b"right")),
        };
        let list = List::from(collection);
        let ranks = list.ranks_at(if is_right { End::Right } else { End::Left }, count);
        return Some(ranks.len() * FRAMING_BYTES + list.copy_bytes(ranks).min(entry.memory_bytes()));
    }
    let len = collection.part(0).len().max(1);
    let score_bytes = if entry.value_type() == ValueType::SortedSet { SCORE_BYTES } else { 0 };
    Some((entry.memory_bytes() / len + FRAMING_BYTES + score_bytes) * count.min(len))
}

/// The size of `count` average elements, or of what a search finds.
fn bytes_of(entry: Entry<'_>, count: usize, listing: Listing, args: &Args<'_>) -> Option<usize> {
    let bytes = Some(entry.memory_bytes()).filter(|bytes| *bytes >= VALUE_BYTES_MIN)?;
    let collection = entry.collection()?;
    let value_type = entry.value_type();
    if value_type == ValueType::SortedSet
        && let Listing::Found(found_bytes) = listing
        && let Some(found) = found_bytes(args, &collection.clone().into())
    {
        return Some(found);
    }
    let len = if value_type == ValueType::Stream { Stream::from(collection).len() } else { collection.part(0).len() };
    Some(bytes / len.max(1) * count.min(len))
}
