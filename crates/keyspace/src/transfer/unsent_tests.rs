//! A target that takes in all parts ends equal to its source, whatever is written between them.

use kvorum_runtime::hash_secret::HashSecret;

use super::*;
use crate::storage::Patch;
use crate::{Applied, Dice, Encoded, Lookup, Time, ValueType};

const NOW: Timestamp = Timestamp(100_000);

/// A keyspace with the slot of `{t}`.
struct End {
    keyspace: Keyspace,
    index: std::cell::Cell<u64>,
}

fn key_slot() -> KeySlot {
    KeySlot::of_key(b"{t}")
}

fn key(number: usize) -> Vec<u8> {
    format!("{{t}}{number}").into_bytes()
}

impl End {
    fn new(secret: u64) -> Self {
        let keyspace = Keyspace::new(HashSecret([secret; 4]));
        keyspace.set_state(key_slot().slot(), SlotState::Owned);
        Self { keyspace, index: 0.into() }
    }

    fn next_position(&self) -> Position {
        self.index.set(self.index.get() + 1);
        Position { index: self.index.get(), op: 0 }
    }

    fn write(&self, change: impl FnOnce(&mut Bucket)) {
        assert_eq!(self.keyspace.apply(key_slot(), self.next_position(), change), Applied::Done(()));
    }

    fn set(&self, numbers: impl Iterator<Item = usize>, value: &[u8]) {
        self.write(|bucket| numbers.for_each(|number| bucket.insert(&key(number), Value::Slice(value), None)));
    }

    /// Takes in one pass, and calls `meanwhile` once each part is taken. Returns the bytes of the pass.
    fn receive(
        &self,
        unsent: &mut Unsent<'_>,
        since: Option<Timestamp>,
        mut meanwhile: impl FnMut(&Unsent<'_>),
    ) -> usize {
        let mut bytes = 0;
        unsent.begin_pass(since);
        while let Some(mut delta) = unsent.next_part() {
            meanwhile(unsent);
            let mut encoded = Encoded::Paused;
            while encoded != Encoded::All {
                let mut page = Vec::new();
                encoded = delta.encode_into(&mut page, 2 * PIECE_BYTES);
                self.keyspace.stage(key_slot().slot(), self.next_position(), &page).expect("the page is sound");
                bytes += page.len();
            }
        }
        bytes
    }

    fn change_at_random(&self, dice: &mut Dice) {
        let database = [0, 0, 3, 15][dice.below(4)];
        let kind = dice.below(400);
        let roll = dice.below(250);
        let small = key(dice.below(120));
        let large = key(dice.below(3));
        self.write(|bucket| {
            if kind == 0 {
                return bucket.swap_databases([database, 3]);
            }
            let bucket = bucket.database_mut(database);
            match kind {
                1 => bucket.clear_database(),
                2..10 => _ = bucket.write(&key(200), NOW, Patch::new(roll * 5000, &[roll as u8; 9])),
                10..40 => {
                    // A key that is a string by now stays one.
                    let _ = bucket.update_collection(&large, NOW, ValueType::List, &mut |mut list| {
                        let tree = list.part_mut(0);
                        (0..8).for_each(|_| tree.insert(roll % (tree.len() + 1), &[roll as u8; 700]));
                        list
                    });
                }
                40..120 => _ = bucket.remove(&small, NOW),
                120..150 => _ = bucket.set_expire(&small, Some(Timestamp(900_000 + roll as i64))),
                _ => bucket.insert(&small, Value::Slice(&vec![kind as u8; [0, 9, 30_000][roll % 3]]), None),
            }
        });
    }
}

#[test]
#[ignore = "ci"]
fn ci_the_target_ends_equal_whatever_is_written_between_the_parts() {
    for seed in 0..6 {
        let source = End::new(1);
        let target = End::new(2);
        let mut dice = Dice::new(seed);
        (0..600).for_each(|_| source.change_at_random(&mut dice));
        let mut unsent = Unsent::new(&source.keyspace, key_slot().slot());
        for round in 0..6 {
            let since = (round % 2 == 1).then_some(Timestamp(0));
            let mut changes = 0..300;
            let mut change = |count| changes.by_ref().take(count).for_each(|_| source.change_at_random(&mut dice));
            target.receive(&mut unsent, since, |_| change(30));
            change(30);
            target.receive(&mut unsent, None, |_| ());
            assert_eq!(target.keyspace.digest(), source.keyspace.digest(), "seed {seed}, round {round}");
            assert_eq!(unsent.kept_bytes(), 0);
        }
    }
}

#[test]
fn writes_all_over_a_slot_cost_its_move_only_their_names() {
    let source = End::new(1);
    let target = End::new(2);
    source.set(0..20_000, &[7; 200]);
    let mut unsent = Unsent::new(&source.keyspace, key_slot().slot());
    let mut round = 0;
    target.receive(&mut unsent, None, |unsent| {
        assert!(unsent.kept_bytes() < source.keyspace.bytes() / 2);
        round += 1;
        source.set((round..20_000).step_by(10).take(if round < 30 { usize::MAX } else { 0 }), &[round as u8; 200]);
    });
    target.receive(&mut unsent, None, |_| ());
    assert_eq!(target.keyspace.digest(), source.keyspace.digest());
    source.set(5..6, b"");
    source.write(|bucket| assert!(bucket.remove(&key(6), NOW)));
    assert!(target.receive(&mut unsent, None, |_| ()) < 100);
    assert_eq!(target.keyspace.digest(), source.keyspace.digest());
    drop(unsent);
    source.set(0..1, b"later");
    assert_eq!(source.keyspace.read(key_slot(), |bucket| bucket.hooks.load(Relaxed)), 0);
}

#[test]
fn a_long_string_is_sent_again_only_where_it_was_edited_and_a_read_key_only_by_its_mark() {
    let source = End::new(1);
    let target = End::new(2);
    source.set(0..2, &vec![7; 10 * PIECE_BYTES]);
    let mut unsent = Unsent::new(&source.keyspace, key_slot().slot());
    assert!(target.receive(&mut unsent, None, |_| ()) > 20 * PIECE_BYTES);
    assert_eq!(unsent.take_scanned_count(), 2);
    source.write(|bucket| _ = bucket.write(&key(0), Timestamp(0), Patch::new(5, b"edit")));
    assert!(target.receive(&mut unsent, None, |_| ()) < 3 * PIECE_BYTES);
    assert_eq!(target.keyspace.digest(), source.keyspace.digest());
    let read = |end: &End, number| {
        end.keyspace.read(key_slot(), |bucket| {
            let Lookup::Hit(entry) = bucket.peek(&key(number), Time::new(NOW, NOW)) else { panic!("it is there") };
            let idle_seconds = entry.idle_seconds(NOW);
            entry.touch(NOW);
            idle_seconds
        })
    };
    read(&source, 1);
    assert!(target.receive(&mut unsent, Some(Timestamp(50_000)), |_| ()) < 100);
    assert_eq!([0, 1].map(|number| read(&target, number)), [100, 0]);
}
