//! Values of further shapes (`keyspace/shape.rs`) in snapshots and moves.

use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::clock::Timestamp;

use crate::shape::Shape;
use crate::*;

const FURTHER_TYPES: [ValueType; 6] = [
    ValueType::Cuckoo,
    ValueType::CountMin,
    ValueType::TopK,
    ValueType::TDigest,
    ValueType::TimeSeries,
    ValueType::VectorSet,
];
const KEY: &[u8] = b"key";
const PAGE_BYTES: usize = 200_000;
/// Where the first record's flags lie in a snapshot's piece. A move's page begins with them.
const PIECE_FLAGS_AT: usize = 19;

type Reader<'a> = &'a dyn Fn(&[u8]) -> Option<ImportError>;

fn key_slot() -> KeySlot {
    KeySlot::of_key(KEY)
}

fn empty() -> Keyspace {
    Keyspace::new(HashSecret([1, 2, 3, 4]))
}

fn owning() -> Keyspace {
    let keyspace = empty();
    keyspace.set_state(key_slot().slot(), SlotState::Owned);
    keyspace
}

fn next_position(keyspace: &Keyspace) -> Position {
    Position { index: keyspace.read(key_slot(), Bucket::position).index + 1, op: 0 }
}

fn write(keyspace: &Keyspace, change: impl FnOnce(&mut Bucket)) {
    assert_eq!(keyspace.apply(key_slot(), next_position(keyspace), change), Applied::Done(()));
}

/// Makes the value `count` elements long, by removing or appending some.
fn resize(keyspace: &Keyspace, value_type: ValueType, count: usize) {
    write(keyspace, |bucket| {
        let updated = bucket.update_collection(KEY, Timestamp(0), value_type, &mut |mut value| {
            let tree = value.part_mut(0);
            tree.remove(count.min(tree.len())..tree.len());
            (tree.len()..count).for_each(|rank| tree.insert(rank, &rank.to_le_bytes().repeat(16)));
            value
        });
        assert!(updated.is_ok());
    });
}

fn pieces(source: &Keyspace) -> Vec<Vec<u8>> {
    let mut export = source.export(key_slot());
    let next = || {
        let mut piece = Vec::new();
        export.encode_into(&mut piece).then_some(piece)
    };
    std::iter::from_fn(next).collect()
}

/// What has changed since `sent`, which is brought up to date.
fn pages(source: &Keyspace, sent: &mut Option<BucketExport>) -> Vec<Vec<u8>> {
    let mut delta = Delta::new(sent.take(), source.export(key_slot()));
    let mut pages = Vec::new();
    let mut page = Vec::new();
    loop {
        let encoded = delta.encode_into(&mut page, PAGE_BYTES);
        if encoded != Encoded::Paused {
            pages.push(std::mem::take(&mut page));
        }
        if encoded == Encoded::All {
            *sent = Some(delta.into_newer());
            return pages;
        }
    }
}

/// Sends the value through a snapshot and through a move, and checks all three copies. Returns the number of pieces.
fn check_copies(
    source: &Keyspace,
    moved: &Keyspace,
    sent: &mut Option<BucketExport>,
    expected: (ValueType, usize),
) -> usize {
    let loaded = empty();
    let pieces = pieces(source);
    let slot = key_slot().slot();
    pieces.iter().for_each(|piece| loaded.import(piece).expect("a sound piece"));
    moved.set_state(slot, SlotState::Absent);
    pages(source, sent).iter().for_each(|page| moved.stage(slot, next_position(moved), page).expect("a sound page"));
    [&loaded, moved].iter().for_each(|copy| copy.set_state(slot, SlotState::Owned));
    for copy in [source, &loaded, moved] {
        let found = copy.read(key_slot(), |bucket| {
            let Lookup::Hit(entry) = bucket.peek(KEY, Time::new(Timestamp(0), Timestamp(0))) else { return None };
            // A flat record has no big collection.
            Some((entry.value_type(), entry.record().big_collection()?.part(0).len()))
        });
        assert_eq!((found, copy.digest()), (Some(expected), source.digest()));
    }
    pieces.len()
}

#[test]
#[ignore = "long"]
fn small_and_large_values_keep_their_shape_and_are_never_flattened() {
    let source = owning();
    let moved = empty();
    let mut sent = None;
    for value_type in FURTHER_TYPES {
        // The move sees each type replace the one before it.
        write(&source, |bucket| _ = bucket.remove(KEY, Timestamp(0)));
        for count in [1, 5000, 5001, 1] {
            resize(&source, value_type, count);
            assert_eq!(check_copies(&source, &moved, &mut sent, (value_type, count)) > 1, count > 1);
        }
        for expire_at in [Some(Timestamp(9)), None] {
            write(&source, |bucket| assert!(bucket.set_expire(KEY, expire_at)));
            check_copies(&source, &moved, &mut sent, (value_type, 1));
        }
    }
}

#[test]
fn equal_elements_of_different_further_shapes_have_different_digests() {
    let digests = FURTHER_TYPES.map(|value_type| {
        let keyspace = owning();
        resize(&keyspace, value_type, 1);
        keyspace.digest()
    });
    assert!((1..digests.len()).all(|at| !digests[..at].contains(&digests[at])));
}

#[test]
fn a_damaged_or_missing_escape_byte_is_refused() {
    let source = owning();
    resize(&source, ValueType::Cuckoo, 1);
    let piece = pieces(&source).remove(0);
    let page = pages(&source, &mut None).remove(0);
    let numbers = FURTHER_TYPES.map(|value_type| Shape::first_of(value_type).further_number().unwrap());
    let target = empty();
    let import = |bytes: &[u8]| target.import(bytes).err();
    let stage = |bytes: &[u8]| target.stage(key_slot().slot(), next_position(&target), bytes).err();
    let readers: [Reader<'_>; 2] = [&import, &stage];
    for ((mut bytes, flags_at), read) in [(piece, PIECE_FLAGS_AT), (page, 0)].into_iter().zip(readers) {
        assert_eq!((bytes[flags_at] >> 4, bytes[flags_at + 1]), (15, numbers[0]));
        assert_eq!(read(&bytes[..=flags_at]), Some(ImportError::Truncated));
        // The numbers of shapes that the flags can hold are refused too.
        for number in (0..=u8::MAX).filter(|number| !numbers.contains(number)) {
            bytes[flags_at + 1] = number;
            assert_eq!(read(&bytes), Some(ImportError::Flags(bytes[flags_at])), "{number}");
        }
    }
    assert_eq!(target.slot_size(key_slot().slot()).0, 0);
}
