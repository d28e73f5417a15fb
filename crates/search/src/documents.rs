//! An index's documents, by dense id and by key.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_protocol::slot::{KeySlot, Slot, SlotSet};
use roaring::RoaringBitmap;

use super::id_set::bitmap_bytes;
use super::memory::{doubling_bytes, heap_bytes, tree_bytes};
use super::prepared::TextSize;

pub(super) struct Document<C> {
    pub key: Box<[u8]>,
    pub content: C,
    pub text: TextSize,
    pub key_slot: KeySlot,
    /// See `Prepared::reading_bytes`.
    pub reading_bytes: u32,
    /// The schema had so many fields when this version was put. The fields that were added since have nothing of it.
    pub field_count: u16,
}

pub(super) struct Documents<C> {
    /// Boxed, so that a vacant id costs only a pointer. The last place is never vacant.
    places: Vec<Option<Box<Document<C>>>>,
    ids: RoaringBitmap,
    /// The lowest vacant id is reused first, so that the highest ids drain and `places` can shrink.
    vacant: RoaringBitmap,
    /// The key slot, the key's hash and the id of each document. The documents of a key slot are adjacent.
    directory: BTreeSet<(KeySlot, u32, u32)>,
    hasher: ahash::RandomState,
    slot_counts: BTreeMap<Slot, u32>,
    /// The keys of `slot_counts`.
    slots: SlotSet,
    word_count: u64,
    document_bytes: usize,
}

impl<C> Document<C> {
    fn bytes(&self) -> usize {
        heap_bytes(size_of::<Self>()) + heap_bytes(self.key.len())
    }
}

impl<C> Documents<C> {
    pub(super) fn new() -> Self {
        // Clients choose the keys, so the hash is keyed. No result and no id depends on it.
        let seed = kvorum_runtime::random::draw_u64;
        Self {
            places: Vec::new(),
            ids: RoaringBitmap::new(),
            vacant: RoaringBitmap::new(),
            directory: BTreeSet::new(),
            hasher: ahash::RandomState::with_seeds(seed(), seed(), seed(), seed()),
            slot_counts: BTreeMap::new(),
            slots: SlotSet::default(),
            word_count: 0,
            document_bytes: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.directory.len()
    }

    pub(super) fn ids(&self) -> &RoaringBitmap {
        &self.ids
    }

    pub(super) fn mean_word_count(&self) -> f64 {
        self.word_count as f64 / self.len().max(1) as f64
    }

    pub(super) fn bytes(&self) -> usize {
        self.document_bytes
            + self.places.capacity() * size_of::<usize>()
            + 2 * bitmap_bytes(self.places.len(), self.places.len())
            + tree_bytes::<(KeySlot, u32, u32)>(self.directory.len())
            + tree_bytes::<(Slot, u32)>(self.slot_counts.len())
    }

    pub(super) fn get(&self, id: u32) -> &Document<C> {
        self.places[id as usize].as_ref().expect("queries intersect every posting with the ids in use")
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<u32> {
        let key_slot = KeySlot::of_key(key);
        let hash = self.hash(key);
        let entries = self.directory.range((key_slot, hash, 0)..=(key_slot, hash, u32::MAX));
        entries.map(|&(_, _, id)| id).find(|&id| *self.get(id).key == *key)
    }

    pub(super) fn in_key_slot(&self, key_slot: KeySlot) -> RoaringBitmap {
        self.directory.range((key_slot, 0, 0)..=(key_slot, u32::MAX, u32::MAX)).map(|&(_, _, id)| id).collect()
    }

    /// Keeps the ids whose keys are in `slots`. That is free unless the index has documents in other slots.
    pub(super) fn mask(&self, ids: RoaringBitmap, slots: &SlotSet) -> RoaringBitmap {
        if self.slots.without(slots).is_empty() {
            return ids;
        }
        let kept = ids.iter().filter(|&id| slots.contains(self.get(id).key_slot.slot()));
        RoaringBitmap::from_sorted_iter(kept).expect("a bitmap iterates in ascending order")
    }

    /// What [`Self::insert`] allocates.
    pub(super) fn growth_bytes(&self, document: &Document<C>) -> usize {
        document.bytes() + tree_bytes::<(KeySlot, u32, u32)>(0) + doubling_bytes(&self.places, self.len() + 1)
    }

    /// Adds a document whose key is not in the index, and returns its id.
    pub(super) fn insert(&mut self, document: Document<C>) -> u32 {
        let id = self.vacant.min().unwrap_or_else(|| {
            self.places.push(None);
            u32::try_from(self.places.len() - 1).expect("memory runs out before the ids do")
        });
        self.vacant.remove(id);
        self.ids.insert(id);
        self.directory.insert((document.key_slot, self.hash(&document.key), id));
        *self.slot_counts.entry(document.key_slot.slot()).or_default() += 1;
        self.slots.insert(document.key_slot.slot());
        self.word_count += u64::from(document.text.word_count);
        self.document_bytes += document.bytes();
        self.places[id as usize] = Some(Box::new(document));
        id
    }

    /// Gives a document a new version, and returns the old content with its count of fields.
    pub(super) fn replace(&mut self, id: u32, content: C, reading_bytes: u32, field_count: u16) -> (C, u16) {
        let document = self.places[id as usize].as_mut().expect("the id was just found");
        document.reading_bytes = reading_bytes;
        (std::mem::replace(&mut document.content, content), std::mem::replace(&mut document.field_count, field_count))
    }

    pub(super) fn set_text(&mut self, id: u32, text: TextSize) {
        let document = self.places[id as usize].as_mut().expect("the id was just found");
        self.word_count = self.word_count - u64::from(document.text.word_count) + u64::from(text.word_count);
        document.text = text;
    }

    pub(super) fn remove(&mut self, id: u32) -> C {
        let document = self.places[id as usize].take().expect("the id was just found");
        self.ids.remove(id);
        self.directory.remove(&(document.key_slot, self.hash(&document.key), id));
        let slot = document.key_slot.slot();
        let count = self.slot_counts.get_mut(&slot).expect("the document was counted");
        *count -= 1;
        if *count == 0 {
            self.slot_counts.remove(&slot);
            self.slots = self.slots.without(&SlotSet::from_iter([slot]));
        }
        self.word_count -= u64::from(document.text.word_count);
        self.document_bytes -= document.bytes();
        self.vacant.insert(id);
        while self.places.pop_if(|place| place.is_none()).is_some() {
            self.vacant.remove(self.places.len() as u32);
        }
        if self.places.len() <= self.places.capacity() / 4 {
            self.places.shrink_to(2 * self.places.len());
        }
        document.content
    }

    fn hash(&self, key: &[u8]) -> u32 {
        self.hasher.hash_one(key) as u32
    }
}
