//! The parts of a stream and the bytes of their elements, which are stored in snapshots. Hot path.
//!
//! ```text
//! part         element                                                   in the order of
//! 0 entries    id | names text | value text ... | last value             id
//! 1 figures    last id | largest deleted id | entries added              (one element)
//! 2 fields     id | names                                                id
//! 3 groups     group | last delivered id | entries read + 1 | name       name
//! 4 consumers  group | consumer | seen at | active at + 1 | name         group, name
//! 5 pending    group | id | consumer | delivered at | deliveries | turn  group, id
//! 6 owned      consumer | id                                             consumer, id
//! 7 numbers    consumer | name, or group                                 number
//! 8 idle       group | delivered at + 1, or 0 | turn | id; or group      all of it
//! 9 settings   seconds | receipts per producer | added | duplicates      (at most one element)
//! 10 receipts  producer text | request text | id                         all of it
//! 11 produced  producer text | id | request text                         all of it
//! 12 aging     id | producer text | request text                         all of it
//!
//! number  one byte if below 0xF8; else 0xF7 + n, and the number in n bytes, big-endian
//! id      milliseconds in 6 bytes, big-endian, or from 0xFF << 40 on as 0xFF and 8 bytes | sequence number
//! text    length number | bytes
//! names   field name text ...
//! ```
//! Numbers and ids order bytewise as their values do. Times, counts, `group` and `consumer` are numbers; the last two
//! stand for names, which may be long. An entry with empty `names` uses the last element of `fields` whose id is not
//! above its own. The figures keep a stream without entries in existence.
//!
//! § Parts from 8 on need feature level 3. So does `turn`, which only the groups in part 8 have.

use std::ops::Range;

use smallvec::SmallVec;

use crate::collection::{Collection, CollectionType};
use crate::shape::ValueType;
use crate::tree::Tree;
use crate::types::stream::id::StreamId;

const SHORT_NUMBERS: u8 = 0xF8;
const LONG_MS_MARK: u8 = 0xFF;
const SHORT_MS_BYTES: usize = 6;

#[derive(Debug, Clone)]
pub struct Stream(Collection);

#[derive(Debug, Clone, Copy)]
pub(super) enum Part {
    Entries = 0,
    Figures = 1,
    Fields = 2,
    Groups = 3,
    Consumers = 4,
    Pending = 5,
    Owned = 6,
    Numbers = 7,
    Idle = 8,
    Settings = 9,
    Receipts = 10,
    Produced = 11,
    Aging = 12,
}

/// An element that is being written.
#[derive(Debug, Default)]
pub(super) struct Packer(SmallVec<u8, 256>);

/// The unread rest of an element.
#[derive(Debug, Clone, Copy)]
pub(super) struct Unpacker<'a>(pub &'a [u8]);

impl CollectionType for Stream {
    const TYPE: ValueType = ValueType::Stream;
}

impl From<Collection> for Stream {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<Stream> for Collection {
    fn from(stream: Stream) -> Self {
        stream.0
    }
}

impl Stream {
    pub(super) fn part(&self, part: Part) -> &Tree {
        self.0.part(part as usize)
    }

    pub(super) fn part_mut(&mut self, part: Part) -> &mut Tree {
        self.0.part_mut(part as usize)
    }

    /// The ranks of the elements that begin with `number`.
    pub(super) fn ranks_under(&self, part: Part, number: u64) -> Range<usize> {
        let start_of = |number| self.part(part).lower_bound(Packer::default().number(number).as_bytes());
        start_of(number)..start_of(number + 1)
    }

    pub(super) fn remove_under(&mut self, part: Part, number: u64) {
        let ranks = self.ranks_under(part, number);
        self.part_mut(part).remove(ranks);
    }

    /// Inserts an element into a part that is in the order of its bytes.
    pub(super) fn insert_sorted(&mut self, part: Part, element: &Packer) {
        let rank = self.part(part).lower_bound(element.as_bytes());
        self.part_mut(part).insert(rank, element.as_bytes());
    }

    /// Removes an element from such a part, if it is there.
    pub(super) fn remove_sorted(&mut self, part: Part, element: &Packer) {
        if let Ok((rank, _)) = self.part(part).find(element.as_bytes()) {
            self.part_mut(part).remove(rank..rank + 1);
        }
    }

    /// Replaces the element at the rank that a search has found, or inserts one where the search has ended.
    pub(super) fn put(&mut self, part: Part, found: Result<usize, usize>, element: &[u8]) {
        match found {
            Ok(rank) => self.part_mut(part).replace(rank, element),
            Err(rank) => self.part_mut(part).insert(rank, element),
        }
    }
}

impl Packer {
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn number(&mut self, number: u64) -> &mut Self {
        if number < SHORT_NUMBERS.into() {
            self.0.push(number as u8);
            return self;
        }
        let skipped = number.leading_zeros() as u8 / 8;
        self.0.push(u8::MAX - skipped);
        self.few_bytes(&number.to_be_bytes()[skipped.into()..])
    }

    pub fn signed(&mut self, number: i64) -> &mut Self {
        self.number(number.cast_unsigned())
    }

    /// `Some(-1)` is read back as `None`.
    pub fn optional(&mut self, number: Option<i64>) -> &mut Self {
        self.signed(number.map_or(0, |number| number.wrapping_add(1)))
    }

    pub fn id(&mut self, id: StreamId) -> &mut Self {
        let ms = id.ms.to_be_bytes();
        if id.ms >> (8 * (SHORT_MS_BYTES - 1)) < LONG_MS_MARK.into() {
            self.few_bytes(&ms[ms.len() - SHORT_MS_BYTES..]);
        } else {
            self.bytes(&[LONG_MS_MARK]).bytes(&ms);
        }
        self.number(id.sequence)
    }

    pub fn text(&mut self, text: &[u8]) -> &mut Self {
        self.number(text.len() as u64).bytes(text)
    }

    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend_from_slice_copy(bytes);
        self
    }

    /// Like [`Self::bytes`], without its two calls to `memmove`.
    #[inline]
    fn few_bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.extend(bytes.iter().copied());
        self
    }
}

impl<'a> Unpacker<'a> {
    pub fn number(&mut self) -> u64 {
        match self.big_endian(1) {
            short if short < SHORT_NUMBERS.into() => short,
            mark => self.big_endian(mark as usize + 1 - usize::from(SHORT_NUMBERS)),
        }
    }

    pub fn signed(&mut self) -> i64 {
        self.number().cast_signed()
    }

    pub fn optional(&mut self) -> Option<i64> {
        Some(self.signed().wrapping_sub(1)).filter(|number| *number != -1)
    }

    pub fn id(&mut self) -> StreamId {
        let ms = match self.0.strip_prefix(&[LONG_MS_MARK]) {
            None => self.big_endian(SHORT_MS_BYTES),
            Some(rest) => {
                self.0 = rest;
                self.big_endian(size_of::<u64>())
            }
        };
        StreamId { ms, sequence: self.number() }
    }

    pub fn text(&mut self) -> &'a [u8] {
        let len = self.number();
        self.take(len as usize)
    }

    fn big_endian(&mut self, len: usize) -> u64 {
        self.take(len).iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    fn take(&mut self, len: usize) -> &'a [u8] {
        self.0.split_off(..len).expect("the element is as `Packer` wrote it")
    }
}
