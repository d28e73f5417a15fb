//! What happens to keys, for operators: hits, misses, evictions and expiries. Hot path.
//!
//! § Every replica applies a write. Only the replica that has proposed the write counts it here, so the sum over all
//! nodes is what one server would have counted. No replicated state depends on these figures.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use crate::dice::Dice;
use crate::murmur::murmur_hash_64a;
use crate::store::Keyspace;

/// For each [`Activity`]. When there are more, every second one is dropped.
const SAMPLED_KEYS_MAX: usize = 2048;
/// Of a longer key only the beginning is kept.
const SAMPLED_KEY_BYTES_MAX: usize = 126;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    Hit,
    Miss,
    Eviction,
    Expiry,
}

/// Collects a uniform sample of keys for each [`Activity`], in all keyspaces of a node.
#[derive(Debug, Default)]
pub struct KeySampler {
    is_on: AtomicBool,
    /// By activity. One event in two to this power is sampled.
    halving_counts: [AtomicU32; Activity::ALL.len()],
    keys: Mutex<[Vec<SampledKey>; Activity::ALL.len()]>,
}

/// The keys that were sampled for one activity.
#[derive(Debug)]
pub struct KeySample {
    pub activity: Activity,
    pub keys: Vec<SampledKey>,
    /// How many events each key stands for.
    pub weight: u64,
}

/// It has a fixed size, so that sampling allocates nothing while an entry is applied.
#[derive(Debug, Clone, Copy)]
pub struct SampledKey {
    bytes: [u8; SAMPLED_KEY_BYTES_MAX],
    len: u8,
    pub is_cut: bool,
}

/// One keyspace's part.
#[derive(Debug, Default)]
pub(crate) struct ActivityContext {
    /// The entry that is being applied is another replica's.
    is_repeating: AtomicBool,
    evicted: AtomicU64,
    expired: AtomicU64,
    is_copy: bool,
    /// Shared with the keyspace's copies.
    sampler: Arc<OnceLock<Arc<KeySampler>>>,
}

impl Activity {
    pub const ALL: [Self; 4] = [Self::Hit, Self::Miss, Self::Eviction, Self::Expiry];
}

impl SampledKey {
    /// The key, or its beginning.
    pub fn start(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

impl KeySampler {
    /// The memory that a sampler takes from `start` on.
    pub const BYTES: usize = Activity::ALL.len() * SAMPLED_KEYS_MAX * size_of::<SampledKey>();

    pub fn start(&self) {
        *self.keys.lock() = Activity::ALL.map(|_| Vec::with_capacity(SAMPLED_KEYS_MAX));
        self.halving_counts.iter().for_each(|count| count.store(0, Relaxed));
        self.is_on.store(true, Relaxed);
    }

    pub fn stop(&self) -> [KeySample; Activity::ALL.len()] {
        let mut keys = self.keys.lock();
        self.is_on.store(false, Relaxed);
        Activity::ALL.map(|activity| KeySample {
            activity,
            keys: std::mem::take(&mut keys[activity as usize]),
            weight: 1 << self.halving_counts[activity as usize].load(Relaxed),
        })
    }

    /// `number` differs from event to event. It is scrambled, because a load may repeat itself with any period.
    #[cold]
    fn note(&self, activity: Activity, key: &[u8], number: u64) {
        let halving_count = &self.halving_counts[activity as usize];
        let seed = murmur_hash_64a(&key[..key.len().min(SAMPLED_KEY_BYTES_MAX)], number);
        if seed.trailing_zeros() < halving_count.load(Relaxed) {
            return;
        }
        let mut all = self.keys.lock();
        if !self.is_on.load(Relaxed) {
            return;
        }
        let len = key.len().min(SAMPLED_KEY_BYTES_MAX);
        let mut sampled = SampledKey { bytes: [0; _], len: len as u8, is_cut: len < key.len() };
        sampled.bytes[..len].copy_from_slice(&key[..len]);
        let keys = &mut all[activity as usize];
        keys.push(sampled);
        if keys.len() == SAMPLED_KEYS_MAX {
            let mut dice = Dice::new(seed);
            for pair in 0..SAMPLED_KEYS_MAX / 2 {
                keys[pair] = keys[2 * pair + dice.below(2)];
            }
            keys.truncate(SAMPLED_KEYS_MAX / 2);
            halving_count.fetch_add(1, Relaxed);
        }
    }
}

impl ActivityContext {
    /// For a copy on which requests are evaluated. Its reads are sampled, while its expiries count when they are
    /// applied to `source`.
    pub fn of_copy(source: &Self) -> Self {
        Self { is_copy: true, sampler: source.sampler.clone(), ..Self::default() }
    }

    pub fn counts_writes(&self) -> bool {
        !self.is_repeating.load(Relaxed)
    }

    /// Counts an event in `counter`, and samples its key if someone has asked for that.
    #[inline(always)]
    pub fn count(&self, activity: Activity, key: &[u8], counter: &AtomicU64) {
        let number = counter.fetch_add(1, Relaxed);
        if let Some(sampler) = self.sampler.get()
            && sampler.is_on.load(Relaxed)
        {
            sampler.note(activity, key, number);
        }
    }

    pub fn count_eviction(&self, key: &[u8]) {
        if self.counts_writes() {
            self.count(Activity::Eviction, key, &self.evicted);
        }
    }

    pub fn count_expiry(&self, key: &[u8]) {
        if self.counts_writes() && !self.is_copy {
            self.count(Activity::Expiry, key, &self.expired);
        }
    }
}

impl Keyspace {
    /// Called before an entry is applied. `is_own` says that this replica has proposed the entry.
    #[inline]
    pub fn note_proposer(&self, is_own: bool) {
        let is_repeating = &self.context.activity.is_repeating;
        // Readers on other threads share this cache line.
        if is_repeating.load(Relaxed) == is_own {
            is_repeating.store(!is_own, Relaxed);
        }
    }

    /// The counts of this replica, by [`Activity`].
    pub fn activity_counts(&self) -> [u64; Activity::ALL.len()] {
        let (hits, misses) = self.lookups();
        [hits, misses, self.context.activity.evicted.load(Relaxed), self.context.activity.expired.load(Relaxed)]
    }

    /// Only the first call has an effect.
    pub fn attach_sampler(&self, sampler: &Arc<KeySampler>) {
        self.context.activity.sampler.get_or_init(|| sampler.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_bounded_and_gives_the_shares_of_a_periodic_load() {
        let sampler = KeySampler::default();
        sampler.start();
        for number in 0..400_000 {
            sampler.note(Activity::Miss, if number % 4 == 0 { b"rare" } else { &[b'k'; 200] }, number);
        }
        let [hits, misses, ..] = sampler.stop();
        assert!(hits.keys.is_empty() && misses.keys.capacity() == SAMPLED_KEYS_MAX);
        let estimate = |is_cut| misses.keys.iter().filter(|key| key.is_cut == is_cut).count() as u64 * misses.weight;
        assert!((85_000..115_000).contains(&estimate(false)), "{}", estimate(false));
        assert!((270_000..330_000).contains(&estimate(true)), "{}", estimate(true));
        sampler.note(Activity::Hit, b"late", 0);
        assert!(sampler.stop()[0].keys.is_empty());
    }
}
