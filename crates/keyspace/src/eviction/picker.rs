//! Picking victims on a leader. § Nothing is removed here, and the work of one call is bounded.

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::evict_only::EvictOnly;

use crate::eviction::cache_keys::classify_record;
use crate::eviction::hands::{Candidate, Hands, Sampling};
use crate::eviction::policy::{Judge, Policy, Ranking};
use crate::memory::access;
use crate::store::Keyspace;
use crate::terms::KeyAddress;

/// Of one call. Its victims go into one entry.
const VICTIMS_MAX: usize = 4096;
/// § A call ends once its victims' keys are this long, so that its entry still fits a message to a follower.
const KEY_BYTES_MAX: usize = 256 << 10;
/// Records and buckets that one call looks at: a few milliseconds.
const BUDGET: usize = 160_000;
/// Victims that are chosen from one sample.
const BATCH_VICTIMS_MAX: u64 = 64;
const POOL_CANDIDATES: usize = 16;
/// Picked keys are left out of samples once they are this part of all keys. Fewer hardly ever come up again, and
/// looking each sample up would cost as much as scoring it.
const EXCLUDED_PART: u64 = 64;
/// Coldness is the mean score of the coldest keys in a sample.
const PROBE_SAMPLES: usize = 128;
const PROBE_COLDEST: usize = 8;

/// A key to evict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Victim {
    pub address: KeyAddress,
    pub key: Bytes,
    /// The memory that it takes.
    pub bytes: u64,
    /// The count of its mark, for the ghost tables.
    pub count: u8,
}

#[derive(Debug, Default)]
pub struct Picker {
    hands: Hands,
    /// Candidates that are left from the last sample, and the policy that scored them.
    pool: Vec<Candidate>,
    pool_policy: Option<Policy>,
    list: Arc<EvictOnly>,
    /// Packed addresses of the victims that were picked and not released.
    picked: HashSet<u64, BuildHasherDefault<AddressHasher>>,
}

/// Addresses contain a keyed hash already, so one multiplication spreads them.
#[derive(Debug, Default)]
struct AddressHasher(u64);

impl Picker {
    /// Sets the list of a policy that evicts only the cache. Without a list, such a policy finds no victim.
    pub fn set_list(&mut self, list: &Arc<EvictOnly>) {
        if self.list != *list {
            self.list = list.clone();
            self.pool.clear();
        }
    }

    /// Victims that take at least `bytes`, unless a limit of one call is reached or there are no more. A key is not
    /// picked again before it is released.
    pub fn pick(&mut self, keyspace: &Keyspace, policy: Policy, clock: Timestamp, bytes: u64) -> Vec<Victim> {
        if self.pool_policy.replace(policy) != Some(policy) {
            self.pool.clear();
        }
        let counters = policy.sampled_counters(keyspace);
        let mean_bytes = (counters.bytes / counters.keys.max(1)).max(1);
        let mut victims = Vec::new();
        let mut missing = bytes;
        let mut key_bytes = 0;
        let mut budget = if policy.evictable_keys(&counters) > 0 { BUDGET } else { 0 };
        while missing > 0 && budget > 0 && victims.len() < VICTIMS_MAX && key_bytes < KEY_BYTES_MAX {
            let count = missing.div_ceil(mean_bytes).min(BATCH_VICTIMS_MAX) as usize;
            budget = self.sample(keyspace, policy, clock, count * policy.samples_per_victim(), budget);
            let kept = if policy.keeps_pool() { POOL_CANDIDATES } else { 0 };
            keep_best(&mut self.pool, count + kept);
            if self.pool.is_empty() {
                break;
            }
            for _ in 0..count {
                let Some(candidate) = self.pool.pop() else { break };
                let Some(victim) = victim_of(keyspace, candidate, policy, &self.list) else { continue };
                if self.picked.insert(candidate.address) {
                    (missing, key_bytes) = (missing.saturating_sub(victim.bytes), key_bytes + victim.key.len());
                    victims.push(victim);
                }
                if missing == 0 || key_bytes >= KEY_BYTES_MAX {
                    break;
                }
            }
            keep_best(&mut self.pool, kept);
        }
        victims
    }

    /// These victims have been evicted, or will not be.
    pub fn release(&mut self, victims: &[KeyAddress]) {
        for victim in victims {
            self.picked.remove(&victim.packed());
        }
    }

    /// How good the next victims of this keyspace would be, compared with those of another one under the same policy.
    /// Twice the figure means twice as idle. `None` if no key may be evicted.
    pub fn coldness(&mut self, keyspace: &Keyspace, policy: Policy, clock: Timestamp) -> Option<f32> {
        let ranking = match policy.ranking {
            // Their own scores do not rise while a group lies unused.
            Ranking::Random | Ranking::Lfu => Ranking::Lru,
            Ranking::Lru | Ranking::Ttl | Ranking::Weighted => policy.ranking,
        };
        if policy.evictable_keys(&policy.sampled_counters(keyspace)) == 0 {
            return None;
        }
        self.pool.clear();
        self.sample(keyspace, Policy { ranking, ..policy }, clock, PROBE_SAMPLES, BUDGET);
        let mut sample = std::mem::take(&mut self.pool);
        sample.retain(|candidate| candidate.score.is_finite());
        keep_best(&mut sample, PROBE_COLDEST);
        let sum: f32 = sample.iter().map(|candidate| candidate.score.ln()).sum();
        (!sample.is_empty()).then(|| (sum / sample.len() as f32).exp())
    }

    /// Adds candidates to the pool, and returns what is left of the budget.
    fn sample(&mut self, keyspace: &Keyspace, policy: Policy, clock: Timestamp, count: usize, budget: usize) -> usize {
        let salt = self.hands.laps.wrapping_mul(0x85EB_CA6B);
        let judge = Judge { policy, ages: keyspace.context.marks.ages(clock), clock, salt };
        let is_picked = |address| self.picked.contains(&address);
        let are_many =
            self.picked.len() as u64 * EXCLUDED_PART > policy.evictable_keys(&policy.sampled_counters(keyspace));
        let is_excluded = are_many.then_some::<&dyn Fn(u64) -> bool>(&is_picked);
        let mut sampling = Sampling { keyspace, judge, is_excluded, budget, found: &mut self.pool };
        self.hands.sample(&mut sampling, count);
        sampling.budget
    }
}

impl Hasher for AddressHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Leaves the `count` candidates with the highest scores, the best one last.
fn keep_best(candidates: &mut Vec<Candidate>, count: usize) {
    if count > 0 && candidates.len() > count {
        candidates.select_nth_unstable_by(count - 1, |one, other| other.score.total_cmp(&one.score));
    }
    candidates.truncate(count);
    candidates.sort_unstable_by(|one, other| one.score.total_cmp(&other.score));
}

/// `None` if the key has been removed, used or made persistent since it was scored.
///
/// § The list is checked here, against the record itself. The marks that led to the candidate may be those of an
/// earlier list, and a protected key may have the same hash.
fn victim_of(keyspace: &Keyspace, candidate: Candidate, policy: Policy, list: &EvictOnly) -> Option<Victim> {
    let address = KeyAddress::unpack(candidate.address)?;
    keyspace.read(address.key_slot, |bucket| {
        let mut records = bucket.records_at(address).iter();
        let record = records.find(|record| {
            record.mark.bits() == candidate.mark
                && !keyspace.context.cold.is_spared(record)
                && (!policy.is_volatile || record.expire_at().is_some())
                && (!policy.is_cache_only || classify_record(list, address.database, record).0)
        })?;
        let count = access::count(candidate.mark) as u8;
        Some(Victim { address, key: record.shared_key(), bytes: record.memory_bytes() as u64, count })
    })
}
