//! Picking and removing victims on one keyspace.

use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_runtime::clock::Timestamp;

use super::*;
use crate::memory::MarkSettings;
use crate::storage::Bucket;
use crate::{Applied, HashSecret, Keyspace, Lookup, Position, SlotState, Time, Value};

pub(super) const NOW: Timestamp = Timestamp(1_000_000);
pub(super) const LATER: Option<Timestamp> = Some(Timestamp(9_000_000));

pub(super) struct Cache {
    pub keyspace: Keyspace,
    index: u64,
}

impl Cache {
    pub fn new() -> Self {
        let keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
        Slot::all().for_each(|slot| keyspace.set_state(slot, SlotState::Owned));
        keyspace.set_access_clock(NOW);
        Self { keyspace, index: 0 }
    }

    pub fn apply(&mut self, key: &[u8], run: impl FnOnce(&mut Bucket)) {
        self.index += 1;
        let applied = self.keyspace.apply(KeySlot::of_key(key), Position { index: self.index, op: 0 }, run);
        assert_eq!(applied, Applied::Done(()));
    }

    pub fn fill(&mut self, database: u8, prefix: &str, count: usize, expire_at: Option<Timestamp>) {
        for key in keys(prefix, count) {
            self.apply(&key, |bucket| bucket.database_mut(database).insert(&key, Value::Slice(&[0; 40]), expire_at));
        }
    }

    pub fn read(&self, key: &[u8], now: Timestamp) {
        let time = Time::new(now, now);
        self.keyspace.read(KeySlot::of_key(key), |bucket| match bucket.get(key, time) {
            Lookup::Hit(entry) => entry.note_read(time),
            Lookup::Miss | Lookup::Due => panic!("the key is there"),
        });
    }

    pub fn evict(&mut self, victim: &Victim, exemption: Exemption) {
        let eviction = Eviction { key: &victim.key, count: victim.count, exemption };
        self.apply(&victim.key, |bucket| bucket.database_mut(victim.address.database).apply_eviction(eviction, NOW));
    }

    pub fn pick(&self, ranking: Ranking, bytes: u64) -> Vec<Victim> {
        Picker::default().pick(&self.keyspace, all_keys(ranking), NOW, bytes)
    }
}

pub(super) fn keys(prefix: &str, count: usize) -> impl Iterator<Item = Vec<u8>> {
    (0..count).map(move |number| format!("{prefix}{number}").into_bytes())
}

pub(super) fn all_keys(ranking: Ranking) -> Policy {
    Policy { ranking, is_volatile: false, samples: 5, is_cache_only: false }
}

fn count_of(victims: &[Victim], prefix: &str) -> usize {
    victims.iter().filter(|victim| victim.key.starts_with(prefix.as_bytes())).count()
}

fn weighted(tick: u64) -> MarkSettings {
    MarkSettings { is_weighted: true, collects_hints: true, tick }
}

#[test]
fn a_key_is_not_picked_twice_until_it_is_released() {
    let mut cache = Cache::new();
    cache.fill(0, "key", 100, None);
    let mut picker = Picker::default();
    let pick = |picker: &mut Picker| picker.pick(&cache.keyspace, all_keys(Ranking::Lru), NOW, u64::MAX);
    let all = pick(&mut picker);
    assert_eq!((all.len(), pick(&mut picker).len()), (100, 0));
    picker.release(&[all[7].address]);
    assert_eq!(pick(&mut picker), all[7..8]);
}

#[test]
fn victims_come_from_every_database() {
    let mut cache = Cache::new();
    for database in [0, 3, 15] {
        cache.fill(database, "key", 20, None);
    }
    cache.pick(Ranking::Random, u64::MAX).iter().for_each(|victim| cache.evict(victim, Exemption::None));
    assert_eq!((cache.keyspace.counters().keys, cache.keyspace.counters().evicted), (0, 60));
}

#[test]
fn a_hot_hash_tag_loses_no_keys_while_cold_ones_lie_elsewhere() {
    let mut cache = Cache::new();
    cache.fill(0, "{hot}", 3000, None);
    cache.fill(0, "cold", 3000, None);
    let now = Timestamp(NOW.0 + 5000);
    keys("{hot}", 3000).for_each(|key| cache.read(&key, now));
    let victims = Picker::default().pick(&cache.keyspace, all_keys(Ranking::Lru), now, 100_000);
    assert!(victims.len() > 1000 && count_of(&victims, "{hot}") < 10, "{}", count_of(&victims, "{hot}"));
}

#[test]
fn keys_past_their_expiry_go_first_and_count_as_expired() {
    let mut cache = Cache::new();
    cache.fill(0, "live", 500, LATER);
    cache.fill(0, "due", 500, Some(NOW));
    for ranking in [Ranking::Lru, Ranking::Lfu, Ranking::Random, Ranking::Ttl, Ranking::Weighted] {
        assert_eq!(count_of(&cache.pick(ranking, 5000), "live"), 0, "{ranking:?}");
    }
    cache.evict(&cache.pick(Ranking::Lru, 5000)[0], Exemption::None);
    assert_eq!((cache.keyspace.counters().expired, cache.keyspace.counters().evicted), (1, 0));
}

#[test]
fn a_few_keys_with_an_expiry_are_found_among_many_without() {
    let mut cache = Cache::new();
    cache.fill(0, "{tag}kept", 20_000, None);
    cache.fill(0, "kept", 20_000, None);
    cache.fill(0, "{tag}brief", 2, LATER);
    cache.fill(0, "brief", 2, LATER);
    let policy = Policy { is_volatile: true, ..all_keys(Ranking::Lru) };
    let victims = Picker::default().pick(&cache.keyspace, policy, NOW, u64::MAX);
    assert_eq!((victims.len(), count_of(&victims, "brief"), count_of(&victims, "{tag}brief")), (4, 2, 2));
}

#[test]
fn a_volatile_eviction_spares_a_key_that_has_lost_its_expiry() {
    let mut cache = Cache::new();
    cache.fill(0, "key", 2, LATER);
    let victims = cache.pick(Ranking::Lru, u64::MAX);
    cache.apply(b"key0", |bucket| assert!(bucket.set_expire(b"key0", None)));
    victims.iter().for_each(|victim| cache.evict(victim, Exemption::PersistentKeys));
    assert_eq!(cache.keyspace.counters().keys, 1);
    cache.read(b"key0", NOW);
}

#[test]
fn a_key_that_returns_soon_after_its_eviction_keeps_its_count() {
    let mut cache = Cache::new();
    cache.keyspace.set_marking(weighted(0));
    cache.fill(0, "key", 1, None);
    for tick in 1..=6 {
        cache.keyspace.set_marking(weighted(tick));
        cache.read(b"key0", NOW);
    }
    cache.evict(&cache.pick(Ranking::Weighted, 1)[0], Exemption::None);
    cache.fill(0, "key", 1, None);
    assert_eq!(cache.pick(Ranking::Weighted, 1)[0].count, 7);
}

#[test]
fn a_follower_that_takes_the_hints_picks_as_its_leader_does() {
    let [leader, follower] = [(); 2].map(|()| {
        let mut cache = Cache::new();
        cache.keyspace.set_marking(weighted(0));
        cache.fill(0, "hot", 200, None);
        cache.keyspace.set_marking(weighted(1));
        cache.fill(0, "cold", 200, None);
        cache.keyspace.set_marking(weighted(2));
        cache
    });
    keys("hot", 200).for_each(|key| leader.read(&key, NOW));
    assert_eq!(count_of(&follower.pick(Ranking::Weighted, 2000), "cold"), 0);
    follower.keyspace.apply_hints(&leader.keyspace.take_hints());
    assert_eq!(count_of(&follower.pick(Ranking::Weighted, 2000), "hot"), 0);
}
