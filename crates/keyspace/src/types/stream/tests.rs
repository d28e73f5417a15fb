//! A stream against plain models of its entries and its pending entries.

use std::collections::BTreeMap;

use kvorum_runtime::clock::Timestamp;

use super::layout::{Packer, Part, Unpacker};
use super::*;
use crate::{Collection, Dice, HashSecret, MemberHasher, ValueType};

fn blank() -> Stream {
    Collection::new(ValueType::Stream, MemberHasher::new(HashSecret([1; 4]))).into()
}

fn id(ms: u64) -> StreamId {
    StreamId { ms, sequence: 0 }
}

#[test]
fn packed_ids_are_read_back_and_order_as_their_values() {
    let edges = [0, 1, 0xF7, 0xF8, 0xFF, 0x100, (0xFF << 40) - 1, 0xFF << 40, 1 << 48, u64::MAX - 1, u64::MAX];
    let mut previous = Vec::new();
    for id in edges.into_iter().flat_map(|ms| edges.map(|sequence| StreamId { ms, sequence })) {
        let packed = Packer::default().id(id).as_bytes().to_vec();
        assert_eq!(Unpacker(&packed).id(), id);
        assert!(previous < packed, "{id}");
        previous = packed;
    }
}

#[test]
fn entries_equal_a_model_through_appends_deletions_and_trims() {
    let long = "n".repeat(2000);
    let name_lists: [&[&str]; 4] = [&["a"], &["a", "b", "a"], &[""], &[&long]];
    for seed in 0..10 {
        let mut dice = Dice::new(seed);
        let mut stream = blank();
        let mut names = name_lists[0];
        let mut model: BTreeMap<StreamId, Vec<Vec<u8>>> = BTreeMap::new();
        for step in 0..600 {
            let top = model.last_key_value().map_or(0, |(id, _)| id.ms);
            match dice.below(20) {
                0 => {
                    let count = model.len().min(dice.below(8));
                    stream.remove_first(count);
                    (0..count).for_each(|_| drop(model.pop_first()));
                }
                1..8 => {
                    let id = id(top.saturating_sub(dice.roll() % 8));
                    assert_eq!(stream.remove(id), model.remove(&id).is_some(), "seed {seed}");
                }
                choice => {
                    if choice < 12 {
                        names = name_lists[dice.below(name_lists.len())];
                    }
                    let field = |name: &&str| [name.as_bytes().to_vec(), vec![step as u8; step % 3 * 150]];
                    let words: Vec<Vec<u8>> = names.iter().flat_map(field).collect();
                    stream.push(id(top + 1), words.iter());
                    model.insert(id(top + 1), words);
                }
            }
            if step % 20 == 0 {
                let words = |entry: StreamEntry<'_>| entry.fields().flat_map(<[_; 2]>::from).map(Vec::from).collect();
                let found = stream.entries(0..usize::MAX).map(|entry| (entry.id, words(entry)));
                assert!(found.eq(model.clone()), "seed {seed}, step {step}");
            }
            assert!(stream.part(Part::Fields).len() <= stream.len(), "seed {seed}");
        }
    }
}

#[test]
fn pending_entries_equal_a_model_and_nothing_outlives_its_group() {
    let group_names: [&[u8]; 2] = [b"g", b"g\0"];
    let consumer_names: [&[u8]; 3] = [b"", b"c", b"cc"];
    let mut dice = Dice::new(1);
    let mut stream = blank();
    let mut model: BTreeMap<(&[u8], StreamId), &[u8]> = BTreeMap::new();
    for step in 0..3000 {
        let group_name = group_names[dice.below(2)];
        let name = consumer_names[dice.below(3)];
        stream.create_group(group_name, StreamId::ZERO, None);
        let group = stream.group(group_name).unwrap();
        let id = id(dice.roll() % 40);
        match dice.below(100) {
            0 => {
                assert!(stream.destroy_group(group_name));
                model.retain(|(group, _), _| *group != group_name);
                continue;
            }
            1..4 => {
                let before = model.len();
                model.retain(|(group, _), owner| (*group, *owner) != (group_name, name));
                assert_eq!(stream.delete_consumer(&group, name), before - model.len());
            }
            4..30 => assert_eq!(stream.acknowledge(&group, id), model.remove(&(group_name, id)).is_some()),
            _ => {
                let consumer = stream.meet_consumer(&group, name, Timestamp(step));
                stream.set_consumer(&group, name, &consumer);
                let pending = Pending { id, owner: consumer.number, delivered_at: Timestamp(step), deliveries: step };
                stream.set_pending(&group, pending);
                assert_eq!(stream.pending(&group, id), Some(pending));
                model.insert((group_name, id), name);
            }
        }
        let expected = model.range((group_name, id)..=(group_name, StreamId::MAX)).map(|(key, owner)| (key.1, *owner));
        let named = |pending: Pending| (pending.id, stream.consumer_name(pending.owner));
        assert!(stream.pending_from(&group, id).map(named).eq(expected.clone()), "step {step}");
        for (name, consumer) in stream.consumers(&group) {
            let owned = expected.clone().filter(|(_, owner)| *owner == name);
            assert!(stream.owned_from(&group, consumer.number, id).map(named).eq(owned), "step {step}");
        }
    }
    for name in group_names {
        stream.destroy_group(name);
    }
    assert!(Collection::from(stream).is_empty());
}

#[test]
fn an_entry_with_the_usual_fields_takes_about_ten_bytes_beside_its_values() {
    let mut stream = blank();
    (0..10_000).for_each(|n| stream.push(id(1_700_000_000_000 + n), ["temperature", "21.5"].iter()));
    assert!(stream.part(Part::Entries).memory_bytes() < 10_000 * (4 + 11));
    assert_eq!(stream.part(Part::Fields).len(), 1);
}
