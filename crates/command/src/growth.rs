//! How much memory a command may add.

use std::sync::LazyLock;

use kvorum_keyspace::{Keyspace, Lookup, Time};
use kvorum_protocol::Args;
use kvorum_runtime::clock::Timestamp;

use crate::families::{SET_IF, SET_IF_EQUAL};
use crate::outline::Outline;
use crate::parse::Argv;
use crate::spec::{Flag, OpCode, Row};
use crate::table;

/// What a new key may take beyond the body of its op: its record, and the allocator's rounding.
const KEY_OVERHEAD_BYTES: u64 = 32;

/// A smaller SET counts as a new key. Looking its key up would cost more than freeing its memory too early does.
const LOOKED_UP_BYTES_MIN: usize = 16 << 10;

/// By op code: whether its command is refused when memory is full.
static GROWS: LazyLock<[bool; OpCode::COUNT]> = LazyLock::new(|| {
    let mut grows = [false; OpCode::COUNT];
    let rows = table::rows_and_subcommands().filter(|row| row.has(Flag::DenyOom));
    let codes = rows.flat_map(|row| [row.run.plan().map(|(code, _)| code), row.joint.map(|(code, _)| code)]).flatten();
    codes.chain([SET_IF, SET_IF_EQUAL]).for_each(|code| grows[usize::from(code.0)] = true);
    grows
});

/// Whether the op's command is refused when memory is full.
pub fn grows(code: OpCode) -> bool {
    GROWS.get(usize::from(code.0)) == Some(&true)
}

/// An estimate of what the ops of `batch` add if all their keys are new. It is 0 only if none of their commands is
/// refused when memory is full. An op that copies or pads a value adds more: see `forecast.rs`.
pub fn growth_bytes(batch: &[u8]) -> u64 {
    let growing = Outline::all(batch).filter(|op| grows(op.header.code));
    growing.map(|op| op.argument_bytes() as u64 + KEY_OVERHEAD_BYTES).sum()
}

/// The part of [`growth_bytes`] that large SETs do not add, because their keys exist already.
pub fn replaced_bytes(batch: &[u8], keyspace: &Keyspace, stamp: Timestamp) -> u64 {
    if batch.len() < LOOKED_UP_BYTES_MIN {
        return 0;
    }
    let is_large_set = |op: &Outline<'_>| {
        let sets = [OpCode::SET, OpCode::SETNX, OpCode::SETEX, OpCode::PSETEX, OpCode::GETSET, SET_IF, SET_IF_EQUAL];
        op.body.len() >= LOOKED_UP_BYTES_MIN && sets.contains(&op.header.code)
    };
    let replaced = |op: Outline<'_>| {
        let key = op.words().next()?;
        keyspace.read_owned(op.header.key_slot, op.header.database, |bucket| {
            match bucket.peek(key, Time::new(stamp, stamp)) {
                Lookup::Hit(entry) => entry.memory_bytes().min(op.body.len()) as u64,
                Lookup::Miss | Lookup::Due => 0,
            }
        })
    };
    Outline::all(batch).filter(is_large_set).filter_map(replaced).sum()
}

/// The memory that a request needs at least if it succeeds; `None` if it is allowed when memory is full.
pub fn needed_bytes(row: &Row, args: &Args<'_>) -> Option<u64> {
    if !row.has(Flag::DenyOom) {
        return None;
    }
    let padding = row.facts.padding.and_then(|padding| padding(Argv::of_words(args.behind(2))));
    Some(args.span() as u64 + padding.unwrap_or(0) as u64)
}
