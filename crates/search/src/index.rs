//! One replica's index, and the changes to it. Queries are in `execute.rs`.
//!
//! A document has no list of its postings. A removal derives them again from the content that the document keeps.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_protocol::slot::KeySlot;

use super::content::{Content, FieldValue};
use super::definition::Definition;
use super::dictionary::Dictionary;
use super::documents::{Document, Documents};
use super::error::SearchError;
use super::field::{Field, FieldKind, Flag};
use super::id_set::IdSet;
use super::memory::{Allowance, Shortage, tree_bytes};
use super::part::{IndexStats, IndexingFailure};
use super::prepared::{
    Entries, Prepared, PreparedField, TextSize, for_each_term, strings, term_copies_bytes, visit_terms,
};
use super::vector::{VectorIndex, VectorUpkeep};

/// A removal that needs less working memory than this does not ask for it, so that a full node can free memory.
const UNASKED_BYTES_MAX: usize = 1 << 20;
/// FT.INFO shows at most this much of the key that was last kept out.
const FAILED_KEY_BYTES_MAX: usize = 1024;

pub struct Index<C> {
    pub(super) definition: Arc<Definition>,
    pub(super) documents: Documents<C>,
    /// In the order of the schema.
    pub(super) fields: Vec<FieldIndex>,
    failure_count: u64,
    last_failure: Option<Arc<IndexingFailure>>,
    /// While added fields are being filled: how many fields have all documents.
    filled_count: Option<usize>,
}

/// A step of background work on a vector field.
pub struct Upkeep {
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
    pub fn new(definition: Arc<Definition>) -> Self {
        let fields = definition.fields.iter().map(|field| FieldIndex::new(&definition, field)).collect();
        Self {
            definition,
            documents: Documents::new(),
            fields,
            failure_count: 0,
            last_failure: None,
            filled_count: None,
        }
    }

    /// Takes on the fields that `definition` adds, if any. They get a document when it is put again, and its other
    /// fields keep their entries. Until all are put again, `filled_count` is the number of the earlier fields.
    pub fn extend(&mut self, definition: &Arc<Definition>, filled_count: Option<usize>) {
        if let added @ [_, ..] = &definition.fields[self.fields.len()..] {
            self.fields.extend(added.iter().map(|field| FieldIndex::new(definition, field)));
            self.definition = definition.clone();
            self.failure_count = 0;
            self.last_failure = None;
        }
        self.filled_count = filled_count;
    }

    /// § Fails if one of the first `field_count` fields may lack documents.
    pub(super) fn check_filled(&self, field_count: usize) -> Result<(), SearchError> {
        if self.filled_count.is_some_and(|count| count < field_count) { Err(SearchError::Unfilled) } else { Ok(()) }
    }

    #[cfg(any(test, fuzzing))]
    pub(crate) fn put(&mut self, prepared: Prepared<C>) {
        self.try_put(prepared, &super::Unlimited).expect("there is no limit");
    }

    #[cfg(test)]
    pub(crate) fn remove(&mut self, key: &[u8]) {
        self.try_remove(key, &super::Unlimited).expect("there is no limit");
    }

    /// Adds or replaces a document. It must have been prepared with this index's definition.
    ///
    /// § After a failure the index has either the key's whole old version, or nothing of the key.
    pub fn try_put(&mut self, prepared: Prepared<C>, memory: &dyn Allowance) -> Result<(), Shortage> {
        let Prepared { key, content, fields, reading_bytes } = prepared;
        let fields = match fields {
            Ok(fields) => fields,
            Err(reason) => return self.keep_out(&key, reason, memory),
        };
        assert_eq!(fields.len(), self.fields.len(), "the document was prepared for another index");
        let mut text = TextSize::default();
        let reading_bytes = u32::try_from(reading_bytes).unwrap_or(u32::MAX);
        let field_count = u16::try_from(fields.len()).expect("a schema has few fields");
        let (id, old) = match self.documents.find(&key) {
            Some(id) => {
                self.reserve_reading(id, memory)?;
                (id, Some(self.documents.replace(id, content, reading_bytes, field_count)))
            }
            None => {
                let key_slot = KeySlot::of_key(&key);
                let document = Document { key: key[..].into(), content, text, key_slot, reading_bytes, field_count };
                memory.spend(self.documents.growth_bytes(&document))?;
                (self.documents.insert(document), None)
            }
        };
        // § The loop goes on after a failure, so that no posting of the old version remains.
        let definition = &*self.definition;
        let mut outcome = Ok(());
        for (position, ((field, index), new)) in (0..).zip(definition.fields.iter().zip(&mut self.fields).zip(fields)) {
            let old_content = old.as_ref().filter(|(_, count)| position < *count).map(|(content, _)| content);
            if let (FieldKind::Text { .. }, Entries::Terms(terms)) = (&field.kind, &new.entries) {
                terms.iter().for_each(|&(_, frequency)| text.add(field, frequency, frequency));
            }
            if index.vectors.is_some() {
                // The vector index replaces vectors by itself, and keeps the graph nodes of equal ones.
                if !matches!(new.entries, Entries::Vectors(_)) {
                    index.remove(definition, field, id, None);
                }
            } else if let Some(old_content) = old_content {
                let old_value = old_content.value(&field.identifier);
                if old_value == new.value {
                    if let (FieldKind::Text { .. }, Entries::Unlisted) = (&field.kind, &new.entries) {
                        let strings = strings_of(field, new.value.as_ref());
                        for_each_term(definition, field, &strings, |word| {
                            text.add(field, 1, index.terms.frequency(&word, id))
                        });
                    }
                    continue;
                }
                index.remove(definition, field, id, old_value.as_ref());
            }
            outcome = outcome.and_then(|()| index.insert((definition, field), id, new, &mut text, memory));
        }
        self.documents.set_text(id, text);
        outcome.inspect_err(|_| self.remove_id(id))
    }

    fn keep_out(&mut self, key: &[u8], reason: String, memory: &dyn Allowance) -> Result<(), Shortage> {
        let shown = Bytes::copy_from_slice(&key[..key.len().min(FAILED_KEY_BYTES_MAX)]);
        self.failure_count += 1;
        self.last_failure = Some(Arc::new(IndexingFailure { key: shown, reason }));
        // § The old version must go too, or a search would return content that the key no longer has.
        self.try_remove(key, memory)
    }

    /// Fails, and changes nothing, if there is no memory to read a very large value again.
    pub fn try_remove(&mut self, key: &[u8], memory: &dyn Allowance) -> Result<(), Shortage> {
        let Some(id) = self.documents.find(key) else { return Ok(()) };
        self.reserve_reading(id, memory).map(|()| self.remove_id(id))
    }

    pub fn remove_key_slot(&mut self, key_slot: KeySlot, memory: &dyn Allowance) -> Result<(), Shortage> {
        for id in self.documents.in_key_slot(key_slot) {
            self.reserve_reading(id, memory)?;
            self.remove_id(id);
        }
        Ok(())
    }

    /// The index's own memory, without what the contents point to. The cost is independent of the number of documents.
    pub(crate) fn bytes(&self) -> u64 {
        let fields: u64 = self.fields.iter().map(FieldIndex::bytes).sum();
        (size_of::<Self>() + self.documents.bytes()) as u64 + fields
    }

    pub fn stats(&self) -> IndexStats {
        let mut stats = IndexStats {
            documents: self.documents.len() as u64,
            failures: self.failure_count,
            last_failure: self.last_failure.clone(),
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
    pub fn plan_upkeep(&self) -> Option<Upkeep> {
        let vectors =
            self.fields.iter().enumerate().filter_map(|(field, index)| Some((field, index.vectors.as_ref()?)));
        // The longest backlog goes first, so that steady writes to one field do not starve the others.
        let mut vectors: Vec<_> = vectors.collect();
        vectors.sort_by_key(|(_, vectors)| std::cmp::Reverse(vectors.unlinked_count()));
        vectors.into_iter().find_map(|(field, vectors)| Some(Upkeep { field, step: vectors.plan_upkeep()? }))
    }

    /// Puts and removals may have come between the plan and this call.
    pub fn apply_upkeep(&mut self, upkeep: Upkeep) {
        if let Some(vectors) = self.fields.get_mut(upkeep.field).and_then(|index| index.vectors.as_mut()) {
            vectors.apply_upkeep(upkeep.step);
        }
    }

    /// Asks for the memory to read and split any indexed value of the document.
    pub(super) fn reserve_reading(&self, id: u32, memory: &dyn Allowance) -> Result<(), Shortage> {
        let bytes = self.documents.get(id).reading_bytes as usize;
        if bytes > UNASKED_BYTES_MAX { memory.reserve(bytes) } else { Ok(()) }
    }

    fn remove_id(&mut self, id: u32) {
        let field_count = self.documents.get(id).field_count.into();
        let content = self.documents.remove(id);
        for (field, index) in self.definition.fields.iter().zip(&mut self.fields).take(field_count) {
            let value = if index.vectors.is_some() { None } else { content.value(&field.identifier) };
            index.remove(&self.definition, field, id, value.as_ref());
        }
    }
}

impl Upkeep {
    /// See [`VectorUpkeep::pay`].
    pub fn pay(&mut self, memory: &dyn Allowance) -> bool {
        self.step.pay(memory)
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

    /// Adds the words of a long text to `text`.
    fn insert(
        &mut self,
        (definition, field): (&Definition, &Field),
        id: u32,
        prepared: PreparedField,
        text: &mut TextSize,
        memory: &dyn Allowance,
    ) -> Result<(), Shortage> {
        match prepared.entries {
            Entries::None if prepared.value.is_none() && field.has(Flag::IndexMissing) => self.missing.insert(id),
            Entries::None => {}
            Entries::Terms(terms) => {
                terms.into_iter().try_for_each(|(term, frequency)| self.insert_term(term, id, frequency, memory))?;
            }
            Entries::Unlisted => {
                let strings = strings_of(field, prepared.value.as_ref());
                // The next term is copied before it is seen, and may be the longest.
                let copies_bytes = term_copies_bytes(field, &strings);
                memory.reserve(copies_bytes)?;
                visit_terms(definition, field, &strings, &mut |term| {
                    let frequency = self.terms.frequency(&term, id).saturating_add(1).min(field.frequency_max());
                    if matches!(field.kind, FieldKind::Text { .. }) {
                        text.add(field, 1, frequency);
                    }
                    self.insert_term(term.into(), id, frequency, memory)?;
                    memory.reserve(copies_bytes)
                })?;
            }
            Entries::Points(points) => {
                memory.spend(tree_bytes::<(u64, u32)>(points.len()))?;
                self.points.extend(points.into_iter().map(|point| (point, id)));
            }
            Entries::Vectors(list) => {
                let vectors = self.vectors.as_mut().expect("only vector fields have vectors");
                memory.spend(vectors.growth_bytes(list.len(), id as usize + 1))?;
                self.missing.remove(id);
                vectors.put(id, list);
            }
        }
        Ok(())
    }

    fn insert_term(
        &mut self,
        term: Box<[u8]>,
        id: u32,
        frequency: u32,
        memory: &dyn Allowance,
    ) -> Result<(), Shortage> {
        let bytes = self.terms.bytes();
        self.terms.insert(term, id, frequency);
        memory.spend(self.terms.bytes().saturating_sub(bytes))
    }

    fn remove(&mut self, definition: &Definition, field: &Field, id: u32, value: Option<&FieldValue>) {
        self.missing.remove(id);
        if let Some(vectors) = &mut self.vectors {
            return vectors.remove(id);
        }
        match Entries::of(definition, field, value) {
            Ok(Entries::Terms(terms)) => terms.iter().for_each(|(term, _)| self.terms.remove(term, id)),
            Ok(Entries::Unlisted) => {
                for_each_term(definition, field, &strings_of(field, value), |term| self.terms.remove(&term, id));
            }
            Ok(Entries::Points(points)) => {
                for point in points {
                    self.points.remove(&(point, id));
                }
            }
            Ok(Entries::None | Entries::Vectors(_)) | Err(_) => {}
        }
    }
}

fn strings_of<'a>(field: &Field, value: Option<&'a FieldValue>) -> Vec<&'a [u8]> {
    value.and_then(|value| strings(field, value)).expect("a value with terms consists of strings")
}
