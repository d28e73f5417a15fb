//! A list: the elements of part 0, from left to right. Hot path.
//!
//! ```text
//! C1 | 1 to 8 bytes    an integer in decimal, as `i64` prints it: little-endian two's complement in the fewest bytes
//! C0 | bytes           an element that starts with C0 or C1
//! bytes                any other element, a single digit too
//! ```
//! UTF-8 contains neither tag, so text is stored as it is. § Every element has exactly one stored form, so searches
//! compare stored bytes.
//!
//! Lists of all sizes have this one layout. The encoding in their shape is ignored: see [`List::encoding`].

use std::borrow::Cow;
use std::io::Write;
use std::ops::{Deref, Range};

use crate::collection::{Collection, CollectionType, INSERTED_AT_ONCE, PerElement};
use crate::shape::{Encoding, ValueType};
use crate::tree::Tree;

const ESCAPE_TAG: u8 = 0xC0;
const INTEGER_TAG: u8 = 0xC1;
/// The length of `-9223372036854775808`.
const DIGITS_MAX: usize = 20;
/// A longer element ends the batch in which it is pushed.
const BATCHED_BYTES_MAX: usize = 128;
/// Redis's default `list-max-listpack-size`.
const LISTPACK_BYTES_MAX: usize = 8192;
const EMPTY_LISTPACK_BYTES: usize = 7;
/// [`List::copy_bytes`] looks at the lengths of at most this many elements. More are long work whatever their lengths.
const MEASURED_ELEMENTS_MAX: usize = 4096;

#[derive(Debug, Clone)]
pub struct List(Collection);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Left,
    Right,
}

/// An element of a list. It dereferences to the bytes that the client gave.
#[derive(Debug, Clone, Copy)]
pub struct Item<'a>(ItemBytes<'a>);

#[derive(Debug, Clone, Copy)]
enum ItemBytes<'a> {
    Borrowed(&'a [u8]),
    Digits { buffer: [u8; DIGITS_MAX], len: u8 },
}

/// An element in its stored form.
enum Stored<'a> {
    Bytes(Cow<'a, [u8]>),
    Integer { buffer: [u8; 9], len: usize },
}

impl List {
    pub fn len(&self) -> usize {
        self.tree().len()
    }

    pub fn is_empty(&self) -> bool {
        self.tree().is_empty()
    }

    pub fn get(&self, rank: usize) -> Option<Item<'_>> {
        self.tree().get(rank).map(Item::of_stored)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Item<'_>> + ExactSizeIterator {
        self.range(0..self.len())
    }

    /// The elements of those `ranks` that exist.
    pub fn range(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = Item<'_>> + ExactSizeIterator {
        self.tree().range(ranks).map(Item::of_stored)
    }

    /// The ranks of the `count` elements at `end`, or of all elements if there are fewer.
    pub fn ranks_at(&self, end: End, count: usize) -> Range<usize> {
        match end {
            End::Left => 0..count.min(self.len()),
            End::Right => self.len().saturating_sub(count)..self.len(),
        }
    }

    /// Those of `ranks` that hold `element`, ascending.
    pub fn find(&self, element: &[u8], ranks: Range<usize>) -> impl DoubleEndedIterator<Item = usize> {
        let wanted = Stored::of(element);
        let start = ranks.start;
        let numbered = self.tree().range(ranks).enumerate();
        numbered.filter(move |(_, stored)| **stored == *wanted).map(move |(offset, _)| start + offset)
    }

    pub fn push(&mut self, end: End, element: &[u8]) {
        self.insert(if end == End::Left { 0 } else { self.len() }, element);
    }

    /// Like [`Self::push`] for each of `elements` in turn.
    pub fn push_all(&mut self, end: End, elements: &[&[u8]]) {
        let stored = elements.iter().map(|element| Stored::of(element));
        let (rank, stored): (_, PerElement<_>) = match end {
            End::Left => (0, stored.rev().collect()),
            End::Right => (self.len(), stored.collect()),
        };
        self.0.part_mut(0).insert_all(rank, &stored);
    }

    /// Like [`Self::push_all`], for any number of elements of any length.
    pub fn extend<'a>(&mut self, end: End, elements: impl Iterator<Item = &'a [u8]>) {
        let mut batch = PerElement::new();
        for element in elements {
            batch.push(element);
            // § An element may be copied on its way, and a write's bound allows for one long copy at a time.
            if batch.len() == INSERTED_AT_ONCE || element.len() > BATCHED_BYTES_MAX {
                self.push_all(end, &std::mem::take(&mut batch));
            }
        }
        match batch[..] {
            [only] => self.push(end, only),
            _ => self.push_all(end, &batch),
        }
    }

    /// Panics if `rank` is above the length.
    pub fn insert(&mut self, rank: usize, element: &[u8]) {
        self.0.part_mut(0).insert(rank, &Stored::of(element));
    }

    /// Panics if there is no element at `rank`.
    pub fn replace(&mut self, rank: usize, element: &[u8]) {
        self.0.part_mut(0).replace(rank, &Stored::of(element));
    }

    /// Panics if `ranks` reach beyond the length.
    pub fn remove(&mut self, ranks: Range<usize>) {
        self.0.part_mut(0).remove(ranks);
    }

    /// Removes at most `limit` elements that equal `element`, those nearest to `end`. Returns their number.
    pub fn remove_equal(&mut self, element: &[u8], end: End, limit: usize) -> usize {
        let wanted = Stored::of(element);
        let tree = self.0.part_mut(0);
        let is_wanted = |stored: &[u8]| *stored == *wanted;
        // `passed` elements at `end` are known to stay. Each round removes one run of neighbours.
        let mut passed = 0;
        let mut removed = 0;
        while removed < limit {
            let len = tree.len();
            let most = limit - removed;
            let run = match end {
                End::Left => first_run(tree.range(passed..len).map(is_wanted), most),
                End::Right => first_run(tree.range(0..len - passed).rev().map(is_wanted), most),
            };
            let Some(run) = run else { break };
            (passed, removed) = (passed + run.start, removed + run.len());
            let start = if end == End::Left { passed } else { len - passed - run.len() };
            tree.remove(start..start + run.len());
        }
        removed
    }

    /// What OBJECT ENCODING shows: `listpack` if the elements would fit Redis's largest listpack. It is computed on
    /// demand, from at most 8 KB of elements, so that writes pay nothing for it.
    pub fn encoding(&self) -> Encoding {
        let fits = self.iter().try_fold(EMPTY_LISTPACK_BYTES, |bytes, item| {
            Some(bytes + listpack_bytes(&item)).filter(|bytes| *bytes <= LISTPACK_BYTES_MAX)
        });
        if fits.is_some() { Encoding::Listpack } else { Encoding::Quicklist }
    }

    /// An estimate of the work on `count` elements of average size (see `Tree::work_bytes`).
    pub fn work_bytes(&self, count: usize) -> usize {
        self.tree().work_bytes(count)
    }

    /// An estimate of the work of copying these elements, which notices one long element among many short ones.
    pub fn copy_bytes(&self, ranks: Range<usize>) -> usize {
        if ranks.len() > MEASURED_ELEMENTS_MAX {
            return self.work_bytes(ranks.len());
        }
        self.tree().range(ranks).map(<[u8]>::len).sum()
    }

    fn tree(&self) -> &Tree {
        self.0.part(0)
    }
}

impl CollectionType for List {
    const TYPE: ValueType = ValueType::List;
}

impl From<Collection> for List {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<List> for Collection {
    fn from(list: List) -> Self {
        list.0
    }
}

impl<'a> Item<'a> {
    #[inline]
    fn of_stored(stored: &'a [u8]) -> Self {
        match stored {
            [INTEGER_TAG, low @ ..] if (1..=8).contains(&low.len()) => Self::of_integer(low),
            [ESCAPE_TAG, bytes @ ..] | bytes => Self(ItemBytes::Borrowed(bytes)),
        }
    }

    fn of_integer(low: &[u8]) -> Self {
        let mut bytes = [0; 8];
        bytes[8 - low.len()..].copy_from_slice(low);
        let integer = i64::from_le_bytes(bytes) >> (8 * (8 - low.len()));
        let mut buffer = [0; DIGITS_MAX];
        let mut rest = &mut buffer[..];
        write!(rest, "{integer}").expect("any i64 fits the buffer");
        let len = (DIGITS_MAX - rest.len()) as u8;
        Self(ItemBytes::Digits { buffer, len })
    }
}

impl Deref for Item<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            ItemBytes::Borrowed(bytes) => bytes,
            ItemBytes::Digits { buffer, len } => &buffer[..usize::from(*len)],
        }
    }
}

impl<'a> Stored<'a> {
    fn of(element: &'a [u8]) -> Self {
        match (element, integer_of(element)) {
            ([_, _, ..], Some(integer)) => {
                let mut buffer = [INTEGER_TAG; 9];
                buffer[1..].copy_from_slice(&integer.to_le_bytes());
                Self::Integer { buffer, len: 1 + signed_bits(integer).div_ceil(8) }
            }
            ([ESCAPE_TAG | INTEGER_TAG, ..], _) => Self::Bytes([&[ESCAPE_TAG], element].concat().into()),
            _ => Self::Bytes(element.into()),
        }
    }
}

impl Deref for Stored<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Integer { buffer, len } => &buffer[..*len],
        }
    }
}

/// The integer that prints exactly as `element`.
fn integer_of(element: &[u8]) -> Option<i64> {
    let is_canonical = matches!(element, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    if is_canonical && element.len() <= DIGITS_MAX { str::from_utf8(element).ok()?.parse().ok() } else { None }
}

/// The width of `integer` in two's complement.
fn signed_bits(integer: i64) -> usize {
    65 - (integer ^ (integer >> 63)).leading_zeros() as usize
}

/// What the element takes in a listpack of Redis, if it is short enough for one.
fn listpack_bytes(element: &[u8]) -> usize {
    match integer_of(element) {
        Some(0..=127) => 2,
        Some(integer) => match signed_bits(integer) {
            ..=13 => 3,
            14..=16 => 4,
            17..=24 => 5,
            25..=32 => 6,
            33.. => 10,
        },
        None => match element.len() {
            len @ ..64 => len + 2,
            len @ 64..126 => len + 3,
            len @ 126..4096 => len + 4,
            len => len + 7,
        },
    }
}

/// The positions of the first run of `true`, cut to `most`.
fn first_run(mut matches: impl Iterator<Item = bool>, most: usize) -> Option<Range<usize>> {
    let start = matches.position(|is_match| is_match)?;
    Some(start..start + 1 + matches.take(most - 1).take_while(|is_match| *is_match).count())
}

#[cfg(test)]
mod tests {
    use kvorum_runtime::hash_secret::HashSecret;

    use super::*;
    use crate::collection::MemberHasher;
    use crate::dice::Dice;

    fn empty() -> List {
        Collection::new(ValueType::List, MemberHasher::new(HashSecret([1; 4]))).into()
    }

    #[test]
    fn the_stored_forms_are_fixed() {
        let forms: [(&[u8], &[u8]); 11] = [
            (b"", b""),
            (b"7", b"7"),
            (b"-1", b"\xC1\xFF"),
            (b"127", b"\xC1\x7F"),
            (b"128", b"\xC1\x80\x00"),
            (b"-9223372036854775808", b"\xC1\0\0\0\0\0\0\0\x80"),
            (b"9223372036854775808", b"9223372036854775808"),
            (b"007", b"007"),
            (b"-0", b"-0"),
            (b"\xC1\x7F", b"\xC0\xC1\x7F"),
            (b"\xC0", b"\xC0\xC0"),
        ];
        for (element, stored) in forms {
            assert_eq!((&*Stored::of(element), &*Item::of_stored(stored)), (stored, element));
        }
    }

    #[test]
    fn the_encoding_changes_at_8_kb_in_both_directions() {
        // Redis packs these into 2, 5 and 104 bytes.
        for (element, count) in [(&b"100"[..], 4092), (b"abc", 1637), (&[b'x'; 101], 78)] {
            let mut list = empty();
            (0..count).for_each(|_| list.push(End::Right, element));
            assert_eq!(list.encoding(), Encoding::Listpack);
            list.push(End::Left, element);
            assert_eq!(list.encoding(), Encoding::Quicklist);
            list.remove(0..1);
            assert_eq!(list.encoding(), Encoding::Listpack);
        }
    }

    #[test]
    #[ignore = "ci"]
    fn ci_a_list_behaves_as_a_vector() {
        let mut list = empty();
        let mut model = Vec::<Vec<u8>>::new();
        let mut dice = Dice::new(1);
        let mut below = |bound: usize| dice.below(bound);
        for step in 0..6000 {
            let element = match below(8) {
                0 => ((below(usize::MAX) as i64) >> below(64)).to_string().into_bytes(),
                1 => vec![0xBF + below(3) as u8; below(12)],
                2 => vec![b'x'; below(4) * 500],
                _ => (below(3) * 50).to_string().into_bytes(),
            };
            let rank = below(model.len() + 1);
            let end = [End::Left, End::Right][below(2)];
            let mut equal: Vec<usize> = (0..model.len()).filter(|rank| model[*rank] == element).collect();
            match below(20) {
                0 => {
                    let ranks = list.ranks_at(end, below(8));
                    list.remove(ranks.clone());
                    model.drain(ranks);
                }
                1 => {
                    let limit = if below(30) == 0 { usize::MAX } else { below(6) };
                    let kept = equal.len().saturating_sub(limit);
                    equal.drain(if end == End::Left { equal.len() - kept..equal.len() } else { 0..kept });
                    assert_eq!(list.remove_equal(&element, end, limit), equal.len(), "step {step}");
                    equal.iter().rev().for_each(|rank| drop(model.remove(*rank)));
                }
                2 => {
                    equal.retain(|found| *found >= rank);
                    assert!(list.find(&element, rank..model.len()).rev().eq(equal.into_iter().rev()), "step {step}");
                    assert!(list.iter().map(|item| item.to_vec()).eq(model.iter().cloned()), "step {step}");
                }
                3 if rank < model.len() => {
                    list.replace(rank, &element);
                    model[rank] = element;
                }
                10 => {
                    let several = [&element[..], b"other", b"-12"];
                    list.push_all(end, &several);
                    for element in several {
                        model.insert(if end == End::Left { 0 } else { model.len() }, element.to_vec());
                    }
                }
                4..10 => {
                    list.insert(rank, &element);
                    model.insert(rank, element);
                }
                _ => {
                    list.push(end, &element);
                    model.insert(if end == End::Left { 0 } else { model.len() }, element);
                }
            }
            assert_eq!(list.get(rank).as_deref(), model.get(rank).map(Vec::as_slice), "step {step}");
        }
    }
}
