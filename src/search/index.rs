//! One replica's index, and the changes to it. Queries are in `execute.rs`.
//!
//! A document has no list of its postings. A removal derives them again from the content that the document keeps.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::content::{Content, FieldValue};
use super::definition::Definition;
use super::dictionary::Dictionary;
use super::documents::{Document, Documents};
use super::field::{Field, FieldKind, Flag};
use super::id_set::IdSet;
use super::memory::tree_bytes;
use super::part::IndexStats;
use super::prepared::{Entries, Prepared, PreparedField};
use super::vector::{VectorIndex, VectorUpkeep};
use crate::slot::KeySlot;

pub(crate) struct Index<C> {
    pub(super) definition: Arc<Definition>,
    pub(super) documents: Documents<C>,
    /// In the order of the schema.
    pub(super) fields: Vec<FieldIndex>,
    failure_count: u64,
}

/// A step of background work on a vector field.
pub(crate) struct Upkeep {
    field: usize,
    step: VectorUpkeep,
}

/// The structures of one field. Only the one for the field's type is filled.
pub(super) struct FieldIndex {
    pub terms: Dictionary,
    pub points: BTreeSet<(u64, u32)>,
    pub vectors: Option<Box<VectorIndex>>,
    /// The documents without this field, if it has INDEXMISSING.
    pub missing: IdSet,
}

impl<C: Content> Index<C> {
    pub(crate) fn new(definition: Arc<Definition>) -> Self {
        let fields = definition.fields.iter().map(|field| FieldIndex::new(&definition, field)).collect();
        Self { definition, documents: Documents::new(), fields, failure_count: 0 }
    }

    /// Adds or replaces a document. It must have been prepared with this index's definition.
    pub(crate) fn put(&mut self, prepared: Prepared<C>) {
        let Prepared { key, content, fields, text } = prepared;
        let Some(fields) = fields else {
            // § The old version must go too, or a search would return content that the key no longer has.
            self.failure_count += 1;
            return self.remove(&key);
        };
        assert_eq!(fields.len(), self.fields.len(), "the document was prepared for another index");
        let (id, old_content) = match self.documents.find(&key) {
            Some(id) => (id, Some(self.documents.replace(id, content, text))),
            None => {
                let document = Document { key: key[..].into(), content, text, key_slot: KeySlot::of_key(&key) };
                (self.documents.insert(document), None)
            }
        };
        for ((field, index), new) in self.definition.fields.iter().zip(&mut self.fields).zip(fields) {
            // The vector index replaces a vector by itself, and keeps the graph node of an equal one.
            if let Some(old_content) = old_content.as_ref().filter(|_| !matches!(new.entries, Entries::Vector(_))) {
                let old_value = old_content.value(&field.identifier);
                if old_value == new.value {
                    continue;
                }
                index.remove(&self.definition, field, id, old_value.as_ref());
            }
            index.insert(field, id, new);
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        if let Some(id) = self.documents.find(key) {
            self.remove_id(id);
        }
    }

    pub(crate) fn remove_key_slot(&mut self, key_slot: KeySlot) {
        for id in self.documents.in_key_slot(key_slot) {
            self.remove_id(id);
        }
    }

    /// The index's own memory, without what the contents point to. The cost is independent of the number of documents.
    pub(crate) fn bytes(&self) -> u64 {
        let fields: u64 = self.fields.iter().map(FieldIndex::bytes).sum();
        (size_of::<Self>() + self.documents.bytes()) as u64 + fields
    }

    pub(crate) fn stats(&self) -> IndexStats {
        let mut stats = IndexStats {
            documents: self.documents.len() as u64,
            failures: self.failure_count,
            bytes: self.bytes(),
            ..IndexStats::default()
        };
        for index in &self.fields {
            stats.terms += index.terms.term_count() as u64;
            stats.records += (index.terms.record_count() + index.points.len()) as u64;
            if let Some(vectors) = &index.vectors {
                stats.records += vectors.len() as u64;
                stats.vector_bytes += vectors.bytes();
                stats.unlinked_vectors += vectors.unlinked_count() as u64;
            }
        }
        stats
    }

    /// Plans a small step of linking or sweeping a graph. `None` if there is no such work.
    pub(crate) fn plan_upkeep(&self) -> Option<Upkeep> {
        let vectors =
            self.fields.iter().enumerate().filter_map(|(field, index)| Some((field, index.vectors.as_ref()?)));
        // The longest backlog goes first, so that steady writes to one field do not starve the others.
        let mut vectors: Vec<_> = vectors.collect();
        vectors.sort_by_key(|(_, vectors)| std::cmp::Reverse(vectors.unlinked_count()));
        vectors.into_iter().find_map(|(field, vectors)| Some(Upkeep { field, step: vectors.plan_upkeep()? }))
    }

    /// Puts and removals may have come between the plan and this call.
    pub(crate) fn apply_upkeep(&mut self, upkeep: Upkeep) {
        if let Some(vectors) = self.fields.get_mut(upkeep.field).and_then(|index| index.vectors.as_mut()) {
            vectors.apply_upkeep(upkeep.step);
        }
    }

    fn remove_id(&mut self, id: u32) {
        let content = self.documents.remove(id);
        for (field, index) in self.definition.fields.iter().zip(&mut self.fields) {
            let value = if index.vectors.is_some() { None } else { content.value(&field.identifier) };
            index.remove(&self.definition, field, id, value.as_ref());
        }
    }
}

impl FieldIndex {
    fn new(definition: &Definition, field: &Field) -> Self {
        let vectors =
            if let FieldKind::Vector(spec) = &field.kind { Some(VectorIndex::new(spec.clone())) } else { None };
        Self {
            terms: Dictionary::new(field.is_stemmed().then_some(definition.language)),
            points: BTreeSet::new(),
            vectors: vectors.map(Box::new),
            missing: IdSet::default(),
        }
    }

    fn bytes(&self) -> u64 {
        let points = tree_bytes::<(u64, u32)>(self.points.len());
        let vectors = self.vectors.as_ref().map_or(0, |vectors| size_of::<VectorIndex>() as u64 + vectors.bytes());
        (size_of::<Self>() + self.terms.bytes() + points + self.missing.bytes()) as u64 + vectors
    }

    fn insert(&mut self, field: &Field, id: u32, prepared: PreparedField) {
        if prepared.value.is_none() && field.has(Flag::IndexMissing) {
            self.missing.insert(id);
        }
        match prepared.entries {
            Entries::None => {}
            Entries::Terms(terms) => terms.into_iter().for_each(|(term, count)| self.terms.insert(term, id, count)),
            Entries::Points(points) => self.points.extend(points.into_iter().map(|point| (point, id))),
            Entries::Vector(vector) => {
                self.missing.remove(id);
                self.vectors.as_mut().expect("only vector fields have vectors").put(id, vector);
            }
        }
    }

    fn remove(&mut self, definition: &Definition, field: &Field, id: u32, value: Option<&FieldValue>) {
        self.missing.remove(id);
        if let Some(vectors) = &mut self.vectors {
            return vectors.remove(id);
        }
        match Entries::of(definition, field, value) {
            Some(Entries::Terms(terms)) => terms.iter().for_each(|(term, _)| self.terms.remove(term, id)),
            Some(Entries::Points(points)) => points.into_iter().for_each(|point| _ = self.points.remove(&(point, id))),
            Some(Entries::None | Entries::Vector(_)) | None => {}
        }
    }
}
