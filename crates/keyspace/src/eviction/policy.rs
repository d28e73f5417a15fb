//! The eviction policies: which keys may be evicted, and how they rank.

use kvorum_runtime::clock::Timestamp;

use crate::memory::{Ages, access};
use crate::storage::Record;
use crate::store::{Counters, Keyspace};

/// The weighted policies evict one key of so many, whatever `maxmemory-samples` says.
const WEIGHTED_SAMPLES: usize = 16;
/// Stands for the cost of a miss that does not depend on the key's size.
const WEIGHTED_EXTRA_BYTES: usize = 64;
/// Orders the keys that were used in the present tick by size and count.
const WEIGHTED_IDLE_MIN: f32 = 0.01;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    pub ranking: Ranking,
    /// Only keys with an expiry may be evicted.
    pub is_volatile: bool,
    /// Keys looked at for each victim.
    pub samples: usize,
    /// Only the keys that `evict-only` names may be evicted.
    pub is_cache_only: bool,
}

/// Which key is evicted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ranking {
    /// The key that was unused for the most seconds.
    Lru,
    /// The key with the least access counter.
    Lfu,
    Random,
    /// The key that expires first.
    Ttl,
    /// The key with the largest `idle ticks x (bytes + 64) / (1 + 4 x count)`.
    Weighted,
}

/// Ranks keys by a policy as of one moment.
#[derive(Debug, Clone, Copy)]
pub struct Judge {
    pub policy: Policy,
    pub ages: Ages,
    pub clock: Timestamp,
    /// Changes the random order from one lap to the next.
    pub salt: u32,
}

impl Policy {
    pub fn evictable_keys(&self, counters: &Counters) -> u64 {
        if self.is_volatile { counters.keys_with_ttl } else { counters.keys }
    }

    pub fn evictable_bytes(&self, counters: &Counters) -> u64 {
        if self.is_volatile { counters.bytes_with_ttl } else { counters.bytes }
    }

    /// Whether no key is safe from eviction. Only then can every write be accepted, and evicted later.
    pub fn evicts_any_key(&self) -> bool {
        !self.is_volatile && !self.is_cache_only
    }

    /// The keys among which victims are sought now.
    pub fn sampled_counters(&self, keyspace: &Keyspace) -> Counters {
        if self.is_cache_only { keyspace.unspared_cache_counters() } else { keyspace.unspared_counters() }
    }

    pub(super) fn samples_per_victim(&self) -> usize {
        match self.ranking {
            // The hands move in hash order, so with one sample a hash tag would lose all its keys at once.
            Ranking::Weighted | Ranking::Random => WEIGHTED_SAMPLES,
            Ranking::Lru | Ranking::Lfu | Ranking::Ttl => self.samples.max(1),
        }
    }

    /// As in Redis, the best candidates that were not evicted compete again.
    pub(super) fn keeps_pool(&self) -> bool {
        matches!(self.ranking, Ranking::Lru | Ranking::Lfu | Ranking::Ttl)
    }
}

impl Judge {
    /// The higher the score, the better the victim; a key that is past its expiry scores infinity. `None` if the policy
    /// may not evict the key. `next_expiry` is the lower bound of the expiries in the record's sub-table.
    #[inline]
    pub fn score(&self, record: &Record, next_expiry: i64) -> Option<f32> {
        // The expiry lies in the key's own allocation, so reading it costs a cache miss.
        let needs_expiry = self.policy.is_volatile || next_expiry <= self.clock.0;
        let expire_at = if needs_expiry { record.expire_at() } else { None };
        let remaining_ms = match expire_at {
            Some(at) if at <= self.clock => return Some(f32::INFINITY),
            Some(at) => at.0.saturating_sub(self.clock.0),
            None if self.policy.is_volatile => return None,
            None => i64::MAX,
        };
        let mark = record.mark.bits();
        Some(match self.policy.ranking {
            Ranking::Lru => self.ages.idle_seconds(mark) as f32 + 1.0,
            Ranking::Lfu => 1.0 / (self.ages.frequency(mark) + 1) as f32,
            Ranking::Random => ((record.hash ^ self.salt).wrapping_mul(0x9E37_79B1) >> 8) as f32,
            Ranking::Ttl => 1.0 / remaining_ms as f32,
            Ranking::Weighted => {
                let idle = (self.ages.idle_ticks(mark) as f32).max(WEIGHTED_IDLE_MIN);
                idle * (record.memory_bytes() + WEIGHTED_EXTRA_BYTES) as f32 / (1 + 4 * access::count(mark)) as f32
            }
        })
    }
}
