//! A keyspace that takes in every delta of another one holds the same, whatever happens between them.

use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::hash_secret::HashSecret;
use kvorum_runtime::random::simulated::Chance;

use crate::entry::Lookup;
use crate::storage::{PIECE_BYTES, Patch};
use crate::store::Keyspace;
use crate::terms::{Position, SlotState, Time, Value};
use crate::transfer::delta::{Delta, Encoded};
use crate::transfer::export::BucketExport;

/// Two ends of a move of one slot.
struct Pair {
    source: Keyspace,
    target: Keyspace,
    slot: Slot,
    key_slot: KeySlot,
    index: u64,
    sent: Option<BucketExport>,
    used_since: Option<Timestamp>,
    /// More than is asked for, where a change is.
    page_bytes_most: usize,
}

const PAGE_BYTES: usize = 2 * PIECE_BYTES;

impl Pair {
    fn new() -> Self {
        let key_slot = KeySlot::of_key(b"{t}");
        let slot = key_slot.slot();
        let source = Keyspace::new(HashSecret([1; 4]));
        let target = Keyspace::new(HashSecret([2; 4]));
        source.set_state(slot, SlotState::Owned);
        Self { source, target, slot, key_slot, index: 0, sent: None, used_since: None, page_bytes_most: PAGE_BYTES }
    }

    fn write(&mut self, change: impl FnOnce(&mut crate::Bucket)) {
        self.index += 1;
        let position = Position { index: self.index, op: 0 };
        assert!(matches!(self.source.apply(self.key_slot, position, change), crate::Applied::Done(())));
    }

    /// One pass; bytes sent.
    fn pass(&mut self) -> usize {
        let mut delta = Delta::new(self.sent.take(), self.source.export(self.key_slot)).with_marks(self.used_since);
        let mut sent = 0;
        loop {
            let mut page = Vec::new();
            let done = delta.encode_into(&mut page, PAGE_BYTES);
            assert!(page.len() <= self.page_bytes_most);
            sent += page.len();
            self.index += 1;
            self.target.stage(self.slot, Position { index: self.index, op: 0 }, &page).expect("sound");
            if done == Encoded::All {
                break;
            }
        }
        self.sent = Some(delta.into_newer());
        sent
    }

    fn check(&self) {
        assert_eq!(self.source.slot_size(self.slot).0, self.target.slot_size(self.slot).0);
        self.target.set_state(self.slot, SlotState::Owned);
        assert_eq!(self.source.digest(), self.target.digest());
        assert_eq!(self.source.counters().keys, self.target.counters().keys);
        assert_eq!(self.source.counters().keys_with_ttl, self.target.counters().keys_with_ttl);
        self.target.set_state(self.slot, SlotState::Absent);
        assert_eq!(self.target.counters().keys, 0, "what is not owned does not count");
    }
}

fn key(number: u64) -> Vec<u8> {
    format!("{{t}}{number}").into_bytes()
}

#[test]
#[ignore = "ci"]
fn ci_passes_over_a_bucket_that_changes_end_with_the_same_data() {
    let mut pair = Pair::new();
    let mut chance = Chance(7);
    for round in 0..30 {
        for _ in 0..200 {
            let key = key(chance.below(3000));
            let kind = chance.below(6);
            let length = chance.below(300) as usize;
            pair.write(|bucket| match kind {
                0..=2 => bucket.insert(&key, Value::Slice(&vec![round; length]), None),
                3 => bucket.insert(&key, Value::Slice(b"v"), Some(Timestamp(5_000))),
                4 => drop(bucket.remove(&key, Timestamp(0))),
                _ => drop(bucket.set_expire(&key, Some(Timestamp(i64::from(round) + 9_000)))),
            });
        }
        if round % 7 == 6 {
            pair.write(crate::Bucket::clear);
        }
        pair.pass();
        pair.check();
    }
}

#[test]
#[ignore = "long"]
fn a_few_writes_to_each_sub_table_arrive_also_as_those_are_split_merged_and_exported_by_others() {
    let mut pair = Pair::new();
    let mut chance = Chance(11);
    let mut snapshot = None;
    for round in 0..900_u64 {
        // It fills, then nearly all is removed, in the order of the keys' numbers.
        let first = round % 450 * 10;
        let removes = round >= 450;
        for number in (first..first + 10).chain((0..chance.below(40)).map(|_| first + chance.below(4500 - first))) {
            let key = key(number);
            if removes {
                pair.write(|bucket| _ = bucket.remove(&key, Timestamp(0)));
            } else {
                pair.write(|bucket| bucket.insert(&key, Value::Slice(&round.to_le_bytes()), None));
            }
            if round % 10 == 3 && number % 7 == 0 {
                snapshot = Some(pair.source.export(pair.key_slot));
            }
        }
        pair.pass();
        pair.check();
    }
    drop(snapshot);
}

#[test]
fn a_pass_costs_what_was_changed_and_not_what_is_there() {
    let mut pair = Pair::new();
    for number in 0..20_000 {
        pair.write(|bucket| bucket.insert(&key(number), Value::Slice(&[7; 100]), None));
    }
    assert!(pair.pass() > 2_000_000);
    assert_eq!(pair.pass(), 0);
    pair.write(|bucket| bucket.insert(&key(5), Value::Slice(&[8; 100]), None));
    pair.write(|bucket| assert!(bucket.remove(&key(6), Timestamp(0))));
    assert!(pair.pass() < 400);
    pair.check();
}

#[test]
fn a_large_value_comes_in_parts_and_again_only_where_it_was_edited() {
    let mut pair = Pair::new();
    let value: Vec<u8> = (0..3_000_000u32).map(|byte| byte as u8).collect();
    pair.write(|bucket| bucket.insert(&key(1), Value::Slice(&value), Some(Timestamp(9_000))));
    assert!(pair.pass() > 3_000_000);
    pair.check();
    let encoding = |keyspace: &Keyspace, pair: &Pair| {
        let time = crate::Time::new(Timestamp(0), Timestamp(0));
        keyspace.read(pair.key_slot, |bucket| match bucket.get(&key(1), time) {
            crate::Lookup::Hit(entry) => entry.encoding(),
            other => panic!("{other:?}"),
        })
    };
    assert_eq!(encoding(&pair.source, &pair), encoding(&pair.target, &pair));
    // At both ends, past the end, and its expiry alone.
    for (offset, length) in [(5, 10), (2_999_000, 1000), (3_000_000, 200_000)] {
        let bytes = vec![9; length];
        pair.write(|bucket| {
            bucket.write(&key(1), Timestamp(0), Patch::new(offset, &bytes));
        });
        let sent = pair.pass();
        assert!(sent < 4 * PIECE_BYTES, "{sent} bytes for an edit of {length} at {offset}");
        pair.check();
    }
    pair.write(|bucket| assert!(bucket.set_expire(&key(1), None)));
    assert!(pair.pass() < 2 * PIECE_BYTES);
    pair.check();
    // Shorter, and then not a large one any more.
    for length in [1_000_000, 300_000, 10] {
        pair.write(|bucket| bucket.insert(&key(1), Value::Slice(&vec![3; length]), None));
        pair.pass();
        pair.check();
    }
}

#[test]
fn a_page_is_skipped_by_a_bucket_that_holds_it_already() {
    let mut pair = Pair::new();
    pair.write(|bucket| bucket.insert(&key(1), Value::Slice(b"old"), None));
    pair.pass();
    let at = pair.target.read(pair.key_slot, crate::Bucket::position);
    let mut page = Vec::new();
    let empty = Keyspace::new(HashSecret([1; 4])).export(pair.key_slot);
    assert_eq!(Delta::new(pair.sent.clone(), empty).encode_into(&mut page, PAGE_BYTES), Encoded::All);
    pair.target.stage(pair.slot, at, &page).unwrap();
    pair.check();
    pair.target.stage(pair.slot, Position { index: at.index, op: at.op + 1 }, &page).unwrap();
    assert_eq!(pair.target.slot_size(pair.slot).0, 0);
    pair.target.clear_slot(pair.slot, at);
    assert_eq!(pair.target.read(pair.key_slot, crate::Bucket::position).op, at.op + 1);
}

#[test]
fn damaged_pages_are_refused() {
    let mut pair = Pair::new();
    pair.write(|bucket| bucket.insert(&key(1), Value::Slice(b"v"), None));
    let mut page = Vec::new();
    Delta::new(None, pair.source.export(pair.key_slot)).encode_into(&mut page, PAGE_BYTES);
    let at = Position { index: 100, op: 0 };
    for length in 1..page.len() {
        assert!(pair.target.stage(pair.slot, at, &page[..length]).is_err());
    }
    let elsewhere = Slot::all().find(|slot| *slot != pair.slot).unwrap();
    assert!(pair.target.stage(elsewhere, at, &page).is_err());
    assert_eq!(pair.target.slot_size(pair.slot).0, 0);
}

#[test]
fn keys_that_fit_no_page_have_pages_of_their_own_and_take_as_much_of_their_value_along() {
    let mut pair = Pair::new();
    let long = |number: u64| [key(number), vec![b'x'; 5 * PIECE_BYTES]].concat();
    pair.page_bytes_most = 11 * PIECE_BYTES;
    for number in 0..3 {
        pair.write(|bucket| bucket.insert(&key(number), Value::Slice(b"v"), None));
        pair.write(|bucket| bucket.insert(&long(number), Value::Slice(&vec![7; number as usize * 1_000_000]), None));
    }
    let sent = pair.pass();
    let needed = 3 * 5 * PIECE_BYTES + 3_000_000;
    assert!((needed..2 * needed).contains(&sent), "{sent} bytes for {needed}");
    pair.check();
    pair.write(|bucket| assert!(bucket.set_expire(&long(2), None)));
    pair.write(|bucket| assert!(bucket.remove(&long(1), Timestamp(0))));
    pair.pass();
    pair.check();
}

#[test]
fn keys_that_are_read_after_they_were_sent_have_their_marks_sent_and_not_their_values() {
    let mut pair = Pair::new();
    let lengths = [0, 10, 1000, 10_000, 3 * PIECE_BYTES, 10];
    for (number, length) in (0..).zip(lengths) {
        pair.write(|bucket| bucket.insert(&key(number), Value::Slice(&vec![7; length]), Some(Timestamp(900_000))));
    }
    pair.pass();
    let now = Timestamp(100_000);
    let key_slot = pair.key_slot;
    let read = |keyspace: &Keyspace, number: u64| {
        keyspace.read(key_slot, |bucket| {
            let Lookup::Hit(entry) = bucket.peek(&key(number), Time::new(now, now)) else { panic!("it is there") };
            let idle = entry.idle_seconds(now);
            entry.touch(now);
            idle
        })
    };
    assert!((0..5).all(|number| read(&pair.source, number) == 100));
    pair.used_since = Some(Timestamp(50_000));
    assert!(pair.pass() < 200);
    pair.check();
    assert_eq!((0..6).map(|number| read(&pair.target, number)).collect::<Vec<_>>(), [0, 0, 0, 0, 0, 100]);
}

#[test]
fn a_look_at_the_marks_of_many_unread_keys_lets_others_have_a_turn() {
    let mut pair = Pair::new();
    for number in 0..10_000 {
        pair.write(|bucket| bucket.insert(&key(number), Value::Slice(b"v"), None));
    }
    let export = || pair.source.export(pair.key_slot);
    let first = |since| Delta::new(Some(export()), export()).with_marks(since).encode_into(&mut Vec::new(), 1000);
    assert_eq!([first(None), first(Some(Timestamp(50_000)))], [Encoded::All, Encoded::Paused]);
}
