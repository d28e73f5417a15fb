//! Counting and picking the cache keys under `evict-only`.

use std::sync::Arc;

use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_runtime::evict_only::EvictOnly;

use super::tests::{Cache, LATER, NOW, all_keys};
use super::{Exemption, Picker, Policy, Ranking};
use crate::storage::{Bucket, Size};
use crate::types::set::Set;
use crate::{Collection, Dice, Keyspace, SlotState, Value, ValueType};

fn list(text: &str) -> Arc<EvictOnly> {
    Arc::new(text.parse().unwrap())
}

fn cache_only() -> Policy {
    Policy { is_cache_only: true, ..all_keys(Ranking::Weighted) }
}

fn count_all(keyspace: &Keyspace, list: &Arc<EvictOnly>) {
    keyspace.set_evict_only(list);
    while keyspace.is_recounting() {
        keyspace.recount();
    }
}

/// Adds a member to the key's set. A string is replaced in place.
fn add_member(bucket: &mut Bucket, key: &[u8], member: &[u8]) {
    let mut add = |collection: Collection| {
        let mut set = Set::from(collection);
        set.insert(member);
        set.into()
    };
    if bucket.update_collection(key, NOW, ValueType::Set, &mut add).is_err() {
        let set = add(Collection::new(ValueType::Set, bucket.member_hasher()));
        bucket.insert_any(key, crate::AnyValue::Collection(set), None);
    }
}

/// Compares the marks and the counters with what the names, types and expiries say.
fn check_counts(keyspace: &Keyspace, list: &EvictOnly) {
    let mut cache = Size::default();
    let mut all = Size::default();
    let mut check_database = |bucket: &Bucket, is_owned: bool| {
        for reference in &bucket.tables {
            for (index, record) in reference.table.records().iter().enumerate() {
                let is_tag = record.shape().value_type() == ValueType::Set && record.expire_at().is_none();
                let is_cache =
                    list.is_cache(bucket.database, record.key()) && (!is_tag || list.has_database(bucket.database));
                assert_eq!(reference.cache.get(index), is_cache, "{list}: {}", record.key().escape_ascii());
                if is_owned {
                    all.add(record);
                }
                if is_owned && is_cache {
                    cache.add(record);
                }
            }
        }
    };
    for key_slot in KeySlot::all() {
        let is_occupied = keyspace.context.cache.next_occupied(key_slot.index()) == key_slot.index();
        let has_cache_keys = |outer: &Bucket| outer.databases().any(|bucket| bucket.cache_key_count() > 0);
        assert_eq!(
            is_occupied,
            keyspace.read(key_slot, |outer| outer.state() == SlotState::Owned && has_cache_keys(outer))
        );
        keyspace.read(key_slot, |outer| {
            for bucket in outer.databases() {
                check_database(bucket, outer.state() == SlotState::Owned);
            }
        });
    }
    let counters = keyspace.cache_counters();
    assert_eq!([counters.keys, counters.keys_with_ttl], [cache.keys, cache.keys_with_ttl].map(u64::from));
    assert_eq!([counters.bytes, counters.bytes_with_ttl], [cache.bytes, cache.bytes_with_ttl]);
    assert_eq!(keyspace.counters().bytes_with_ttl, all.bytes_with_ttl);
}

#[test]
fn the_counts_are_exact_after_writes_swaps_and_new_lists_in_the_middle_of_a_recount() {
    let lists = ["{a}c,{b}c", "db=1,keep={a}p", "none", "{a},keep={a}c1,db=0"].map(list);
    let mut cache = Cache::new();
    let mut dice = Dice::new(1);
    for round in 0..8 {
        let list = &lists[round % lists.len()];
        cache.keyspace.set_evict_only(&lists[dice.below(lists.len())]);
        for step in 0..12_000 {
            // Two tags hold all keys, so that sub-tables are split in the first rounds and merged in the last ones.
            let key = format!("{}{}", ["{a}c", "{a}p", "{b}c"][dice.below(3)], dice.below(1500)).into_bytes();
            let database = dice.below(2) as u8;
            let value = vec![0; dice.below(90)];
            let action = dice.below(10_000);
            let expire_at = LATER.filter(|_| dice.below(2) == 0);
            cache.apply(&key, |outer| match action {
                0 => outer.database_mut(database).clear_database(),
                1..=2 => outer.swap_databases([0, 1]),
                3..=999 => _ = outer.database_mut(database).set_expire(&key, expire_at),
                _ if action < 2000 + round * 1100 => _ = outer.database_mut(database).remove(&key, NOW),
                _ if action.is_multiple_of(3) => add_member(outer.database_mut(database), &key, &value),
                _ => outer.database_mut(database).insert(&key, Value::Slice(&value), expire_at),
            });
            if step == 5000 {
                cache.keyspace.set_evict_only(list);
            }
            if step % 800 == 0 {
                cache.keyspace.recount();
            }
        }
        count_all(&cache.keyspace, list);
        check_counts(&cache.keyspace, list);
    }
}

#[test]
fn the_keys_of_a_slot_count_only_while_it_is_owned() {
    let mut cache = Cache::new();
    let list = list("c");
    count_all(&cache.keyspace, &list);
    cache.fill(2, "c", 3000, LATER);
    for state in [SlotState::Absent, SlotState::Owned] {
        Slot::all().step_by(2).for_each(|slot| cache.keyspace.set_state(slot, state));
        check_counts(&cache.keyspace, &list);
    }
    assert_eq!(cache.keyspace.cache_counters().keys, 3000);
}

#[test]
fn a_cache_of_a_few_keys_among_many_is_evicted_whole_and_nothing_else_is() {
    let mut cache = Cache::new();
    let list = list("c:,{t}c:,keep=c:1,db=3");
    let mut picker = Picker::default();
    for (database, prefix, count) in
        [(0, "p:", 20_000), (0, "{t}p:", 5000), (0, "c:", 200), (0, "{t}c:", 50), (3, "", 9)]
    {
        cache.fill(database, prefix, count, None);
    }
    count_all(&cache.keyspace, &list);
    assert_eq!(cache.keyspace.matched_entries(), 0b1111);
    picker.set_list(&list);
    let victims = picker.pick(&cache.keyspace, cache_only(), NOW, u64::MAX);
    // 111 of the keys below `c:200` begin with `c:1`.
    assert_eq!(victims.len(), 200 - 111 + 50 + 9);
    for victim in &victims {
        assert!(list.is_cache(victim.address.database, &victim.key));
        cache.evict(victim, Exemption::None);
    }
    assert_eq!(cache.keyspace.cache_counters().bytes, 0);
    assert_eq!(picker.coldness(&cache.keyspace, cache_only(), NOW), None);
}

#[test]
fn no_key_is_picked_by_the_marks_or_the_pool_of_an_earlier_list() {
    let mut cache = Cache::new();
    let mut picker = Picker::default();
    let policy = Policy { ranking: Ranking::Lru, ..cache_only() };
    cache.fill(0, "old:", 500, None);
    count_all(&cache.keyspace, &list("old:"));
    assert!(picker.pick(&cache.keyspace, policy, NOW, 1000).is_empty(), "the picker has no list yet");
    picker.set_list(&list("old:"));
    assert!(!picker.pick(&cache.keyspace, policy, NOW, 1000).is_empty());
    picker.set_list(&list("new:"));
    assert_eq!(picker.pick(&cache.keyspace, policy, NOW, 1000), []);
}

#[test]
fn a_victim_that_has_become_a_persistent_set_stays() {
    let mut cache = Cache::new();
    let mut picker = Picker::default();
    count_all(&cache.keyspace, &list("c:"));
    picker.set_list(&list("c:"));
    cache.fill(0, "c:", 2, None);
    for (key, expire_at) in [(b"c:2", LATER), (b"c:3", LATER), (b"c:4", None)] {
        cache.apply(key, |bucket| {
            add_member(bucket, key, b"page");
            bucket.set_expire(key, expire_at);
        });
    }
    let victims = picker.pick(&cache.keyspace, cache_only(), NOW, u64::MAX);
    assert_eq!(victims.len(), 4);
    cache.apply(b"c:0", |bucket| add_member(bucket, b"c:0", b"page"));
    cache.apply(b"c:2", |bucket| assert!(bucket.set_expire(b"c:2", None)));
    for victim in &victims {
        cache.evict(victim, Exemption::PersistentSets);
    }
    for key in [b"c:0", b"c:2", b"c:4"] {
        cache.read(key, NOW);
    }
    assert_eq!([cache.keyspace.counters().keys, cache.keyspace.cache_counters().keys], [3, 0]);
}

#[test]
fn only_new_cache_keys_advance_the_tick() {
    let mut cache = Cache::new();
    count_all(&cache.keyspace, &list("c:,typo"));
    cache.fill(0, "p:", 100, None);
    cache.fill(0, "c:", 10, None);
    assert_eq!(cache.keyspace.turnover().created_bytes, cache.keyspace.cache_counters().bytes);
    assert_eq!(cache.keyspace.matched_entries(), 0b01);
}
