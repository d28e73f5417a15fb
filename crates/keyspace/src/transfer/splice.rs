//! How collections are written to snapshots and sent by moves: as splices that turn an older version, or an empty
//! collection, into the newer one.
//!
//! ```text
//! splice:     part u8 | rank u64 | removed u64 | count u32 | element ...
//! element:    length u32 | bytes
//! extension:  part + 128 u8 | rank u64 | length u32 | bytes
//! ```
//! Integers are little-endian. A splice removes elements at `rank` of one tree and inserts others there. An extension
//! appends bytes to the element at `rank`, so that a long element can be cut. § Each rank counts in the tree as the
//! earlier splices have left it, so they are applied in order and exactly once.

use std::cmp::Ordering;
use std::collections::VecDeque;

use crate::collection::{Collection, PARTS_MAX};
use crate::transfer::reader::{Cursor, ImportError};
use crate::tree::{ChangedRun, Tree};

const EXTENSION: u8 = 128;
/// Comparing an element takes about as long as copying this many bytes, beside the element's own.
const COMPARISON_BYTES: usize = 16;
/// An element is cut only if it is longer than this.
const UNCUT_BYTES_MAX: usize = 4096;

/// How far [`Splices::encode_into`] may go beyond its budget.
pub const SPLICE_EXCESS_BYTES_MAX: usize = 2 * UNCUT_BYTES_MAX;

/// The splices between two versions, made a few at a time.
#[derive(Debug, Clone)]
pub struct Splices {
    older: Collection,
    newer: Collection,
    /// The runs that are left, each with its part.
    runs: VecDeque<(usize, ChangedRun)>,
    /// How much of the next new element has been encoded, if it was cut.
    cut_at: usize,
}

/// One step, as it was read.
#[derive(Debug)]
pub enum Splice<'a> {
    Replace { part: usize, rank: usize, removed: usize, elements: Vec<&'a [u8]> },
    Extend { part: usize, rank: usize, bytes: &'a [u8] },
}

impl Splices {
    pub fn new(older: Option<Collection>, newer: Collection) -> Self {
        let older = older.unwrap_or_else(|| Collection::new(newer.value_type(), newer.hasher()));
        let runs_of = |part| newer.part(part).changes_since(older.part(part)).into_iter().map(move |run| (part, run));
        let runs = (0..older.parts().len().max(newer.parts().len())).flat_map(runs_of).collect();
        Self { older, newer, runs, cut_at: 0 }
    }

    pub fn is_done(&self) -> bool {
        self.runs.is_empty()
    }

    /// Appends splices until it has written or compared about `budget` bytes.
    pub fn encode_into(&mut self, out: &mut Vec<u8>, mut budget: usize) {
        while budget > 0
            && let Some((part, run)) = self.runs.front_mut()
        {
            let older = self.older.part(*part);
            let newer = self.newer.part(*part);
            let mut step = Step { part: *part as u8, run, cut_at: &mut self.cut_at, budget: &mut budget };
            if *step.cut_at > 0 {
                step.extend(newer, out);
            } else {
                step.skip_equal(older, newer);
                step.splice(older, newer, out);
            }
            if run.older.is_empty() && run.newer.is_empty() {
                self.runs.pop_front();
            }
        }
    }
}

/// Works off the start of one run. Both sides are walked as if they were sorted. That finds the fewest changes in a
/// sorted tree, and in any other it is still correct: at worst the whole run is replaced.
struct Step<'a> {
    part: u8,
    run: &'a mut ChangedRun,
    cut_at: &'a mut usize,
    budget: &'a mut usize,
}

impl Step<'_> {
    fn skip_equal(&mut self, older: &Tree, newer: &Tree) {
        let pairs = older.range(self.run.older.clone()).zip(newer.range(self.run.newer.clone()));
        for (element, _) in pairs.take_while(|(old, new)| old == new) {
            self.run.older.start += 1;
            self.run.newer.start += 1;
            if !self.spend(COMPARISON_BYTES + element.len()) {
                return;
            }
        }
    }

    fn splice(&mut self, older: &Tree, newer: &Tree, out: &mut Vec<u8>) {
        let start = out.len();
        let rank = self.run.newer.start;
        let removed_from = self.run.older.start;
        let mut old = older.range(self.run.older.clone()).peekable();
        let mut new = newer.range(self.run.newer.clone()).peekable();
        let mut count = 0u32;
        out.extend_from_slice(&[0; 21]);
        while *self.budget > 0 {
            let Some(element) = new.peek().copied() else {
                self.run.older.start = self.run.older.end;
                break;
            };
            match old.peek().map_or(Ordering::Greater, |old| (*old).cmp(element)) {
                Ordering::Equal => break,
                Ordering::Less => {
                    old.next();
                    self.run.older.start += 1;
                    self.spend(COMPARISON_BYTES);
                }
                Ordering::Greater => {
                    new.next();
                    count += 1;
                    self.put(element, out);
                }
            }
        }
        let removed = self.run.older.start - removed_from;
        if removed == 0 && count == 0 {
            return out.truncate(start);
        }
        let fields =
            [&[self.part][..], &(rank as u64).to_le_bytes(), &(removed as u64).to_le_bytes(), &count.to_le_bytes()];
        out[start..start + 21].copy_from_slice(&fields.concat());
        self.spend(21);
    }

    fn extend(&mut self, newer: &Tree, out: &mut Vec<u8>) {
        out.push(self.part | EXTENSION);
        out.extend_from_slice(&(self.run.newer.start as u64).to_le_bytes());
        self.put(newer.get(self.run.newer.start).expect("this element was cut"), out);
    }

    /// Writes the rest of the next new element, or as much as the budget allows, which then is used up.
    fn put(&mut self, element: &[u8], out: &mut Vec<u8>) {
        let rest = &element[*self.cut_at..];
        let bytes = &rest[..rest.len().min(UNCUT_BYTES_MAX.max(*self.budget))];
        out.extend_from_slice(&u32::try_from(bytes.len()).expect("a budget is far below 4 GiB").to_le_bytes());
        out.extend_from_slice(bytes);
        self.spend(4 + bytes.len());
        if bytes.len() == rest.len() {
            *self.cut_at = 0;
            self.run.newer.start += 1;
        } else {
            *self.cut_at += bytes.len();
        }
    }

    /// Whether some budget is left.
    fn spend(&mut self, bytes: usize) -> bool {
        *self.budget = self.budget.saturating_sub(bytes);
        *self.budget > 0
    }
}

impl<'a> Splice<'a> {
    pub fn decode_all(bytes: &'a [u8]) -> Result<Vec<Self>, ImportError> {
        let mut cursor = Cursor(bytes);
        let mut splices = Vec::new();
        let number = |cursor: &mut Cursor<'_>| Ok(usize::try_from(cursor.u64()?).unwrap_or(usize::MAX));
        while !cursor.0.is_empty() {
            let [first] = cursor.array()?;
            let part = usize::from(first & !EXTENSION);
            let rank = number(&mut cursor)?;
            if part >= PARTS_MAX {
                return Err(ImportError::Flags(first));
            }
            splices.push(if first & EXTENSION != 0 {
                Self::Extend { part, rank, bytes: cursor.counted()? }
            } else {
                let removed = number(&mut cursor)?;
                let elements = (0..cursor.u32()?).map(|_| cursor.counted()).collect::<Result<_, _>>()?;
                Self::Replace { part, rank, removed, elements }
            });
        }
        Ok(splices)
    }

    /// Ranks beyond the tree, which only damage can cause, count as its end.
    pub fn apply(&self, collection: &mut Collection) {
        match self {
            Self::Replace { part, rank, removed, elements } => {
                let tree = collection.part_mut(*part);
                let rank = tree.len().min(*rank);
                tree.remove(rank..tree.len().min(rank.saturating_add(*removed)));
                (rank..).zip(elements).for_each(|(rank, element)| tree.insert(rank, element));
            }
            Self::Extend { part, rank, bytes } => collection.part_mut(*part).extend_element(*rank, bytes),
        }
    }
}
