//! The definitions and aliases of search indexes, as the meta group stores them. Nothing here reads a definition: the
//! node that receives it parses it and proposes its words, so conflicts are decided by name alone.
//!
//! § An index is a function of its definition and the keys, so this log and the data logs need no common order.
//! Definitions exist from feature level 4 on. As with function libraries, every change raises the version of the
//! cluster-wide parameters, which nodes use to tell each other which changes they must have applied.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{MetaError, MetaOutcome, Topology};

/// The limit on all definitions and aliases together. They are part of the meta group's snapshot and of the node file.
/// § All replicas must agree on these three limits.
pub const INDEXES_BYTES_MAX: usize = 1 << 20;
pub const INDEX_COUNT_MAX: usize = 1024;
pub const ALIAS_COUNT_MAX: usize = 1024;
/// The overhead counted for each word. It exceeds the encoded size of the word's length.
const WORD_BYTES: usize = 4;
/// How many of the latest changes are remembered with their results.
const RECEIPTS_KEPT: usize = 256;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredIndexes {
    /// Rises whenever an index or an alias changes.
    version: u64,
    /// § Ids are never reused, so an id stands for one definition on every node and at all times.
    last_id: u64,
    by_name: BTreeMap<Bytes, StoredIndex>,
    /// Each alias, and the name of its index.
    aliases: BTreeMap<Bytes, Bytes>,
    /// The ids of the latest requests and their results, oldest first.
    receipts: VecDeque<(u64, Result<(), IndexRefusal>)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredIndex {
    pub id: u64,
    /// The arguments of FT.CREATE. The first is the name.
    pub words: Vec<Bytes>,
}

/// One client's command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexChange {
    /// A random id. § A change that is logged twice counts only the first time, even if it was refused then.
    pub request: u64,
    pub edit: IndexEdit,
}

/// Applied as a whole or not at all. An edit names its index by id, so it is refused if the definition that its sender
/// has checked is gone. New variants go to the end: postcard numbers them in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexEdit {
    Create {
        words: Vec<Bytes>,
    },
    /// Replaces the definition by another with the same name. The index gets a new id and keeps its aliases.
    Alter {
        id: u64,
        words: Vec<Bytes>,
    },
    Drop {
        id: u64,
    },
    DropAll,
    AddAlias {
        alias: Bytes,
        id: u64,
    },
    /// Adds the alias, or takes it from another index.
    UpdateAlias {
        alias: Bytes,
        id: u64,
    },
    DeleteAlias {
        alias: Bytes,
        id: u64,
    },
}

/// Why a change was not made. New variants go to the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexRefusal {
    IndexExists,
    AliasExists,
    /// The index or the alias was dropped or changed after the sender had looked it up.
    Outdated,
    TooLarge,
    TooManyIndexes,
    TooManyAliases,
}

impl IndexEdit {
    /// What the edit counts against [`INDEXES_BYTES_MAX`].
    pub fn bytes(&self) -> usize {
        match self {
            Self::Create { words } | Self::Alter { words, .. } => bytes_of(words),
            Self::AddAlias { alias, .. } | Self::UpdateAlias { alias, .. } => bytes_of([alias]),
            Self::Drop { .. } | Self::DropAll | Self::DeleteAlias { .. } => 0,
        }
    }
}

fn bytes_of<'a>(words: impl IntoIterator<Item = &'a Bytes>) -> usize {
    words.into_iter().map(|word| WORD_BYTES + word.len()).sum()
}

impl StoredIndexes {
    pub fn version(&self) -> u64 {
        self.version
    }

    /// In the order of their names.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &StoredIndex> {
        self.by_name.values()
    }

    /// Each alias, and the name of its index.
    pub fn aliases(&self) -> &BTreeMap<Bytes, Bytes> {
        &self.aliases
    }

    /// The index with this name or alias.
    pub fn find(&self, name: &[u8]) -> Option<&StoredIndex> {
        self.by_name.get(self.aliases.get(name).map_or(name, |name| name))
    }

    /// The result of the change with this id. `None` until it has been applied, and again once it is forgotten.
    pub fn result_of(&self, request: u64) -> Option<Result<(), IndexRefusal>> {
        self.receipts.iter().rfind(|(known, _)| *known == request).map(|(_, result)| *result)
    }

    /// Makes the edit, or changes nothing.
    pub fn try_edit(&mut self, edit: &IndexEdit) -> Result<(), IndexRefusal> {
        let mut next = self.clone();
        next.edit(edit).and_then(|()| next.check_limits())?;
        if next != *self {
            *self = Self { version: self.version + 1, ..next };
        }
        Ok(())
    }

    /// An index with the same definition keeps its id, and so is not built again.
    pub(super) fn copy(&mut self, source: &Self) {
        let before = self.clone();
        self.by_name.retain(|name, own| source.by_name.get(name).is_some_and(|theirs| theirs.words == own.words));
        for (name, index) in &source.by_name {
            if !self.by_name.contains_key(name) {
                self.insert(name.clone(), &index.words);
            }
        }
        self.aliases.clone_from(&source.aliases);
        self.version += u64::from(*self != before);
    }

    fn apply(&mut self, change: &IndexChange) {
        let result = self.try_edit(&change.edit);
        self.receipts.push_back((change.request, result));
        if self.receipts.len() > RECEIPTS_KEPT {
            self.receipts.pop_front();
        }
    }

    fn edit(&mut self, edit: &IndexEdit) -> Result<(), IndexRefusal> {
        match edit {
            IndexEdit::Create { words } => {
                let name = words.first().cloned().unwrap_or_default();
                self.check_free(&name)?;
                self.insert(name, words);
            }
            IndexEdit::Alter { id, words } => self.insert(self.name_of(*id)?, words),
            IndexEdit::Drop { id } => {
                let name = self.name_of(*id)?;
                self.by_name.remove(&name);
                self.aliases.retain(|_, target| *target != name);
            }
            IndexEdit::DropAll => (self.by_name, self.aliases) = Default::default(),
            IndexEdit::AddAlias { alias, id } => self.add_alias(alias, *id)?,
            IndexEdit::UpdateAlias { alias, id } => {
                self.aliases.remove(alias);
                self.add_alias(alias, *id)?;
            }
            IndexEdit::DeleteAlias { alias, id } => {
                let name = self.name_of(*id)?;
                self.aliases.remove(alias).filter(|target| *target == name).ok_or(IndexRefusal::Outdated)?;
            }
        }
        Ok(())
    }

    fn insert(&mut self, name: Bytes, words: &[Bytes]) {
        self.last_id += 1;
        self.by_name.insert(name, StoredIndex { id: self.last_id, words: words.to_vec() });
    }

    fn add_alias(&mut self, alias: &Bytes, id: u64) -> Result<(), IndexRefusal> {
        self.check_free(alias)?;
        self.aliases.insert(alias.clone(), self.name_of(id)?);
        Ok(())
    }

    fn name_of(&self, id: u64) -> Result<Bytes, IndexRefusal> {
        let found = self.by_name.iter().find(|(_, index)| index.id == id);
        found.map(|(name, _)| name.clone()).ok_or(IndexRefusal::Outdated)
    }

    /// Indexes and aliases share one namespace.
    fn check_free(&self, name: &[u8]) -> Result<(), IndexRefusal> {
        if self.by_name.contains_key(name) {
            Err(IndexRefusal::IndexExists)
        } else if self.aliases.contains_key(name) {
            Err(IndexRefusal::AliasExists)
        } else {
            Ok(())
        }
    }

    fn check_limits(&self) -> Result<(), IndexRefusal> {
        let words = self.iter().flat_map(|index| &index.words).chain(self.by_name.keys());
        if self.by_name.len() > INDEX_COUNT_MAX {
            Err(IndexRefusal::TooManyIndexes)
        } else if self.aliases.len() > ALIAS_COUNT_MAX {
            Err(IndexRefusal::TooManyAliases)
        } else if bytes_of(words.chain(self.aliases.keys()).chain(self.aliases.values())) > INDEXES_BYTES_MAX {
            Err(IndexRefusal::TooLarge)
        } else {
            Ok(())
        }
    }
}

impl Topology {
    pub fn indexes(&self) -> &Arc<StoredIndexes> {
        &self.indexes
    }

    /// A refused change is recorded too, so that its node finds the result in [`StoredIndexes::result_of`].
    pub(super) fn change_indexes(&mut self, change: &IndexChange) -> Result<MetaOutcome, MetaError> {
        if self.indexes.result_of(change.request).is_some() {
            return Ok(MetaOutcome::Unchanged);
        }
        Arc::make_mut(&mut self.indexes).apply(change);
        self.config.raise_version();
        Ok(MetaOutcome::Changed)
    }

    /// What a change did, for its event. `None` if every definition stayed as it was.
    pub(super) fn indexes_changed(&self, before: &Self) -> Option<String> {
        let now = &self.indexes.by_name;
        let before = &before.indexes.by_name;
        let changed = now.iter().filter(|(name, index)| before.get(*name) != Some(index));
        let changed = changed.map(|(name, _)| (name, if before.contains_key(name) { "altered" } else { "created" }));
        let dropped = before.keys().filter(|name| !now.contains_key(*name)).map(|name| (name, "dropped"));
        let told = |(name, verb): (&Bytes, &str)| format!("search index {} is {verb}", name.escape_ascii());
        let changes: Vec<String> = changed.chain(dropped).map(told).collect();
        (!changes.is_empty()).then(|| changes.join(", "))
    }
}

#[cfg(test)]
#[path = "indexes_tests.rs"]
mod tests;
