//! Snapshots that are captured between seeded random writes.

use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::hash_secret::HashSecret;

use super::*;
use crate::dice::Dice;
use crate::terms::{Applied, Value};

const TAGS: [&str; 3] = ["b", "c", "a"];
const DATABASES: [u8; 3] = [0, 1, 7];

/// The values of one bucket, by database and key.
type Content = BTreeMap<(u8, Vec<u8>), Vec<u8>>;

fn keyspace() -> Keyspace {
    let keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
    TAGS.iter().for_each(|tag| keyspace.set_state(KeySlot::of_key(tag.as_bytes()).slot(), SlotState::Owned));
    keyspace
}

fn content(export: &BucketExport) -> Content {
    let value = |record: &Record| record.value().as_slice().expect("it was not edited").to_vec();
    export.records().map(|(database, record)| ((database, record.key().to_vec()), value(record))).collect()
}

fn write(keyspace: &Keyspace, tag: &str, index: &mut u64, change: impl FnOnce(&mut Bucket)) {
    *index += 1;
    let applied = keyspace.apply(KeySlot::of_key(tag.as_bytes()), Position { index: *index, op: 0 }, change);
    assert_eq!(applied, Applied::Done(()));
}

/// Two keys of the tag with one hash, and then ordinary keys.
fn keys(keyspace: &Keyspace, tag: &str) -> Vec<Vec<u8>> {
    let key = |number: u32| format!("{{{tag}}}{number}").into_bytes();
    let mut seen = std::collections::HashMap::new();
    let twins = (0..).find_map(|number| Some([seen.insert(keyspace.context.hash(&key(number)), number)?, number]));
    twins.into_iter().flatten().chain(0..3000).map(key).collect()
}

fn change_at_random(bucket: &mut Bucket, keys: &[Vec<u8>], dice: &mut Dice) {
    let database = DATABASES[dice.below(5).saturating_sub(2)];
    let key = &keys[if dice.below(10) == 0 { dice.below(2) } else { dice.below(keys.len()) }];
    let value = vec![dice.roll() as u8; [8, 8, 300, 5000][dice.below(4)]];
    match dice.below(1500) {
        0 => bucket.clear(),
        1 => bucket.database_mut(database).clear_database(),
        2 => bucket.swap_databases([0, DATABASES[1 + dice.below(2)]]),
        3 => keys.iter().for_each(|key| _ = bucket.database_mut(database).remove(key, Timestamp(0))),
        4..600 => _ = bucket.database_mut(database).remove(key, Timestamp(0)),
        _ => bucket.database_mut(database).insert(key, Value::Slice(&value), None),
    }
}

#[test]
#[ignore = "long"]
fn a_snapshot_shows_each_bucket_exactly_as_of_its_position() {
    let keys = TAGS.map(|tag| keys(&keyspace(), tag));
    let key_slots = TAGS.map(|tag| KeySlot::of_key(tag.as_bytes()));
    for seed in 0..12 {
        let source = keyspace();
        let restored = keyspace();
        let mut dice = Dice::new(seed);
        let mut index = 0;
        for (tag, keys) in TAGS.iter().zip(&keys) {
            write(&source, tag, &mut index, |bucket| {
                for (number, key) in keys.iter().enumerate().take([5, 3000, 3000][dice.below(3)]) {
                    bucket.insert(key, Value::Slice(&[1; 400]), None);
                    bucket.database_mut(DATABASES[number % 3]).insert(key, Value::Slice(b"other"), None);
                }
            });
        }
        // What each bucket held when the snapshot began it.
        let mut expected = BTreeMap::new();
        let mut piece = Vec::new();
        let mut records = 0;
        for mut export in source.begin_snapshot() {
            records += export.key_count();
            while export.encode_into(&mut piece) {
                restored.import(&std::mem::take(&mut piece)).expect("a sound piece");
            }
            if !key_slots.contains(&export.key_slot()) {
                continue;
            }
            if dice.below(8) == 0 {
                index += 1;
                let before = key_slots.map(|key_slot| source.export(key_slot));
                assert_eq!(source.apply_together(&key_slots, Position { index, op: 0 }, |_| ()), Applied::Done(()));
                before.into_iter().for_each(|export| _ = expected.entry(export.key_slot()).or_insert(export));
            }
            expected.entry(export.key_slot()).or_insert_with(|| source.export(export.key_slot()));
            for _ in 0..dice.below(200) {
                let tag = dice.below(TAGS.len());
                write(&source, TAGS[tag], &mut index, |bucket| change_at_random(bucket, &keys[tag], &mut dice));
            }
        }
        for key_slot in key_slots {
            let found = restored.export(key_slot);
            let expected = &expected[&key_slot];
            assert_eq!(found.position(), expected.position(), "seed {seed}");
            assert!(content(&found) == content(expected), "seed {seed}, {key_slot:?}");
        }
        assert_eq!(
            records,
            expected.values().map(BucketExport::key_count).sum::<usize>(),
            "seed {seed}: each key once"
        );
    }
}

#[test]
fn replaced_values_are_written_out_before_the_rest_of_a_large_bucket() {
    let source = keyspace();
    let mut index = 0;
    let mut set = |number: usize| {
        let key = format!("{{b}}{number}");
        write(&source, "b", &mut index, |bucket| bucket.insert(key.as_bytes(), Value::Slice(&[7; 100_000]), None));
    };
    (0..200).for_each(&mut set);
    let mut capture = source.begin_snapshot();
    assert_eq!(capture.find(|export| export.key_count() > 0).map(|export| export.key_count()), Some(3));
    assert!(!capture.is_urgent());
    (0..50).for_each(&mut set);
    assert!(capture.is_urgent());
    let written: usize = capture.by_ref().take(16).map(|export| export.key_count()).sum();
    assert!(written <= 48 && capture.progress(|progress| progress.saved_bytes) < STEP_BYTES);
    drop(capture);
    set(0);
    assert!(source.read(KeySlot::of_key(b"b"), |bucket| bucket.hooks.load(Relaxed) == 0));
}
