//! Estimates the replies of writes that answer with elements and leave them in place, as SORT and XAUTOCLAIM do.
//!
//! A pipeline of them can ask for far more than is stored, and their replies are built at apply, where they cannot wait
//! for the client. The connection therefore ends its batch by this estimate.

use crate::clock::Timestamp;
use crate::command::families::found_bytes;
use crate::command::parse::parse_integer;
use crate::command::spec::{Row, Run, keys_of};
use crate::keyspace::types::stream::Stream;
use crate::keyspace::{Entry, Keyspace, Lookup, Time, ValueType};
use crate::protocol::Args;
use crate::slot::KeySlot;

/// Even a full batch of copies of a smaller value is harmless.
const VALUE_BYTES_MIN: usize = 8 << 10;

/// 0 for any other command.
#[inline]
pub(crate) fn listed_bytes(row: &Row, args: &Args<'_>, keyspace: &Keyspace, database: u8) -> usize {
    if matches!(row.run, Run::Logged { .. }) { estimate(row, args, keyspace, database) } else { 0 }
}

fn estimate(row: &Row, args: &Args<'_>, keyspace: &Keyspace, database: u8) -> usize {
    let option = |name: &[u8], distance: usize| {
        let index = (2..args.len()).rfind(|index| args[*index].eq_ignore_ascii_case(name))?;
        usize::try_from(parse_integer(args.get(index + distance)?)?).ok().filter(|count| *count > 0)
    };
    let count = match row.name {
        "lmove" | "rpoplpush" => 1,
        "hgetex" | "xclaim" => args.len() - 4,
        "xautoclaim" => option(b"count", 1).unwrap_or(100),
        "xreadgroup" | "georadius" | "georadiusbymember" => option(b"count", 1).unwrap_or(usize::MAX),
        "sort" => option(b"limit", 2).unwrap_or(usize::MAX),
        _ => return 0,
    };
    let of_key = |key| {
        keyspace.read_isolated(KeySlot::of_key(key), database, |bucket| {
            match bucket.peek(key, Time::new(Timestamp(0), Timestamp(0))) {
                Lookup::Hit(entry) => bytes_of(entry, count, row, args),
                Lookup::Miss | Lookup::Due => None,
            }
        })?
    };
    keys_of(row, args).filter_map(of_key).sum()
}

/// The size of `count` average elements, or of what a search finds.
fn bytes_of(entry: Entry<'_>, count: usize, row: &Row, args: &Args<'_>) -> Option<usize> {
    let bytes = Some(entry.memory_bytes()).filter(|bytes| *bytes >= VALUE_BYTES_MIN)?;
    let (collection, value_type) = (entry.collection()?, entry.value_type());
    if value_type == ValueType::SortedSet
        && let Some(found) = found_bytes(row.name, args, &collection.clone().into())
    {
        return Some(found);
    }
    let len = if value_type == ValueType::Stream { Stream::from(collection).len() } else { collection.part(0).len() };
    Some(bytes / len.max(1) * count.min(len))
}
