//! The words of a text field or the tags of a tag field, each with the documents that have it.
//!
//! Stems have no postings of their own. A stem leads to the words that have it, so a word is stemmed only when it
//! enters or leaves the dictionary.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::id_set::IdSet;
use super::language::Language;
use super::memory::{heap_bytes, tree_bytes};

/// As in Redis, shorter words are not found through their stem.
const STEMMED_BYTES_MIN: usize = 4;

type Term = Box<[u8]>;

#[derive(Default)]
pub(super) struct Dictionary {
    postings: BTreeMap<Term, Posting>,
    /// Pairs of a stem and a word that differs from that stem.
    stems: BTreeSet<(Term, Term)>,
    /// `None` if nothing is stemmed.
    language: Option<Language>,
    record_count: usize,
    /// The memory that the entries of both trees point to.
    entry_bytes: usize,
}

#[derive(Default)]
pub(super) struct Posting {
    pub ids: IdSet,
    /// The frequencies above 1.
    repeats: BTreeMap<u32, u32>,
}

impl Posting {
    /// How often a document of this posting has the term.
    pub(super) fn frequency(&self, id: u32) -> u32 {
        self.repeats.get(&id).copied().unwrap_or(1)
    }

    fn bytes(&self) -> usize {
        self.ids.bytes() + if self.repeats.is_empty() { 0 } else { tree_bytes::<(u32, u32)>(self.repeats.len()) }
    }
}

impl Dictionary {
    pub(super) fn new(language: Option<Language>) -> Self {
        Self { language, ..Self::default() }
    }

    pub(super) fn term_count(&self) -> usize {
        self.postings.len()
    }

    pub(super) fn record_count(&self) -> usize {
        self.record_count
    }

    pub(super) fn bytes(&self) -> usize {
        let trees = tree_bytes::<(Term, Posting)>(self.postings.len()) + tree_bytes::<(Term, Term)>(self.stems.len());
        trees + self.entry_bytes
    }

    /// How often the document has the term; 0 if never.
    pub(super) fn frequency(&self, term: &[u8], id: u32) -> u32 {
        self.postings.get(term).filter(|posting| posting.ids.contains(id)).map_or(0, |posting| posting.frequency(id))
    }

    pub(super) fn insert(&mut self, term: Term, id: u32, frequency: u32) {
        let posting = match self.postings.entry(term) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let stem = stem_entry(self.language, entry.key());
                self.entry_bytes += term_bytes(entry.key(), stem.as_ref());
                self.stems.extend(stem);
                entry.insert(Posting::default())
            }
        };
        self.entry_bytes -= posting.bytes();
        self.record_count -= posting.ids.len();
        posting.ids.insert(id);
        if frequency > 1 {
            posting.repeats.insert(id, frequency);
        }
        self.entry_bytes += posting.bytes();
        self.record_count += posting.ids.len();
    }

    pub(super) fn remove(&mut self, term: &[u8], id: u32) {
        let Some(posting) = self.postings.get_mut(term) else { return };
        self.entry_bytes -= posting.bytes();
        self.record_count -= posting.ids.len();
        posting.ids.remove(id);
        if posting.repeats.remove(&id).is_some() && posting.repeats.is_empty() {
            // An emptied tree keeps its root.
            posting.repeats = BTreeMap::new();
        }
        if posting.ids.len() > 0 {
            self.entry_bytes += posting.bytes();
            self.record_count += posting.ids.len();
            return;
        }
        self.postings.remove(term);
        let stem = stem_entry(self.language, term);
        self.entry_bytes -= term_bytes(term, stem.as_ref());
        if let Some(stem) = stem {
            self.stems.remove(&stem);
        }
    }

    pub(super) fn get(&self, term: &[u8]) -> Option<(&[u8], &Posting)> {
        self.postings.get_key_value(term).map(|(term, posting)| (&term[..], posting))
    }

    /// In ascending order.
    pub(super) fn starting_with(&self, prefix: &[u8]) -> impl Iterator<Item = (&[u8], &Posting)> {
        let from_prefix = self.postings.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        from_prefix.map(|(term, posting)| (&term[..], posting)).take_while(move |(term, _)| term.starts_with(prefix))
    }

    /// The words that have this stem, other than the stem itself.
    pub(super) fn inflections(&self, stem: &[u8]) -> impl Iterator<Item = (&[u8], &Posting)> {
        let from_stem = self.stems.range((Term::from(stem), Term::default())..);
        from_stem.take_while(move |(other, _)| **other == *stem).filter_map(|(_, word)| self.get(word))
    }
}

/// The memory of a term that is new to its dictionary.
pub(super) fn new_term_bytes(language: Option<Language>, term: &[u8]) -> usize {
    let stem = stem_entry(language, term);
    let stem_bytes = tree_bytes::<(Term, Term)>(usize::from(stem.is_some())) - tree_bytes::<(Term, Term)>(0);
    tree_bytes::<(Term, Posting)>(1) - tree_bytes::<(Term, Posting)>(0) + stem_bytes + term_bytes(term, stem.as_ref())
}

fn stem_entry(language: Option<Language>, word: &[u8]) -> Option<(Term, Term)> {
    let stem = language.filter(|_| word.len() >= STEMMED_BYTES_MIN)?.stem(word);
    (*stem != *word).then(|| (stem.into(), word.into()))
}

fn term_bytes(term: &[u8], stem_entry: Option<&(Term, Term)>) -> usize {
    heap_bytes(term.len()) + stem_entry.map_or(0, |(stem, word)| heap_bytes(stem.len()) + heap_bytes(word.len()))
}
