//! The bytes of a document's trees. Hot path.
//!
//! ```text
//! ROOT       the root's value; a short one is cut into pieces that a leaf can pack, so it lies in its key's record
//! CHILDREN   id | value                        of an array, by id and then by position
//!            id | serial | "name": | value     of an object, by id and serial, which is the order of insertion
//! NAMES      id | "name": | serial             of an object, bytewise
//! FIGURES    the next id | the bytes of all labels and values, plus one for each child
//!
//! value      canonical text, or for a spread container:  [ or { | 00 | id
//! ```
//! Numbers are 48 bits, big-endian. Only `ROOT` is used unless the root is spread.
//!
//! § A container's id is higher than its parent's, so a change inside a child never moves the child's own element.

use std::ops::Range;

use crate::tree::Tree;
use crate::types::json::scan::label_len;

pub const ROOT: usize = 0;
pub const CHILDREN: usize = 1;
pub const NAMES: usize = 2;
pub const FIGURES: usize = 3;
pub const NUMBER_BYTES: usize = 6;

/// An array or object whose children are elements of `CHILDREN`.
#[derive(Debug, Clone, Copy)]
pub struct Spread {
    pub bracket: u8,
    pub id: usize,
}

impl Spread {
    /// `None` if the value is text, which never has a zero byte.
    pub fn of(value: &[u8]) -> Option<Self> {
        let [bracket, 0, id @ ..] = value else { return None };
        Some(Self { bracket: *bracket, id: decode(id) })
    }

    pub fn value(self) -> Vec<u8> {
        [&[self.bracket, 0][..], &encode(self.id)].concat()
    }

    pub fn is_object(self) -> bool {
        self.bracket == b'{'
    }

    /// The rank of the container's first element in `CHILDREN` or `NAMES`.
    pub fn start(self, tree: &Tree) -> usize {
        tree.lower_bound(&encode(self.id))
    }

    pub fn ranks(self, tree: &Tree) -> Range<usize> {
        self.start(tree)..tree.lower_bound(&encode(self.id + 1))
    }

    /// The label and the value in one of the container's elements.
    pub fn split(self, element: &[u8]) -> (&[u8], &[u8]) {
        let child = &element[if self.is_object() { 2 * NUMBER_BYTES } else { NUMBER_BYTES }..];
        child.split_at(label_len(self.bracket, child))
    }

    /// The id, followed by `rest`.
    pub fn key(self, rest: &[u8]) -> Vec<u8> {
        [&encode(self.id)[..], rest].concat()
    }
}

pub fn encode(number: usize) -> [u8; NUMBER_BYTES] {
    let [_, _, bytes @ ..] = (number as u64).to_be_bytes();
    bytes
}

/// The number that `bytes` starts with.
pub fn decode(bytes: &[u8]) -> usize {
    bytes[..NUMBER_BYTES].iter().fold(0, |number, byte| number << 8 | usize::from(*byte))
}
