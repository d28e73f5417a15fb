//! Collections and databases in snapshots, moves, digests and the counters, with seeded random edits.

use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;

use crate::*;

struct Replica {
    keyspace: Keyspace,
    index: u64,
}

fn key_slot() -> KeySlot {
    KeySlot::of_key(b"{t}")
}

impl Replica {
    fn new() -> Self {
        Self { keyspace: Keyspace::new(HashSecret([1, 2, 3, 4])), index: 0 }
    }

    fn owning(key_slots: &[KeySlot]) -> Self {
        let replica = Self::new();
        key_slots.iter().for_each(|key_slot| replica.keyspace.set_state(key_slot.slot(), SlotState::Owned));
        replica
    }

    fn next_position(&mut self) -> Position {
        self.index += 1;
        Position { index: self.index, op: 0 }
    }

    fn write(&mut self, change: impl FnOnce(&mut Bucket)) {
        let position = self.next_position();
        assert_eq!(self.keyspace.apply(key_slot(), position, change), Applied::Done(()));
    }

    fn edit_list(&mut self, database: u8, key: &[u8], mut edit: impl FnMut(&mut Collection)) {
        self.write(|bucket| {
            // A key that is a string by now stays one.
            let _ =
                bucket.database_mut(database).update_collection(key, Timestamp(0), ValueType::List, &mut |mut list| {
                    edit(&mut list);
                    list
                });
        });
    }

    /// Takes in what has changed at `source` since `sent`; returns the bytes that took.
    fn catch_up(&mut self, source: &Self, sent: &mut Option<BucketExport>) -> usize {
        let mut delta = Delta::new(sent.take(), source.keyspace.export(key_slot()));
        let mut page = vec![];
        let mut bytes = 0;
        loop {
            let encoded = delta.encode_into(&mut page, 200_000);
            assert!(page.len() <= 200_000);
            if encoded != Encoded::Paused {
                let position = self.next_position();
                self.keyspace.stage(key_slot().slot(), position, &page).unwrap();
                bytes += std::mem::take(&mut page).len();
            }
            if encoded == Encoded::All {
                *sent = Some(delta.into_newer());
                return bytes;
            }
        }
    }

    fn load(&self, mut export: BucketExport) {
        let mut piece = Vec::new();
        while export.encode_into(&mut piece) {
            assert!(piece.len() <= 256 << 10);
            self.keyspace.import(&std::mem::take(&mut piece)).unwrap();
        }
    }
}

fn random_change(source: &mut Replica, dice: &mut Dice) {
    let database = [0, 0, 3, 15][dice.below(4)];
    let key = format!("{{t}}{}", dice.below(4)).into_bytes();
    match dice.below(40) {
        0 => source.write(|bucket| bucket.database_mut(database).insert(&key, Value::Slice(b"string"), None)),
        1 | 2 => source.write(|bucket| _ = bucket.database_mut(database).remove(&key, Timestamp(0))),
        3 => source.write(|bucket| _ = bucket.database_mut(database).set_expire(&key, Some(Timestamp(9)))),
        4 => source.write(|bucket| bucket.swap_databases([database, 3])),
        5 => source.edit_list(database, &key, |list| list.set_encoding(Encoding::Quicklist)),
        roll => source.edit_list(database, &key, |list| {
            let tree = list.part_mut(if roll == 6 { 2 } else { 0 });
            let rank = dice.below(tree.len() + 1);
            tree.remove(rank..tree.len().min(rank + [0, 1, 50, 5000][dice.below(4)]));
            let (count, length) = [(0, 0), (1, 0), (1, 9), (3, 30), (400, 20), (2, 3000), (1, 300_000)][dice.below(7)];
            for _ in 0..count {
                tree.insert(rank, &dice.roll().to_le_bytes().repeat(length / 8 + 1)[..length]);
            }
        }),
    }
}

#[test]
#[ignore = "ci"]
fn ci_snapshots_and_moves_reproduce_collections_in_every_database() {
    for seed in 0..3 {
        let mut source = Replica::owning(&[key_slot()]);
        let mut target = Replica::owning(&[key_slot()]);
        let mut dice = Dice::new(seed);
        let mut sent = None;
        for _ in 0..12 {
            (0..dice.below(60)).for_each(|_| random_change(&mut source, &mut dice));
            target.catch_up(&source, &mut sent);
            assert_eq!(target.keyspace.digest(), source.keyspace.digest(), "seed {seed}");
        }
        let restored = Replica::owning(&[key_slot()]);
        restored.load(source.keyspace.export(key_slot()));
        assert_eq!(restored.keyspace.digest(), source.keyspace.digest(), "seed {seed}");
        for database in 0..16 {
            assert_eq!(restored.keyspace.key_counts(database), source.keyspace.key_counts(database));
        }
        source.write(Bucket::clear);
        assert_eq!(source.keyspace.counters(), Counters::default());
    }
}

#[test]
fn a_later_pass_over_a_large_collection_costs_what_changed() {
    let mut source = Replica::owning(&[key_slot()]);
    let mut target = Replica::owning(&[key_slot()]);
    let mut sent = None;
    source.edit_list(0, b"{t}", |list| *list.part_mut(0) = (0..50_000u64).map(|at| (2 * at).to_be_bytes()).collect());
    assert!(target.catch_up(&source, &mut sent) > 400_000);
    for number in (1..100_000u64).step_by(1000) {
        source.edit_list(0, b"{t}", |list| {
            let rank = list.part(0).lower_bound(&number.to_be_bytes());
            list.part_mut(0).insert(rank, &number.to_be_bytes());
        });
    }
    assert!(target.catch_up(&source, &mut sent) < 100 * 50);
    assert_eq!(target.keyspace.digest(), source.keyspace.digest());
}

#[test]
fn a_small_collection_is_changed_in_place_and_its_copies_stay_as_they_were() {
    let mut replica = Replica::owning(&[key_slot()]);
    let mut dice = Dice::new(1);
    let keys = [b"{t}a".to_vec(), b"{t}b".to_vec(), [&b"{t}"[..], &[b'c'; 3000]].concat()];
    let mut models: [(Vec<Vec<u8>>, Option<Timestamp>); 3] = Default::default();
    let mut in_place_count = 0;
    for step in 0..5000 {
        let at = dice.below(3);
        let other = dice.below(3);
        let key = &keys[at];
        let rank = dice.below(models[at].0.len() + 1);
        let element = vec![step as u8; [0, 7, 40, 200][dice.below(4)]];
        match dice.below(40) {
            0 if !models[at].0.is_empty() => {
                replica.write(|bucket| {
                    let value = bucket.live(key, Timestamp(0)).unwrap().any_value();
                    bucket.insert_any(&keys[other], value, None);
                });
                models[other] = (models[at].0.clone(), None);
            }
            1..4 if !models[at].0.is_empty() => {
                models[at].1 = (dice.below(3) > 0).then_some(Timestamp(step + 1));
                replica.write(|bucket| assert!(bucket.set_expire(key, models[at].1)));
            }
            4..10 if rank < models[at].0.len() => {
                replica.edit_list(0, key, |list| list.part_mut(0).replace(rank, &element));
                models[at].0[rank] = element;
            }
            10..26 if rank < models[at].0.len() => {
                replica.edit_list(0, key, |list| list.part_mut(0).remove(rank..rank + 1));
                models[at].0.remove(rank);
                models[at].1 = models[at].1.filter(|_| !models[at].0.is_empty());
            }
            _ => {
                let key_address = |replica: &Replica| {
                    replica.keyspace.read(key_slot(), |bucket| {
                        match bucket.peek(key, Time::new(Timestamp(0), Timestamp(0))) {
                            Lookup::Hit(entry) if (400..3000).contains(&entry.memory_bytes()) => {
                                Some(entry.key().as_ptr())
                            }
                            Lookup::Hit(_) | Lookup::Miss | Lookup::Due => None,
                        }
                    })
                };
                let before = key_address(&replica);
                replica.edit_list(0, key, |list| list.part_mut(0).insert(rank, &element));
                in_place_count += usize::from(before.is_some() && before == key_address(&replica));
                models[at].0.insert(rank, element);
            }
        }
        for (key, model) in keys.iter().zip(&models) {
            replica.write(|bucket| {
                let found = bucket.live(key, Timestamp(0)).map(|entry| {
                    (entry.collection().unwrap().part(0).iter().map(<[u8]>::to_vec).collect(), entry.expire_at())
                });
                assert_eq!(found.unwrap_or_default(), *model, "step {step}");
            });
        }
    }
    assert!(in_place_count > 200, "{in_place_count}");
}

#[test]
fn a_large_collection_is_freed_in_steps() {
    let mut replica = Replica::owning(&[key_slot()]);
    replica.edit_list(0, b"{t}", |list| *list.part_mut(0) = std::iter::repeat_n([7; 2000], 5000).collect());
    assert!(replica.keyspace.bytes() > 10_000_000);
    replica.write(|bucket| assert!(bucket.remove(b"{t}", Timestamp(0))));
    assert!(replica.keyspace.bytes() == 0 && replica.keyspace.reclaim(1));
    assert!(!replica.keyspace.reclaim(100));
}

#[test]
fn a_snapshot_has_all_buckets_of_an_op_from_before_it_or_all_from_after_it() {
    // In ascending order of their key slots.
    let keys: [&[u8]; 3] = [b"b", b"c", b"a"];
    let key_slots = keys.map(KeySlot::of_key);
    let rename = |replica: &Replica, index: u64, from: usize| {
        replica.keyspace.apply_together(&key_slots[from..from + 2], Position { index, op: 0 }, |buckets| {
            let value = buckets.of(keys[from], 0).live(keys[from], Timestamp(0)).map(|entry| entry.any_value());
            buckets.of(keys[from], 0).remove(keys[from], Timestamp(0));
            value.map(|value| buckets.of(keys[from + 1], 0).insert_any(keys[from + 1], value, None)).is_some()
        })
    };
    for captured in [0, key_slots[0].index() + 1, key_slots[1].index() + 1] {
        let source = Replica::owning(&key_slots);
        let restored = Replica::owning(&key_slots);
        let insert = |bucket: &mut Bucket| bucket.insert(keys[0], Value::Slice(b"v"), None);
        assert_eq!(source.keyspace.apply(key_slots[0], Position { index: 1, op: 0 }, insert), Applied::Done(()));
        let mut capture = source.keyspace.begin_snapshot();
        capture.by_ref().take(captured).for_each(|export| restored.load(export));
        assert_eq!([rename(&source, 2, 0), rename(&source, 3, 1)], [Applied::Done(true), Applied::Done(true)]);
        capture.for_each(|export| restored.load(export));
        let _ = restored.keyspace.apply(key_slots[0], Position { index: 1, op: 0 }, insert);
        let _ = [rename(&restored, 2, 0), rename(&restored, 3, 1)];
        assert_eq!(restored.keyspace.digest(), source.keyspace.digest(), "{captured} buckets were captured");
    }
}
