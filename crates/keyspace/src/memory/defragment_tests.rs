//! Defragmentation moves every kind of value, and changes nothing but addresses.

use std::sync::Arc;

use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::hash_secret::HashSecret;

use super::*;
use crate::shape::ValueType;
use crate::storage::Patch;
use crate::terms::{Applied, Position, SlotState, Value};

fn keyspace_with(fill: impl FnOnce(&mut Bucket)) -> Keyspace {
    let keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
    let key_slot = KeySlot::of_key(b"t");
    keyspace.set_state(key_slot.slot(), SlotState::Owned);
    assert_eq!(keyspace.apply(key_slot, Position { index: 1, op: 0 }, fill), Applied::Done(()));
    keyspace
}

/// The bytes that were moved, and the most in one step.
fn pass(keyspace: &Keyspace) -> (u64, u64) {
    let mut cursor = DefragmentCursor::default();
    let mut relocation = Relocation::default();
    let mut step_bytes_max = 0;
    relocation.moves_everything = true;
    loop {
        let before = relocation.moved_bytes();
        let goes_on = keyspace.defragment(&mut cursor, &mut relocation);
        step_bytes_max = step_bytes_max.max(relocation.moved_bytes() - before);
        if !goes_on {
            return (relocation.moved_bytes(), step_bytes_max);
        }
    }
}

fn strings(count: usize, bytes: usize) -> impl FnOnce(&mut Bucket) {
    move |bucket| {
        for number in 0..count {
            let key = format!("{{t}}{number}");
            let value = vec![number as u8; bytes];
            bucket.database_mut(number as u8 % 3).insert(key.as_bytes(), Value::Slice(&value), Some(Timestamp(9)));
        }
    }
}

#[test]
fn a_pass_moves_every_kind_of_value_in_bounded_steps_and_changes_nothing_else() {
    let edited = |bucket: &mut Bucket| {
        for (number, offset) in (0..300).flat_map(|number| [(number, 0), (number, 5000)]) {
            bucket.write(format!("{{t}}{number}").as_bytes(), Timestamp(0), Patch::new(offset, &[3; 5000]));
        }
    };
    let list = |bucket: &mut Bucket| {
        let created = bucket.update_collection(b"{t}", Timestamp(0), ValueType::List, &mut |mut list| {
            *list.part_mut(0) = (0..5000).map(|number| vec![number as u8; 200 + number % 10 * 100]).collect();
            list
        });
        assert_eq!(created, Ok(()));
    };
    let sizes = [(10_000, 100), (2000, 1000), (300, 10_000), (40, 400_000)];
    let strings = sizes.map(|(count, bytes)| keyspace_with(strings(count, bytes)));
    for (kind, keyspace) in strings.into_iter().chain([keyspace_with(edited), keyspace_with(list)]).enumerate() {
        let state = || (keyspace.digest(), keyspace.counters(), keyspace.export(KeySlot::of_key(b"t")).position());
        let before = state();
        let (moved_bytes, step_bytes_max) = pass(&keyspace);
        assert!(moved_bytes > keyspace.bytes() / 2, "kind {kind}: {moved_bytes}");
        assert!(step_bytes_max < 512 << 10, "kind {kind}: {step_bytes_max}");
        assert_eq!(state(), before, "kind {kind}");
    }
}

#[test]
fn a_pass_moves_what_a_bucket_allocates_besides_its_records() {
    let keyspace = keyspace_with(|_| ());
    let key_slot = KeySlot::of_key(b"t");
    keyspace.allow_spilling(512);
    assert_eq!(keyspace.apply(key_slot, Position { index: 2, op: 0 }, strings(6000, 600)), Applied::Done(()));
    let addresses = || {
        keyspace.read(key_slot, |bucket| {
            let sizes = bucket.cold.as_deref().unwrap();
            let others = bucket.others.as_deref().unwrap();
            [span_of(&bucket.tables[..]), span_of(sizes), span_of(others), span_of(&others[..])]
        })
    };
    let before = addresses();
    let state = (keyspace.digest(), keyspace.cold_size());
    pass(&keyspace);
    assert!(addresses().iter().zip(before).all(|(after, before)| *after != before), "{before:?}");
    assert_eq!((keyspace.digest(), keyspace.cold_size()), state);
}

#[test]
fn what_an_export_shares_stays_where_it_is() {
    let keyspace = keyspace_with(strings(30, 10_000));
    let key_slot = KeySlot::of_key(b"t");
    let older = keyspace.export(key_slot);
    let own_bytes = size_of::<Vec<Bucket>>() + 2 * size_of::<Bucket>();
    assert_eq!(pass(&keyspace).0, own_bytes as u64, "only the list of the two other databases moves");
    assert!(Arc::ptr_eq(&older.tables()[0], &keyspace.export(key_slot).tables()[0]));
    // A write copies the table, and the copy shares the values.
    let applied = keyspace.apply(key_slot, Position { index: 2, op: 0 }, |bucket| bucket.set_expire(b"{t}0", None));
    assert_eq!(applied, Applied::Done(true));
    pass(&keyspace);
    let newer = keyspace.export(key_slot);
    for ((_, older), (_, newer)) in older.records().zip(newer.records()) {
        assert_eq!(older.value().as_slice().map(<[u8]>::as_ptr), newer.value().as_slice().map(<[u8]>::as_ptr));
    }
}

#[test]
fn a_document_moves_although_an_index_shares_it_and_is_marked_for_that_index() {
    let keyspace = keyspace_with(|bucket| {
        for (number, bytes) in (0..30).zip([1000, 10_000].into_iter().cycle()) {
            let key = format!("{{t}}{number}");
            let created = bucket.update_collection(key.as_bytes(), Timestamp(0), ValueType::List, &mut |mut list| {
                *list.part_mut(0) = (0..3).map(|_| vec![7; bytes]).collect();
                list
            });
            assert_eq!(created, Ok(()));
        }
    });
    let keep = |number| keyspace.keep(KeySlot::of_key(b"t"), format!("{{t}}{number}").as_bytes(), ValueType::List);
    let _kept: Vec<_> = (0..30).map(keep).collect();
    let before = (keyspace.digest(), keyspace.counters());
    assert!(pass(&keyspace).0 < keyspace.bytes() / 10);
    keyspace.set_indexed_prefixes(vec!["{t}".into()]);
    assert!(pass(&keyspace).0 > keyspace.bytes() / 2);
    assert_eq!((keyspace.take_marks().dirty.len(), (keyspace.digest(), keyspace.counters())), (30, before));
}
