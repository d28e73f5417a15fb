//! How the list `evict-only` and `maxmemory-policy` go together.
//!
//! § Beside a list, `maxmemory-policy` is `noeviction`. So whoever loses or clears the list has a store, and loses no
//! key.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_runtime::evict_only::EvictOnly;

use super::cache::EARLY_FILLS;
use super::options::Config;
use super::units::EvictionPolicy;

pub const EVICT_ONLY: &str = "evict-only";
pub const EVICT_ONLY_POLICY: &str = "evict-only-policy";
pub const MAXMEMORY_POLICY: &str = "maxmemory-policy";
/// The settings that say which keys may be evicted, or be lost as if they were.
pub const EVICTION_SETTINGS: [&str; 4] = [EVICT_ONLY, EVICT_ONLY_POLICY, MAXMEMORY_POLICY, EARLY_FILLS];
pub const NO_LIST: &str = "none";
pub const NOEVICTION: &str = "noeviction";
pub(super) const CONFLICT: &str = "beside evict-only it must be noeviction, because it describes the protected keys; \
                                   evict-only-policy says how the cache is evicted";

impl Config {
    pub(super) fn evict_only_list(&self) -> Result<EvictOnly, String> {
        self.evict_only.join(",").parse().map_err(|reason| format!("{EVICT_ONLY}: {reason}"))
    }

    /// Refuses an evicting policy beside a list, or returns a warning. `overriding` names the settings of the flags and
    /// the environment.
    pub(super) fn check_eviction(&self, overriding: &BTreeSet<String>) -> Result<Option<String>, String> {
        if self.evict_only_list()?.is_empty() || self.maxmemory_policy == EvictionPolicy::Noeviction {
            return Ok(None);
        }
        if overriding.contains(EVICT_ONLY) == overriding.contains(MAXMEMORY_POLICY) {
            return Err(format!("{MAXMEMORY_POLICY}: {CONFLICT}"));
        }
        // CONFIG REWRITE may have put either into the file. The node must still start with its old flags.
        Ok(Some(format!("{MAXMEMORY_POLICY} is ignored while there is a list: {CONFLICT}")))
    }
}

/// Adds the policy that a change of cluster-wide settings implies. `has_list` says whether there is a list before it.
///
/// § Clearing a list sets the policy too, since a race may have left an evicting policy hidden behind the list.
pub fn imply_policy(change: &mut BTreeMap<String, String>, has_list: bool) {
    if change.get(EVICT_ONLY).is_some_and(|list| has_list || list != NO_LIST) {
        change.entry(MAXMEMORY_POLICY.to_owned()).or_insert_with(|| NOEVICTION.to_owned());
    }
}
