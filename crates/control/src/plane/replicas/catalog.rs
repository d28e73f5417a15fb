//! The definitions of the search indexes (`topology/indexes.rs`), parsed once for each node.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_group::{Group, IndexId};
use kvorum_runtime::collections::CollectTree;
use kvorum_search::Definition;
use kvorum_topology::{StoredIndex, StoredIndexes};

use crate::plane::replicas::handle::Replicas;

/// One version of the definitions and aliases.
#[derive(Default)]
pub struct Catalog {
    stored: Arc<StoredIndexes>,
    by_id: BTreeMap<u64, Arc<Definition>>,
}

impl Catalog {
    pub fn version(&self) -> u64 {
        self.stored.version()
    }

    pub fn stored(&self) -> &StoredIndexes {
        &self.stored
    }

    /// The index with this name or alias.
    pub fn find(&self, name: &[u8]) -> Option<(IndexId, Arc<Definition>)> {
        let id = self.stored.find(name)?.id;
        Some((IndexId(id), self.by_id.get(&id)?.clone()))
    }

    /// In the order of their names.
    pub fn definitions(&self) -> impl Iterator<Item = &Arc<Definition>> {
        self.stored.iter().filter_map(|index| self.by_id.get(&index.id))
    }

    /// Makes the replica keep exactly these indexes, unless it has been given a later version.
    pub fn hand_to(&self, group: &Group) {
        group.inherit_indexes(self.version(), self.by_id.keys().next_back().copied());
        if group.indexes_version() < self.version() {
            let indexes = self.by_id.iter().map(|(id, definition)| (IndexId(*id), definition.clone()));
            group.set_indexes(self.version(), &indexes.collect::<Vec<_>>());
        }
    }

    fn parse(&self, index: &StoredIndex) -> Option<Arc<Definition>> {
        if let Some(known) = self.by_id.get(&index.id) {
            return Some(known.clone());
        }
        let words: Vec<&[u8]> = index.words.iter().map(|word| &word[..]).collect();
        let report = |error| tracing::error!(%error, id = index.id, "this version cannot read a search index");
        Definition::parse(&words).map(Arc::new).map_err(report).ok()
    }
}

impl Replicas {
    /// The newest definitions that this node has applied.
    pub fn catalog(&self) -> Arc<Catalog> {
        let stored = self.newest_topology().indexes().clone();
        let mut known = self.catalog.lock();
        if known.version() < stored.version() {
            let by_id = stored.iter().filter_map(|index| Some((index.id, known.parse(index)?))).collect_tree();
            *known = Arc::new(Catalog { stored, by_id });
        }
        known.clone()
    }
}
