//! A cuckoo filter's elements, and lookups in them. `write.rs` adds and removes items. Hot path.
//!
//! All elements are in part 0, numbered as `pages.rs` describes. Figures 0 are the header. Each layer is an array of
//! its buckets, in which a 0 is a free place.

use std::ops::Range;

use crate::collection::{Collection, CollectionType};
use crate::murmur::murmur_hash_64a;
use crate::shape::ValueType;
use crate::tree::Tree;
use crate::types::cuckoo::header::{Header, Layer};
use crate::types::pages::{PAGE_BYTES, figures, put_figures};

pub(super) const FREE: u8 = 0;

#[derive(Debug, Clone)]
pub struct CuckooFilter(Collection);

/// An item's byte, with a number whose lowest bits name the first of its two buckets in each layer.
#[derive(Debug, Clone, Copy)]
pub struct Fingerprint {
    pub(super) byte: u8,
    pub(super) bucket: u64,
}

impl Fingerprint {
    pub fn of(item: &[u8]) -> Self {
        let hash = murmur_hash_64a(item, 0);
        Self { byte: (hash % 255 + 1) as u8, bucket: hash }
    }

    pub(super) fn other_bucket(self) -> u64 {
        self.bucket ^ (u64::from(self.byte) * 0x5BD1_E995)
    }
}

impl Layer {
    pub(super) fn bucket_offset(self, bucket: u64) -> usize {
        (bucket & self.mask) as usize * self.bucket_size
    }

    /// The offset of the first `byte` in a bucket, which may lie in two pages.
    #[inline]
    pub(super) fn find_in_bucket(self, tree: &Tree, bucket: u64, byte: u8) -> Option<usize> {
        let mut offset = self.bucket_offset(bucket);
        for piece in self.array.read(tree, offset..offset + self.bucket_size) {
            match piece.iter().position(|stored| *stored == byte) {
                Some(place) => return Some(offset + place),
                None => offset += piece.len(),
            }
        }
        None
    }

    /// The offset of the first `byte` in the fingerprint's two buckets.
    #[inline]
    pub(super) fn find(self, tree: &Tree, fingerprint: Fingerprint, byte: u8) -> Option<usize> {
        self.find_in_bucket(tree, fingerprint.bucket, byte)
            .or_else(|| self.find_in_bucket(tree, fingerprint.other_bucket(), byte))
    }
}

impl CuckooFilter {
    pub fn exists(&self) -> bool {
        !self.0.is_empty()
    }

    /// Sets up a filter that does not exist yet, with empty layers. `None` if the header is not sound.
    pub fn create(&mut self, header: Header) -> Option<()> {
        header.is_sound().then(|| self.set_header(&header))
    }

    #[inline]
    pub fn header(&self) -> Header {
        Header::decode(figures(self.tree(), 0)).expect("the stored header is whole")
    }

    pub fn contains(&self, fingerprint: Fingerprint) -> bool {
        self.header().layers().any(|layer| layer.find(self.tree(), fingerprint, fingerprint.byte).is_some())
    }

    /// As in Redis, a fingerprint whose two buckets are the same one counts twice.
    pub fn count(&self, fingerprint: Fingerprint) -> usize {
        let count_in = |layer: Layer, bucket| {
            let offset = layer.bucket_offset(bucket);
            let bytes = layer.array.read(self.tree(), offset..offset + layer.bucket_size).flatten();
            bytes.filter(|stored| **stored == fingerprint.byte).count()
        };
        let layers = self.header().layers();
        layers.map(|layer| count_in(layer, fingerprint.bucket) + count_in(layer, fingerprint.other_bucket())).sum()
    }

    /// A range of a layer's bytes, in pieces.
    pub fn read_layer(&self, index: usize, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        self.header().layer(index).array.read(self.tree(), range)
    }

    /// Overwrites bytes of a layer. They must lie within it.
    pub fn write_layer(&mut self, index: usize, offset: usize, bytes: &[u8]) {
        self.header().layer(index).array.write(self.tree_mut(), offset, bytes);
    }

    pub fn stored_page_count(&self) -> usize {
        self.tree().len().saturating_sub(1)
    }

    /// The most pages that compactions can store, by moving the present fingerprints into older layers.
    pub fn compacted_pages_max(&self) -> usize {
        let header = self.header();
        let older_count: usize = header.layers().rev().skip(1).map(|layer| layer.array.page_count()).sum();
        let stored_in = |index| header.layer(index).array.stored_ranks(self.tree()).len();
        let missing_count = older_count - (self.stored_page_count() - stored_in(header.layer_count - 1));
        missing_count.min((self.stored_page_count() - stored_in(0)) * PAGE_BYTES)
    }

    #[inline]
    pub(super) fn set_header(&mut self, header: &Header) {
        put_figures(self.tree_mut(), 0, &header.encode());
    }

    pub(super) fn tree(&self) -> &Tree {
        self.0.part(0)
    }

    pub(super) fn tree_mut(&mut self) -> &mut Tree {
        self.0.part_mut(0)
    }
}

impl From<Collection> for CuckooFilter {
    fn from(collection: Collection) -> Self {
        Self(collection)
    }
}

impl From<CuckooFilter> for Collection {
    fn from(filter: CuckooFilter) -> Self {
        filter.0
    }
}

impl CollectionType for CuckooFilter {
    const TYPE: ValueType = ValueType::Cuckoo;
}
