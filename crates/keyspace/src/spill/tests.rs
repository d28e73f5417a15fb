//! A keyspace on simulated segments. Each rule holds, and fails with the bug that is planted against it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::planted::{Bug, plant};

use super::file::Faults;
use super::{Allowance, Directory, SegmentWriter, SpillDisk};
use crate::{
    Applied, Bucket, ColdSize, Delta, Dice, Encoded, FETCHED_BYTES_AT_ONCE, Fetch, HashSecret, Keyspace, Lookup,
    PIECE_BYTES, Patch, Picked, Position, ReadAhead, SPILLED_BYTES_MAX, SPILLED_BYTES_MIN, SlotState, Swap, Time,
    Urgency, Value,
};

const NOW: Timestamp = Timestamp(1000);
const KEY: &[u8] = b"{t}";
const SPACE_BYTES: u64 = 16 << 20;

/// All its keys have one key slot.
struct Site {
    keyspace: Keyspace,
    disk: Arc<SpillDisk>,
    writer: SegmentWriter,
    position: Position,
}

fn key_slot() -> KeySlot {
    KeySlot::of_key(KEY)
}

impl Site {
    fn new() -> Self {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let disk = SpillDisk::start(Directory::simulated());
        keyspace.allow_spilling(SPILLED_BYTES_MIN);
        keyspace.set_state(key_slot().slot(), SlotState::Owned);
        let disk = disk.expect("it starts no thread");
        let mut writer = SegmentWriter::new(disk.clone(), SPACE_BYTES);
        writer.segment_bytes = 2 << 20;
        writer.measure(Allowance::default());
        Self { keyspace, disk, writer, position: Position::default() }
    }

    fn faults(&self) -> &Faults {
        self.disk.directory.simulated.as_ref().expect("it is simulated")
    }

    fn apply<R>(&mut self, op: impl FnOnce(&mut Bucket) -> R) {
        self.position.index += 1;
        assert!(matches!(self.keyspace.apply(key_slot(), self.position, op), Applied::Done(_)));
    }

    fn set(&mut self, key: &[u8], value: &[u8]) {
        self.apply(|bucket| bucket.insert(key, Value::Slice(value), None));
    }

    fn get(&self) -> Option<(Vec<u8>, Option<Timestamp>)> {
        self.keyspace.read(key_slot(), |bucket| {
            let Lookup::Hit(entry) = bucket.peek(KEY, Time::new(NOW, NOW)) else { return None };
            Some((entry.value().into_shared().to_bytes().to_vec(), entry.expire_at()))
        })
    }

    fn write(&mut self, picked: Vec<Picked>) -> Vec<Swap> {
        let places = self.writer.append(&picked.iter().map(Picked::value).collect::<Vec<_>>()).unwrap_or_default();
        picked.into_iter().zip(places).map(|(picked, place)| picked.cooled(place)).collect()
    }

    /// `meanwhile` runs between the write and the swaps.
    fn spill(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        let sample = self.keyspace.sample_spillable(FETCHED_BYTES_AT_ONCE, NOW);
        let swaps = self.write(sample.into_iter().map(|(_, picked)| picked).collect());
        meanwhile(self);
        swaps.into_iter().for_each(|swap| self.keyspace.try_swap(swap));
    }

    fn spill_all(&mut self) {
        for _ in 0..100 {
            if self.keyspace.cold_size().spillable_bytes == 0 {
                return;
            }
            self.spill(|_| ());
        }
        panic!("some strings do not spill");
    }

    fn stubs_of(&self, key: &[u8]) -> Vec<Picked> {
        let mut stubs = Vec::new();
        self.keyspace.pick_stubs(key, &mut stubs);
        stubs
    }

    fn change_at_random(&mut self, seed: u64) {
        let mut dice = Dice::new(seed);
        let key = format!("{{t}}{}", dice.roll() % 12).into_bytes();
        let database = (dice.roll() % 2) as u8;
        let lengths = [9, 511, 512, 4070, 4090, 9000, PIECE_BYTES, 300_000, SPILLED_BYTES_MAX, SPILLED_BYTES_MAX + 1];
        let length = lengths[dice.roll() as usize % lengths.len()];
        let value = dice.roll().to_le_bytes()[..7].repeat(length / 7 + 1);
        let expiry = dice.roll().is_multiple_of(2).then_some(Timestamp(5000 + seed.cast_signed()));
        match dice.roll() % 8 {
            0 => self.apply(|outer| outer.database_mut(database).remove(&key, NOW)),
            1 => self.apply(|outer| outer.database_mut(database).set_expire(&key, expiry)),
            2 => self.apply(|outer| outer.database_mut(database).write(&key, NOW, Patch::new(length / 8, b"edit"))),
            3 => self.apply(|outer| outer.swap_databases([0, 1])),
            _ => self.apply(|outer| outer.database_mut(database).insert(&key, Value::Slice(&value[..length]), expiry)),
        }
    }
}

/// The rule holds for a packed and for a big string, and breaks with the bug.
fn check_rule(bug: Bug, holds: fn(&mut Site, Vec<u8>) -> bool) {
    for (length, planted) in [(600, None), (9000, None), (600, Some(bug)), (9000, Some(bug))] {
        let mut site = Site::new();
        let value = vec![b'a'; length];
        site.set(KEY, &value);
        plant(planted);
        let has_held = holds(&mut site, value);
        plant(None);
        assert_eq!(has_held, planted.is_none(), "{length} bytes, {planted:?}");
    }
}

#[test]
fn a_stub_does_not_replace_a_newer_string() {
    check_rule(Bug::SwapOverNewerValue, |site, value| {
        let newer = vec![b'b'; value.len()];
        site.spill(|site| site.set(KEY, &newer));
        site.get() == Some((newer, None))
    });
}

#[test]
fn a_stub_takes_the_present_expiry() {
    check_rule(Bug::SwapKeepsOldExpiry, |site, value| {
        site.spill(|site| site.apply(|bucket| bucket.set_expire(KEY, Some(Timestamp(7000)))));
        site.keyspace.has_stubs() && site.get() == Some((value, Some(Timestamp(7000))))
    });
}

#[test]
fn a_clone_keeps_its_string_and_does_not_revive_its_key() {
    check_rule(Bug::LateFetchRevivesKey, |site, value| {
        site.spill_all();
        let stubs = site.stubs_of(KEY);
        site.apply(|bucket| bucket.remove(KEY, NOW));
        assert_eq!(stubs[0].value().as_slice(), Some(&value[..]));
        site.keyspace.fetch_and_make_hot(stubs);
        site.get().is_none()
    });
}

#[test]
fn a_string_stays_in_memory_if_its_write_fails() {
    check_rule(Bug::StubBeforeItsWrite, |site, value| {
        site.faults().is_full.store(true, Relaxed);
        site.spill(|_| ());
        catch_unwind(AssertUnwindSafe(|| site.get())).is_ok_and(|found| found == Some((value, None)))
    });
}

#[test]
fn a_damaged_string_is_never_returned() {
    check_rule(Bug::ColdChecksumIsIgnored, |site, _| {
        site.spill_all();
        site.faults().flips_bits.store(true, Relaxed);
        catch_unwind(AssertUnwindSafe(|| site.get())).is_err()
    });
}

#[test]
#[ignore = "ci"]
fn ci_spilling_and_fetching_change_no_size_and_no_digest() {
    let mut cold = Site::new();
    let mut hot = Site::new();
    for seed in 0..200 {
        [&mut cold, &mut hot].into_iter().for_each(|site| site.change_at_random(seed));
        let bytes = cold.keyspace.bytes();
        cold.spill_all();
        cold.keyspace.fetch_and_make_hot(cold.stubs_of(format!("{{t}}{}", seed % 12).as_bytes()));
        assert_eq!(cold.keyspace.bytes(), bytes, "seed {seed}");
        assert!(!seed.is_multiple_of(8) || cold.keyspace.digest() == hot.keyspace.digest(), "seed {seed}");
    }
    assert!(cold.keyspace.has_stubs());
    cold.apply(Bucket::clear);
    assert_eq!(cold.keyspace.cold_size(), ColdSize::default());
}

#[test]
#[ignore = "ci"]
fn ci_snapshots_and_moves_copy_cold_strings_and_leave_them_cold() {
    let mut source = Site::new();
    let mut target = Site::new();
    let mut sent = None;
    for round in 0..12 {
        (0..12).for_each(|step| source.change_at_random(round * 12 + step));
        (0..round % 4).for_each(|_| source.spill(|_| ()));
        let size = source.keyspace.cold_size();
        let loaded = Site::new();
        let mut bytes = Vec::new();
        let mut exports = [source.keyspace.export(key_slot())].into_iter();
        let mut ahead = ReadAhead::default();
        while let Some(mut export) = ahead.next_of(&mut exports) {
            while export.encode_into(&mut bytes) {
                loaded.keyspace.import(&std::mem::take(&mut bytes)).unwrap();
            }
        }
        let mut delta = Delta::new(sent, source.keyspace.export(key_slot()));
        let mut encoded = Encoded::Paused;
        while encoded != Encoded::All {
            encoded = delta.encode_into(&mut bytes, 200_000);
            if encoded == Encoded::Cold {
                let strings = Fetch::begin(delta.next_places(), Urgency::Background).wait();
                delta.supply(strings);
            }
            target.position.index += 1;
            target.keyspace.stage(key_slot().slot(), target.position, &std::mem::take(&mut bytes)).unwrap();
            target.spill_all();
        }
        sent = Some(delta.into_newer());
        assert_eq!([loaded.keyspace.digest(), target.keyspace.digest()], [source.keyspace.digest(); 2], "{round}");
        assert_eq!(source.keyspace.cold_size(), size);
    }
    assert!(source.keyspace.has_stubs());
}

/// Takes a snapshot of cold strings that are replaced, deleted and at last flushed meanwhile, and checks its content.
/// Returns whether the keys came in the order of the spill files.
fn captures_in_order(before: impl FnOnce(&mut SegmentWriter)) -> bool {
    const KEY_COUNT: usize = 3000;
    let mut source = Site::new();
    let loaded = Site::new();
    let key = |number: usize| format!("{{t}}{number}").into_bytes();
    source.writer.segment_bytes = 6 << 20;
    (0..KEY_COUNT).for_each(|number| source.set(&key(number), format!("{number:01000}").as_bytes()));
    source.spill_all();
    // The rest of their segment is dead space.
    (0..4).for_each(|_| drop(source.writer.append(&[Value::Slice(&vec![1; SPILLED_BYTES_MAX])])));
    before(&mut source.writer);
    let digest = source.keyspace.digest();
    let mut numbers = 0..KEY_COUNT;
    let mut hashes = Vec::new();
    let mut piece = Vec::new();
    for mut export in source.keyspace.begin_snapshot_of_now() {
        hashes.extend(export.records().map(|(_, record)| record.hash));
        while export.encode_into(&mut piece) {
            loaded.keyspace.import(&std::mem::take(&mut piece)).unwrap();
        }
        source.position.index += 1;
        let _ = source.keyspace.apply(key_slot(), source.position, |bucket| {
            for number in numbers.by_ref().take(600) {
                match number {
                    2900.. => bucket.clear(),
                    _ if number.is_multiple_of(2) => bucket.insert(&key(number), Value::Slice(b"new"), None),
                    _ => _ = bucket.remove(&key(number), NOW),
                }
            }
        });
    }
    assert_eq!((hashes.len(), loaded.keyspace.digest()), (KEY_COUNT, digest));
    hashes.is_sorted()
}

#[test]
fn a_snapshot_reads_replaced_cold_strings_with_their_neighbours_unless_compaction_waits_for_them() {
    assert!(captures_in_order(|_| ()));
    assert!(!captures_in_order(|writer| assert!(writer.choose_sparse())));
}

#[test]
fn random_overwrites_of_a_full_disk_stay_within_its_space() {
    let mut site = Site::new();
    let mut dice = Dice::new(1);
    let value = [7; 16 << 10];
    let key_count = site.writer.available_bytes() / value.len() as u64;
    for _ in 0..100 {
        (0..32).for_each(|_| site.set(format!("{{t}}{}", dice.roll() % key_count).as_bytes(), &value));
        assert!(!site.writer.is_tight(), "compaction makes no room");
        site.spill_all();
        while site.writer.choose_sparse() {
            let swaps = site.write(site.keyspace.stubs_to_compact(FETCHED_BYTES_AT_ONCE).0);
            assert!(site.disk.figures.file_bytes.load(Relaxed) <= SPACE_BYTES);
            swaps.into_iter().for_each(|swap| site.keyspace.try_swap(swap));
        }
    }
    assert!(site.disk.figures.written_bytes.load(Relaxed) <= 2 * 3200 * value.len() as u64);
}
