//! What a standby copies from its source's meta group: function libraries, search indexes and ACL users. It only
//! notes the source's settings, so that it can tell how they differ when the source is lost.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::config::{CONFIG_BYTES_MAX, ConfigValues};
use super::indexes::StoredIndexes;
use super::libraries::Libraries;
use super::meta::{MetaError, MetaOutcome};
use super::topology::Topology;
use super::users::StoredUsers;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definitions {
    version: u64,
    libraries: Libraries,
    indexes: StoredIndexes,
    users: StoredUsers,
}

impl Topology {
    /// From 1.
    pub fn definitions_version(&self) -> u64 {
        1 + self.libraries.version() + self.indexes.version() + self.users.version()
    }

    pub fn definitions(&self) -> Definitions {
        let libraries = (*self.libraries).clone();
        let indexes = (*self.indexes).clone();
        let users = (*self.users).clone();
        Definitions { version: self.definitions_version(), libraries, indexes, users }
    }

    /// Empty unless the cluster is a standby, and has heard them from its source.
    pub fn source_settings(&self) -> &ConfigValues {
        &self.source_settings
    }

    pub(super) fn note_source_settings(
        &mut self,
        generation: u64,
        values: &ConfigValues,
    ) -> Result<MetaOutcome, MetaError> {
        if values.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > CONFIG_BYTES_MAX {
            return Err(MetaError::ConfigSize);
        }
        let is_current = generation == self.pairing.generation && self.pairing.source().is_some();
        if !is_current || *values == *self.source_settings {
            return Ok(MetaOutcome::Unchanged);
        }
        self.source_settings = Arc::new(values.clone());
        Ok(MetaOutcome::Changed)
    }

    /// § A late copy changes nothing, least of all after a promotion.
    pub(super) fn copy_definitions(&mut self, generation: u64, source: &Definitions) -> MetaOutcome {
        if generation != self.pairing.generation || source.version <= self.pairing.definitions_version {
            return MetaOutcome::Unchanged;
        }
        let pairing = Arc::make_mut(&mut self.pairing);
        pairing.version += 1;
        pairing.definitions_version = source.version;
        Arc::make_mut(&mut self.libraries).copy(&source.libraries);
        Arc::make_mut(&mut self.indexes).copy(&source.indexes);
        if std::mem::replace(&mut pairing.users_version, source.users.version()) < source.users.version() {
            let copied = pairing.copied_users.replace(source.users.iter().map(|(name, _)| name.to_vec()).collect());
            Arc::make_mut(&mut self.users).copy(&source.users, copied.as_deref());
        }
        self.config.raise_version();
        MetaOutcome::Changed
    }
}
