//! Estimates what amplifying ops add to the data: those whose result can be far larger than their request.
//!
//! Such an op copies stored values (COPY, BITOP, the STORE commands), pads a string, unpacks a payload, writes to many
//! places in a JSON document, or touches new pages of a Bloom filter. Its size follows from the keys as they are, and
//! from the ops ahead of it in the same entry. The leader uses the estimate only to decide where an entry ends, so a
//! high one costs a commit, and never a key or a refusal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use crate::clock::Timestamp;
use crate::command::families::{Extent, bitfield_offsets, found_bytes, range_bytes, restored_bytes_min};
use crate::command::outline::Outline;
use crate::command::parse::{Argv, database_argument, parse_integer};
use crate::command::spec::{Category, Flag, KeyFlag, KeySpec, OpCode, Row};
use crate::command::table;
use crate::keyspace::types::bloom::{BloomFilter, HASH_COUNT_MAX, PAGE_BYTES};
use crate::keyspace::{Entry, Keyspace, Lookup, Time, ValueType};
use crate::protocol::{Args, OwnedArgs};
use crate::slot::KeySlot;

/// A larger op is not looked into, and so is the last of its entry.
const BODY_BYTES_MAX: usize = 256 << 10;
/// Elements take up to about so many times their own bytes, since a sorted set stores them twice.
const STORED_PER_BYTE: u64 = 3;
const UNBOUNDED: u64 = u64::MAX;

/// By op code. A command that needs memory and has a key which it only reads copies that key.
static AMPLIFIES: LazyLock<[bool; OpCode::COUNT]> = LazyLock::new(|| {
    let amplifies = |row: &Row| {
        matches!(row.name, "setrange" | "setbit" | "bitfield" | "restore" | "bf.add" | "bf.madd" | "bf.insert")
            || (row.has(Flag::DenyOom) && row.categories.contains(&Category::Json))
            || (row.has(Flag::DenyOom) && row.key_specs.iter().any(is_source))
    };
    std::array::from_fn(|code| table::row_of(OpCode(code as u16)).is_some_and(amplifies))
});

/// Follows the ops of one entry. § Every earlier entry must have been applied to the keyspace.
#[derive(Debug)]
pub(crate) struct Forecast<'a> {
    keyspace: &'a Keyspace,
    time: Time,
    /// By database and key: what the ops so far may have added.
    added: BTreeMap<(u8, Box<[u8]>), u64>,
    /// The keys whose stored value may have been replaced or moved away. Only an upper bound of their size is known.
    replaced: BTreeSet<(u8, Box<[u8]>)>,
    /// An op was not followed, so no size is known any more.
    is_lost: bool,
}

/// Whether any op with this code amplifies.
fn amplifies(code: OpCode) -> bool {
    AMPLIFIES.get(usize::from(code.0)) == Some(&true)
}

pub(crate) fn is_amplifying(op: Outline<'_>) -> bool {
    amplifies(op.header.code) && op.extent().is_none_or(|extent| extent == Extent::Search)
}

impl<'a> Forecast<'a> {
    pub fn new(keyspace: &'a Keyspace, stamp: Timestamp) -> Self {
        Self {
            keyspace,
            time: Time::new(stamp, stamp),
            added: BTreeMap::new(),
            replaced: BTreeSet::new(),
            is_lost: false,
        }
    }

    /// What the entry's next op may add beyond its own size; `u64::MAX` if that cannot be told.
    pub fn add(&mut self, op: Outline<'_>) -> u64 {
        let Some(row) = table::row_of(op.header.code) else { return 0 };
        let database = op.header.database;
        self.is_lost |= op.body.len() > BODY_BYTES_MAX || row.name == "swapdb";
        if self.is_lost {
            return if is_amplifying(op) { UNBOUNDED } else { 0 };
        }
        if !is_amplifying(op) {
            self.follow(row, op);
            return 0;
        }
        let request = OwnedArgs::from_words(&[row.name.as_bytes()].into_iter().chain(op.words()).collect::<Vec<_>>());
        let args = request.args();
        let (key, word) = (&args[1], |index| args.get(index).unwrap_or_default());
        match row.name {
            "setrange" => {
                // The offset follows the key, as a number instead of a word.
                let offset =
                    op.body[4 + key.len()..].first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes) as usize);
                self.pad(database, key, offset + op.body.len())
            }
            "setbit" => self.pad(database, key, parse_integer(word(2)).unwrap_or(0).max(0) as usize / 8),
            "bitfield" => self.pad(database, key, bitfield_offsets(&args).into_iter().max().unwrap_or(0)),
            "restore" => self.replace(database, key, restored_bytes_min(word(3)).saturating_mul(STORED_PER_BYTE)),
            "bf.add" | "bf.madd" | "bf.insert" => self.touch_pages(database, key, args.len() - 2),
            _ if op.extent().is_some() => self.repeat(database, op),
            _ => self.copy(database, row, &args),
        }
    }

    /// Notes what an op that does not amplify may do to the sizes of its keys.
    fn follow(&mut self, row: &Row, op: Outline<'_>) {
        let (database, word) = (op.header.database, |index| op.words().nth(index).unwrap_or_default());
        let (to_database, to) = if row.name == "move" {
            (database_argument(word(1)).unwrap_or(database), word(0))
        } else if row.key_specs.len() > 1 {
            (database, word(1))
        } else {
            let keys = op.possible_keys().take_while(|_| row.has(Flag::DenyOom));
            return keys.for_each(|key| self.note(database, key, STORED_PER_BYTE * op.body.len() as u64));
        };
        self.note(to_database, to, self.size(database, word(0)));
        self.replaced.extend([(database, word(0).into()), (to_database, to.into())]);
    }

    /// An edit pads the string up to `end`.
    fn pad(&mut self, database: u8, key: &[u8], end: usize) -> u64 {
        let size = if self.replaced.contains(&(database, key.into())) { 0 } else { self.size(database, key) };
        let padding = (end as u64).saturating_sub(size);
        self.note(database, key, padding);
        padding
    }

    /// Each bit of each item may be the first in its page.
    fn touch_pages(&mut self, database: u8, key: &[u8], item_count: usize) -> u64 {
        let stored = self.stored(database, key, |entry| entry.collection()).flatten();
        let filter = stored.filter(|stored| stored.value_type() == ValueType::Bloom).map(BloomFilter::from);
        let hash_count = filter.and_then(|filter| filter.layers().next_back()).map(|(_, layer)| layer.hash_count + 1);
        let bytes = (item_count * PAGE_BYTES) as u64 * u64::from(hash_count.unwrap_or(HASH_COUNT_MAX));
        self.note(database, key, bytes);
        bytes
    }

    /// A JSON path may match about as many values as its document has bytes, and each match gets a copy of the value.
    fn repeat(&mut self, database: u8, op: Outline<'_>) -> u64 {
        let body_bytes = op.body.len() as u64;
        let grow = |key| {
            let bytes = self.size(database, key).saturating_add(body_bytes).saturating_mul(body_bytes);
            self.note(database, key, bytes);
            bytes
        };
        op.possible_keys().map(grow).reduce(u64::saturating_add).unwrap_or(UNBOUNDED)
    }

    /// Unless the command says more, a result is taken to be as large as its sources together.
    fn copy(&mut self, database: u8, row: &Row, args: &Args<'_>) -> u64 {
        let keys_of = |spec: &KeySpec| spec.positions(args).into_iter().flatten().filter_map(|index| args.get(index));
        let has_option = |option: &[u8]| args.iter().skip(2).any(|word| word.eq_ignore_ascii_case(option));
        let sources = row.key_specs.iter().filter(|spec| is_source(spec)).flat_map(keys_of);
        let mut sizes = sources.map(|key| self.size(database, key));
        let bytes = match row.name {
            "sort" if has_option(b"get") => UNBOUNDED,
            "sinterstore" | "zinterstore" => sizes.min().unwrap_or(0),
            "sdiffstore" | "zdiffstore" => sizes.next().unwrap_or(0),
            "zrangestore" | "geosearchstore" | "georadius" | "georadiusbymember" => {
                sizes.chain(self.selected(database, row, args)).min().unwrap_or(0)
            }
            _ => sizes.fold(0, u64::saturating_add),
        };
        let option = (3..args.len()).rfind(|index| row.name == "copy" && args[*index].eq_ignore_ascii_case(b"db"));
        let database = option.and_then(|index| database_argument(args.get(index + 1)?).ok()).unwrap_or(database);
        let destinations = row.key_specs.iter().filter(|spec| !is_source(spec)).flat_map(keys_of);
        destinations.map(|key| self.replace(database, key, bytes)).max().unwrap_or(0)
    }

    /// What a range or a search takes from a sorted set; `None` if that is not the stored one any more.
    fn selected(&self, database: u8, row: &Row, args: &Args<'_>) -> Option<u64> {
        let key = args.get(1 + row.key_specs.iter().position(is_source)?)?;
        let source = (database, key.into());
        let stored = self.stored(database, key, |entry| entry.collection())??;
        if stored.value_type() != ValueType::SortedSet || self.replaced.contains(&source) {
            return None;
        }
        let bytes = match row.name {
            "zrangestore" => range_bytes(Argv::of_words(args.behind(3)), &stored.into()),
            name => found_bytes(name, args, &stored.into()),
        }? as u64;
        Some(bytes.saturating_add(self.added.get(&source).copied().unwrap_or(0)))
    }

    fn replace(&mut self, database: u8, key: &[u8], bytes: u64) -> u64 {
        self.note(database, key, bytes.saturating_sub(self.size(database, key)));
        self.replaced.insert((database, key.into()));
        bytes
    }

    fn note(&mut self, database: u8, key: &[u8], bytes: u64) {
        let added = self.added.entry((database, key.into())).or_default();
        *added = added.saturating_add(bytes);
    }

    fn size(&self, database: u8, key: &[u8]) -> u64 {
        let stored = self.stored(database, key, |entry| entry.memory_bytes() as u64).unwrap_or(0);
        stored.saturating_add(self.added.get(&(database, key.into())).copied().unwrap_or(0))
    }

    fn stored<R>(&self, database: u8, key: &[u8], read: impl FnOnce(Entry<'_>) -> R) -> Option<R> {
        self.keyspace.read_owned(KeySlot::of_key(key), database, |bucket| match bucket.peek(key, self.time) {
            Lookup::Hit(entry) => Some(read(entry)),
            Lookup::Miss | Lookup::Due => None,
        })?
    }
}

fn is_source(spec: &KeySpec) -> bool {
    spec.flags.contains(&KeyFlag::ReadOnly)
}
