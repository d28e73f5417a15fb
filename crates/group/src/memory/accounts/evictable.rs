//! Which policy is in force, and how much of the data it may evict.

use std::sync::Arc;

use kvorum_config::{EvictionPolicy, Tunables};
use kvorum_keyspace::{Counters, Policy, Ranking};
use kvorum_runtime::evict_only::{EntrySet, EvictOnly};
use serde::{Deserialize, Serialize};

use super::books::Books;
use super::{Account, MemoryAccounts};

/// How a node's data divides into what may be evicted and what is protected. The bytes include the search indexes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheUse {
    pub evictable_keys: u64,
    pub evictable_bytes: u64,
    pub protected_keys: u64,
    pub protected_bytes: u64,
    /// The entries of `evict-only` that have matched a key on this node since the list was set.
    pub matched_entries: EntrySet,
    /// The list is new, and the keys that are not counted yet appear as protected.
    pub is_recounting: bool,
}

impl MemoryAccounts {
    /// How victims are picked; `None` if nothing is evicted.
    pub fn policy(&self) -> Option<Policy> {
        policy_of(&self.parameters.tunables())
    }

    /// § Both come from one version of the settings. The cache's policy must never be used without its list.
    pub(crate) fn policy_and_list(&self) -> (Option<Policy>, Arc<EvictOnly>) {
        let tunables = self.parameters.tunables();
        (policy_of(&tunables), tunables.evict_only.clone())
    }

    #[inline]
    pub(crate) fn has_early_fills(&self) -> bool {
        self.parameters.tunables().has_early_fills
    }

    /// The part of [`Self::used_bytes`] that the policy may not evict.
    pub fn kept_bytes(&self) -> u64 {
        let policy = self.policy();
        let books = self.books.lock();
        let accounts = || books.accounts.values().map(|(account, _)| (account, account.bytes()));
        // Strings that are exempt from eviction (`spares_strings`) become evictable if the spill disk fills before the
        // memory does.
        let balance = self.ledger.balance();
        let are_kept = balance.expected_capacity_bytes() < balance.capacity_bytes_max()
            && accounts().all(|(account, bytes)| account.evictable_bytes(bytes, policy) == 0);
        let Some(policy) = policy.filter(|_| !are_kept) else { return accounts().map(|(_, bytes)| bytes).sum() };
        let kept = |(account, bytes): (&Arc<Account>, u64)| {
            if account.awaits_count(policy) {
                0
            } else {
                bytes - account.part(bytes, policy, &account.counters(policy))
            }
        };
        accounts().map(kept).sum()
    }

    /// Under `evict-only-policy noeviction`, the keys that the list names are still counted as evictable.
    pub fn cache_use(&self) -> CacheUse {
        let (policy, list) = self.policy_and_list();
        let policy = policy.or((!list.is_empty()).then_some(WHOLE_CACHE));
        let mut total = CacheUse::default();
        for (account, _) in self.books.lock().accounts.values() {
            let keyspace = &account.state.keyspace;
            let bytes = account.bytes();
            let (evictable_keys, evictable_bytes) = policy.map_or((0, 0), |policy| {
                let counters = account.counters(policy);
                (policy.evictable_keys(&counters), account.part(bytes, policy, &counters))
            });
            total.evictable_keys += evictable_keys;
            total.evictable_bytes += evictable_bytes;
            total.protected_keys += keyspace.counters().keys.saturating_sub(evictable_keys);
            total.protected_bytes += bytes - evictable_bytes;
            total.matched_entries |= keyspace.matched_entries();
            total.is_recounting |= keyspace.is_recounting();
        }
        total
    }
}

/// Stands for every key that the list names.
const WHOLE_CACHE: Policy = Policy { ranking: Ranking::Random, is_volatile: false, samples: 1, is_cache_only: true };

impl Books {
    /// The size of the keys that `evict-only` does not name, with their indexes.
    pub(super) fn protected_bytes(&self) -> u64 {
        let protected = |account: &Account| {
            let bytes = account.bytes();
            bytes - account.part(bytes, WHOLE_CACHE, &account.counters(WHOLE_CACHE))
        };
        self.accounts.values().map(|(account, _)| protected(account)).sum()
    }
}

impl Account {
    /// How much the policy may evict now from this replica, whose size is `bytes`.
    pub(super) fn evictable_bytes(&self, bytes: u64, policy: Option<Policy>) -> u64 {
        match policy {
            None => 0,
            // § Any key may yet turn out to be cache, so a full node's writes wait instead of being refused.
            Some(policy) if self.awaits_count(policy) => bytes,
            Some(policy) => self.part(bytes, policy, &policy.sampled_counters(&self.state.keyspace)),
        }
    }

    fn awaits_count(&self, policy: Policy) -> bool {
        policy.is_cache_only && !self.state.keyspace.has_counted_cache()
    }

    fn counters(&self, policy: Policy) -> Counters {
        if policy.is_cache_only { self.state.keyspace.cache_counters() } else { self.state.keyspace.counters() }
    }

    /// The part of the replica's `bytes` that goes with the evictable keys among `counters`. § It follows their counted
    /// bytes: by the mean size of all keys, a healthy cache of a few large values would look full.
    fn part(&self, bytes: u64, policy: Policy, counters: &Counters) -> u64 {
        if policy.evictable_keys(counters) == 0 {
            return 0;
        }
        let data_bytes = policy.evictable_bytes(counters);
        let all_bytes = self.state.keyspace.bytes();
        let with_indexes = if policy.is_cache_only {
            self.state.index_footprint.victim_scale().up(data_bytes)
        } else if policy.is_volatile {
            (u128::from(bytes) * u128::from(data_bytes) / u128::from(all_bytes.max(data_bytes).max(1))) as u64
        } else {
            bytes.saturating_sub(all_bytes.saturating_sub(data_bytes))
        };
        with_indexes.max(1).min(bytes)
    }
}

fn policy_of(tunables: &Tunables) -> Option<Policy> {
    let (ranking, is_volatile) = match tunables.policy_in_force() {
        EvictionPolicy::Noeviction => return None,
        EvictionPolicy::AllkeysLru => (Ranking::Lru, false),
        EvictionPolicy::AllkeysLfu => (Ranking::Lfu, false),
        EvictionPolicy::AllkeysRandom => (Ranking::Random, false),
        EvictionPolicy::AllkeysWeighted => (Ranking::Weighted, false),
        EvictionPolicy::VolatileLru => (Ranking::Lru, true),
        EvictionPolicy::VolatileLfu => (Ranking::Lfu, true),
        EvictionPolicy::VolatileRandom => (Ranking::Random, true),
        EvictionPolicy::VolatileTtl => (Ranking::Ttl, true),
        EvictionPolicy::VolatileWeighted => (Ranking::Weighted, true),
    };
    let is_cache_only = !tunables.evict_only.is_empty();
    Some(Policy { ranking, is_volatile, samples: tunables.maxmemory_samples, is_cache_only })
}
