//! What can be told about an op without applying it. The waiters of blocking commands are woken by this.

use bytes::BytesMut;
use kvorum_keyspace::rdb::file::shown_key;
use kvorum_keyspace::{Keyspace, Position};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{ArgRange, Args};
use smallvec::SmallVec;

use crate::families::{Extent, set_is_unconditional};
use crate::parse::Argv;
use crate::spec::{Applier, Duration, HEADER_BYTES, Layout, Mark, Op, OpCode, OpHeader, encode};
use crate::table;

/// A longer word is hardly a key, and hashing it would take long.
const LOOKED_UP_BYTES_MAX: usize = 4096;

/// An op whose body is borrowed.
#[derive(Debug, Clone, Copy)]
pub struct Outline<'a> {
    pub header: OpHeader,
    pub body: &'a [u8],
}

impl<'a> Outline<'a> {
    pub fn of(op: &'a Op) -> Self {
        let Op { code, key_slot, database, is_joint, .. } = *op;
        Self { header: OpHeader { code, key_slot, database, is_joint }, body: &op.body }
    }

    /// The ops of `batch`, up to the first that is damaged.
    #[inline]
    pub fn all(mut batch: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || {
            let (header, rest) = batch.split_first_chunk::<HEADER_BYTES>()?;
            let (header, length) = OpHeader::decode(header);
            let (body, next) = rest.split_at_checked(length)?;
            batch = next;
            Some(Self { header: header.ok()?, body })
        })
    }

    /// The key slots that a joint op names; none if it needs all, or is damaged.
    pub fn named_key_slots(self) -> impl Iterator<Item = KeySlot> {
        let (numbers, _) = self.split().0.as_chunks();
        numbers.iter().filter_map(|number| KeySlot::new(u16::from_le_bytes(*number)))
    }

    /// The length of the body behind the key slots.
    pub fn argument_bytes(self) -> usize {
        self.split().1.len()
    }

    /// Whether the op may change keys that it does not name.
    pub fn concerns_all_keys(self) -> bool {
        let OpHeader { code, is_joint, .. } = self.header;
        (is_joint && self.split().0.is_empty())
            || matches!(code, OpCode::FLUSH | OpCode::FLUSH_ALL | OpCode::FLUSH_SLOTS)
    }

    #[inline]
    pub fn follows_links(self) -> bool {
        table::row_of(self.header.code).is_some_and(|row| row.follows_links)
    }

    /// Adds the key slots that the op reaches through compaction rules if it is applied at `position`. `key_slots` stay
    /// ascending and distinct.
    pub fn add_linked(self, keyspace: &Keyspace, position: Position, key_slots: &mut Vec<KeySlot>) {
        let Some(row) = table::row_of(self.header.code).filter(|row| row.follows_links) else { return };
        let words = self.words().take(usize::try_from(row.keys.last).unwrap_or(usize::MAX));
        let keys = words.step_by(row.keys.step as usize).filter(|key| key.len() <= LOOKED_UP_BYTES_MAX);
        for linked in keys.flat_map(|key| keyspace.linked_key_slots(key, self.header.database, position)) {
            if let Err(index) = key_slots.binary_search(&linked) {
                key_slots.insert(index, linked);
            }
        }
    }

    /// The same joint op with only the keys of `key_slots`, which are some of those that it names. § `None` unless its
    /// row says that it is divisible, and its options leave the keys independent.
    ///
    /// The op may have millions of keys, so its words are never collected.
    pub fn part(self, key_slots: &[KeySlot]) -> Option<BytesMut> {
        let split = table::row_of(self.header.code).filter(|row| row.is_divisible)?.split?;
        // These indexes count the command's name, which the op lacks.
        let keyed = split.keyed_words_of(1 + self.words().count(), self.words().next()?);
        let keyed_words = || self.words().skip(keyed.start - 1).take(keyed.len());
        let options = || self.words().skip(keyed.end - 1);
        let are_independent = split.are_independent.is_none_or(|are_independent| are_independent(&mut options()));
        if !are_independent || !keyed.len().is_multiple_of(split.words_per_key) {
            return None;
        }
        let is_wanted = |key: &[u8]| key_slots.binary_search(&KeySlot::of_key(key)).is_ok();
        let mut part = BytesMut::new();
        let encoded = encode(&mut part, self.header.code, *key_slots.first()?, |writer| {
            writer.set_database(self.header.database);
            writer.name_key_slots(key_slots);
            if split.layout == Layout::Counted {
                let key_count = keyed_words().step_by(split.words_per_key).filter(|key| is_wanted(key)).count();
                writer.bytes(key_count.to_string().as_bytes());
            }
            let mut is_kept = false;
            for (at, word) in keyed_words().enumerate() {
                if at % split.words_per_key == 0 {
                    is_kept = is_wanted(word);
                }
                if is_kept {
                    writer.bytes(word);
                }
            }
            for word in options() {
                writer.bytes(word);
            }
            Ok(())
        });
        encoded.ok().map(|()| part)
    }

    /// Whether this release can apply the op.
    pub fn is_known(self) -> bool {
        table::applier(self.header.code).is_some()
    }

    pub fn deletes_keys(self) -> bool {
        table::row_of(self.header.code).is_some_and(|row| row.deletes_keys())
    }

    pub fn is_flush_or_swap(self) -> bool {
        let is_swap = || table::row_of(self.header.code).is_some_and(|row| row.swaps_databases());
        self.concerns_all_keys() && (self.header.code.is_group_wide() || is_swap())
    }

    /// The op's command and first argument, for a message.
    pub fn shown(self) -> String {
        let name = table::row_of(self.header.code).map_or("a write".to_owned(), |row| row.name.to_uppercase());
        let key = self.words().nth(usize::from(name.contains('|'))).unwrap_or_default();
        format!("{} {}", name.replace('|', " "), shown_key(key))
    }

    /// Whether the op can give a key new elements, or a consumer group new entries to read.
    pub fn may_feed(self) -> bool {
        table::may_feed(self.header.code)
    }

    /// How much of a JSON document the op may touch; `None` for an op without paths.
    #[inline]
    pub(super) fn extent(self) -> Option<Extent> {
        let Applier::Logged { duration: Duration::ByPath, .. } = table::applier(self.header.code)? else { return None };
        Some(Extent::of(table::row_of(self.header.code)?.name, self.words()))
    }

    /// The byte strings with which the body begins. Every key that the op names is among them.
    pub fn words(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.split().1;
        std::iter::from_fn(move || {
            let (word, next) = split_word(rest)?;
            rest = next;
            Some(word)
        })
    }

    /// Calls `read` with the words as a command's arguments.
    pub(super) fn with_args<R>(self, read: impl FnOnce(Argv<'_>) -> R) -> R {
        let mut end = 0;
        let range_of = |word: &[u8]| {
            let start = end + 4;
            end = start + word.len() as u32;
            ArgRange { start, end }
        };
        let ranges: SmallVec<ArgRange, 8> = self.words().map(range_of).collect();
        read(Argv::of_words(Args::new(self.split().1, &ranges)))
    }

    /// The words that may be keys: the first alone, if the command has no other. Very long words are left out.
    pub fn possible_keys(self) -> impl Iterator<Item = &'a [u8]> {
        let has_one_key =
            table::row_of(self.header.code).is_some_and(|row| row.keys.last == 1 && row.check_keys.is_none());
        let words = self.words().take(if has_one_key { 1 } else { usize::MAX });
        words.filter(|word| word.len() <= LOOKED_UP_BYTES_MAX)
    }

    /// The op's key, if the op is a fill whenever that key is absent. Its reply is then OK.
    pub fn filled_key(self) -> Option<&'a [u8]> {
        let row = table::row_of(self.header.code).filter(|row| row.is(Mark::Fills))?;
        // A SET that compares the old value has another code, and another body.
        let is_planned = row.run.plan().is_some_and(|(code, _)| code == self.header.code) && !self.header.is_joint;
        self.possible_keys().next().filter(|_| is_planned && set_is_unconditional(self.body))
    }

    /// The key slots of a joint op, and the rest of the body.
    fn split(self) -> (&'a [u8], &'a [u8]) {
        if !self.header.is_joint {
            return (&[], self.body);
        }
        let counted = self.body.split_first_chunk();
        counted
            .and_then(|(count, rest)| rest.split_at_checked(2 * usize::from(u16::from_le_bytes(*count))))
            .unwrap_or_default()
    }
}

/// The first word of a logged op's body, and the rest.
#[inline]
pub(super) fn split_word(body: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = body.split_first_chunk()?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
}
