//! The trees of a vector set. Hot path.
//!
//! ```text
//! 0 names      name | number u64                                 ordered by name
//! 1 vectors    number u64 | vector (`settings.rs`)               ordered by number
//! 2 labels     number u64 | name length u32 | name | attributes  ordered by number
//! 3 header     quantization u8 | M u32 | dimensions u32 | input dimensions u32 | elements with attributes u64
//! 4 matrix     row...                                            only if it is not the usual one (`projection.rs`)
//! ```
//! Integers are big-endian. A new element gets the highest number plus one, and keeps that number. The vectors have a
//! tree of their own, so that a scan reads nothing else, and a change of attributes leaves that tree as it is.

use std::ops::Range;

use bytes::{Buf, BufMut};

use super::projection::Projection;
use super::settings::{Quantization, Settings, StoredVector};
use crate::collection::{Collection, CollectionType};
use crate::shape::ValueType;
use crate::tree::{ChangedRun, Tree};

const NAMES: usize = 0;
const VECTORS: usize = 1;
const LABELS: usize = 2;
const HEADER: usize = 3;
const MATRIX: usize = 4;
const NUMBER_BYTES: usize = 8;

#[derive(Debug, Clone)]
pub struct VectorSet(Collection);

/// One version of a set's vectors, by rank or by number. Cloning takes O(1).
#[derive(Debug, Clone, Default)]
pub struct Vectors(Tree);

#[derive(Debug, Clone, Copy)]
pub struct Label<'a> {
    pub name: &'a [u8],
    /// Empty if the element has none.
    pub attributes: &'a [u8],
}

impl VectorSet {
    /// Sets up a set that does not exist yet. An element must follow.
    pub fn create(&mut self, settings: Settings) {
        assert!(self.0.is_empty() && settings.is_within_limits());
        let mut header = vec![settings.quantization as u8];
        for figure in [settings.m, settings.dimensions, settings.input_dimensions] {
            header.put_u32(figure as u32);
        }
        header.put_u64(0);
        self.0.part_mut(HEADER).push(&header);
    }

    /// Gives a new set with a projection these weights: all rows, as little-endian f32.
    pub fn adopt_matrix(&mut self, weights: &[u8]) {
        let settings = self.settings();
        let usual = self.projection();
        assert_eq!(weights.len(), settings.weight_count() * size_of::<f32>());
        let rows = weights.chunks(settings.input_dimensions * size_of::<f32>());
        if rows.clone().enumerate().any(|(index, row)| *row != *usual.row(index)) {
            *self.0.part_mut(MATRIX) = rows.collect();
        }
    }

    /// A new set with the same settings and matrix. An element must follow.
    pub fn without_elements(&self) -> Self {
        let mut set = Self(Collection::new(Self::TYPE, self.0.hasher()));
        set.create(self.settings());
        *set.0.part_mut(MATRIX) = self.0.part(MATRIX).clone();
        set
    }

    pub fn len(&self) -> usize {
        self.0.part(NAMES).len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn settings(&self) -> Settings {
        let mut header = self.header();
        Settings {
            quantization: Quantization::of_code(header.get_u8()).expect("the header was made from one"),
            m: header.get_u32() as usize,
            dimensions: header.get_u32() as usize,
            input_dimensions: header.get_u32() as usize,
        }
    }

    pub fn projection(&self) -> Projection {
        Projection::of_rows(self.settings(), self.0.part(MATRIX).clone())
    }

    /// The number of elements that have attributes.
    pub fn attributed_count(&self) -> u64 {
        last_number(self.header())
    }

    pub fn vectors(&self) -> Vectors {
        Vectors(self.0.part(VECTORS).clone())
    }

    /// The labels, in the order of the vectors.
    pub fn labels(&self) -> impl Iterator<Item = Label<'_>> {
        self.0.part(LABELS).iter().map(Label::decode)
    }

    /// The work of reading all names and attributes once.
    pub fn label_work_bytes(&self) -> usize {
        self.0.part(LABELS).work_bytes(self.len())
    }

    /// Panics if no element has this number.
    pub fn label(&self, number: u64) -> Label<'_> {
        Label::decode(self.0.part(LABELS).locate_number(number).1.expect("the element exists"))
    }

    pub fn number_of(&self, name: &[u8]) -> Option<u64> {
        self.find(name).1
    }

    /// The names of these ranks, in bytewise order.
    pub fn names(&self, ranks: Range<usize>) -> impl ExactSizeIterator<Item = &[u8]> {
        self.0.part(NAMES).range(ranks).map(name_of)
    }

    /// The rank of the first name for which `is_before` is false.
    pub fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        self.0.part(NAMES).partition_point(|element| is_before(name_of(element)))
    }

    /// Adds an element or replaces its vector, and says whether it is new. `None` leaves its attributes as they are.
    pub fn put(&mut self, name: &[u8], vector: StoredVector<'_>, attributes: Option<&[u8]>) -> bool {
        assert_eq!(vector.0.len(), self.settings().vector_bytes());
        let (rank, known) = self.find(name);
        let number = known.unwrap_or_else(|| self.vectors().last_number() + 1);
        let vectors = self.0.part_mut(VECTORS);
        let element = [&number.to_be_bytes(), vector.0].concat();
        if known.is_some() {
            vectors.replace_at(&vectors.locate_number(number).0, &element);
            if let Some(attributes) = attributes {
                self.relabel(number, Label { name, attributes });
            }
            return false;
        }
        vectors.push(&element);
        let attributes = attributes.unwrap_or_default();
        self.0.part_mut(NAMES).insert(rank, &[name, &number.to_be_bytes()].concat());
        self.0.part_mut(LABELS).push(&Label { name, attributes }.encode(number));
        self.count_attributes(i64::from(!attributes.is_empty()));
        true
    }

    /// False if there is no such element.
    pub fn set_attributes(&mut self, label: Label<'_>) -> bool {
        self.number_of(label.name).map(|number| self.relabel(number, label)).is_some()
    }

    /// False if there is no such element. The set ceases to exist with its last element.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let (rank, Some(number)) = self.find(name) else { return false };
        self.count_attributes(-i64::from(!self.label(number).attributes.is_empty()));
        self.0.part_mut(NAMES).remove(rank..rank + 1);
        for part in [VECTORS, LABELS] {
            let tree = self.0.part_mut(part);
            tree.remove_at(&tree.locate_number(number).0);
        }
        if self.is_empty() {
            drop(self.0.take());
        }
        true
    }

    /// The rank that the name has or would get, and its element's number.
    fn find(&self, name: &[u8]) -> (usize, Option<u64>) {
        let rank = self.partition_point(|other| other < name);
        (rank, self.0.part(NAMES).get(rank).filter(|element| name_of(element) == name).map(last_number))
    }

    fn relabel(&mut self, number: u64, label: Label<'_>) {
        let had_none = self.label(number).attributes.is_empty();
        self.count_attributes(i64::from(had_none) - i64::from(label.attributes.is_empty()));
        let labels = self.0.part_mut(LABELS);
        labels.replace_at(&labels.locate_number(number).0, &label.encode(number));
    }

    fn count_attributes(&mut self, change: i64) {
        if change != 0 {
            let count = self.attributed_count().strict_add_signed(change);
            let header = [&self.header()[..self.header().len() - NUMBER_BYTES], &count.to_be_bytes()].concat();
            self.0.part_mut(HEADER).replace(0, &header);
        }
    }

    fn header(&self) -> &[u8] {
        self.0.part(HEADER).first().expect("the set exists")
    }
}

impl Vectors {
    #[allow(clippy::len_without_is_empty, reason = "no caller asks")]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The work of reading all vectors once.
    pub fn work_bytes(&self) -> usize {
        self.0.work_bytes(self.len())
    }

    /// The vectors of these ranks, each with its number.
    pub fn range(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = (u64, StoredVector<'_>)> {
        self.0.range(ranks).map(|mut element| (element.get_u64(), StoredVector(element)))
    }

    pub fn get(&self, number: u64) -> Option<StoredVector<'_>> {
        self.0.locate_number(number).1.map(|element| StoredVector(&element[NUMBER_BYTES..]))
    }

    /// 0 if there is no vector.
    pub fn last_number(&self) -> u64 {
        self.0.last().map_or(0, |mut element| element.get_u64())
    }

    /// How many vectors have at most this number.
    pub fn count_up_to(&self, number: u64) -> usize {
        self.0.lower_bound(&(number + 1).to_be_bytes())
    }

    /// Keeps the first `len` vectors, in O(log n).
    pub fn truncate(&mut self, len: usize) {
        self.0.remove(len.min(self.len())..self.len());
    }

    /// The runs of ranks outside which the two are equal.
    pub fn changes_since(&self, older: &Self) -> Vec<ChangedRun> {
        if self.0.is_same(&older.0) { Vec::new() } else { self.0.changes_since(&older.0) }
    }
}

impl<'a> Label<'a> {
    fn decode(element: &'a [u8]) -> Self {
        let mut rest = &element[NUMBER_BYTES..];
        let name_bytes = rest.get_u32() as usize;
        Self { name: &rest[..name_bytes], attributes: &rest[name_bytes..] }
    }

    fn encode(self, number: u64) -> Vec<u8> {
        [&number.to_be_bytes()[..], &(self.name.len() as u32).to_be_bytes(), self.name, self.attributes].concat()
    }
}

fn name_of(element: &[u8]) -> &[u8] {
    &element[..element.len() - NUMBER_BYTES]
}

fn last_number(element: &[u8]) -> u64 {
    (&element[element.len() - NUMBER_BYTES..]).get_u64()
}

impl From<Collection> for VectorSet {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<VectorSet> for Collection {
    fn from(set: VectorSet) -> Self {
        set.0
    }
}

impl CollectionType for VectorSet {
    const TYPE: ValueType = ValueType::VectorSet;
}
