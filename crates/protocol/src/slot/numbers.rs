//! Key slots and slots: the only file that knows the numbers 16384, 1024 and 16.
//!
//! Clients compute the *key slot*, CRC-16/XMODEM of the key or of its hash tag, mod 16384; every MOVED and every
//! CLUSTER reply uses it. Groups own *slots*: CRC-32 of the big-endian first key slot of a block of 16, mod 1024. The
//! second step is a bijection from the 1024 blocks onto the 1024 slots (asserted by an exhaustive test), so every slot
//! holds exactly 16 neighbouring key slots and one client slot never straddles two groups.
//!
//! Source: <https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/> (key distribution model, hash
//! tags).

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::Spread;

/// Number of key slots; compiled into every Redis Cluster client.
pub const KEY_SLOT_COUNT: usize = 16384;
/// Number of slots, the unit of ownership and of moves.
pub const SLOT_COUNT: usize = 1024;
/// Key slots in one slot.
pub const KEY_SLOTS_PER_SLOT: usize = KEY_SLOT_COUNT / SLOT_COUNT;

const BLOCK_MASK: u16 = 0x3FF0;
const _: () = assert!(KEY_SLOTS_PER_SLOT == 16 && BLOCK_MASK as usize == KEY_SLOT_COUNT - KEY_SLOTS_PER_SLOT);

/// What clients call a slot: 0..16384.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeySlot(pub(super) u16);

/// What groups own: 0..1024.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Slot(u16);

/// Some of the slots, as an operator writes them: `0-99,200`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slots(pub BTreeSet<Slot>);

/// A set of slots, with one bit for each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotSet([u64; SLOT_COUNT / 64]);

/// A set of key slots, as the first and last of each run. It is collected from ascending key slots.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySlotRanges(Vec<(KeySlot, KeySlot)>);

/// Table `n` holds the CRC of each byte followed by `n` zeros.
static CRC16: [[u16; 256]; 8] = crc16_tables();
static SLOT_OF_BLOCK: LazyLock<[u16; SLOT_COUNT]> = LazyLock::new(slot_of_block);
static BLOCK_OF_SLOT: LazyLock<[u16; SLOT_COUNT]> = LazyLock::new(|| {
    let mut blocks = [0; SLOT_COUNT];
    for (block, slot) in SLOT_OF_BLOCK.iter().enumerate() {
        blocks[usize::from(*slot)] = block as u16;
    }
    blocks
});

impl KeySlot {
    /// The key slot of a key: CRC-16 of its hash tag if it has a non-empty one, else of the whole key.
    /// In a node with `--spread`, keys without such a prefix have key slot 0, and no other key has.
    pub fn of_key(key: &[u8]) -> Self {
        Spread::in_force().map_or_else(|| Self::by_hash(key), |spread| spread.key_slot_of(key))
    }

    /// The key slot that the key has in a Redis Cluster.
    #[inline]
    pub fn by_hash(key: &[u8]) -> Self {
        Self(crc16(hash_tag(key)) % KEY_SLOT_COUNT as u16)
    }

    /// `None` when `index` is 16384 or above.
    pub fn new(index: u16) -> Option<Self> {
        (usize::from(index) < KEY_SLOT_COUNT).then_some(Self(index))
    }

    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    pub fn get(self) -> u16 {
        self.0
    }

    /// The key slot behind this one. The first follows the last.
    pub fn wrapping_next(self) -> Self {
        Self((self.0 + 1) % KEY_SLOT_COUNT as u16)
    }

    /// The slot that holds this key slot.
    #[inline]
    pub fn slot(self) -> Slot {
        Slot(SLOT_OF_BLOCK[self.index() / KEY_SLOTS_PER_SLOT])
    }

    pub fn all() -> impl Iterator<Item = Self> {
        (0..KEY_SLOT_COUNT as u16).map(Self)
    }

    /// From this one to `last`, which is among them.
    pub fn up_to(self, last: Self) -> impl Iterator<Item = Self> {
        (self.0..=last.0).map(Self)
    }
}

impl Slot {
    /// `None` when `index` is 1024 or above.
    pub fn new(index: u16) -> Option<Self> {
        (usize::from(index) < SLOT_COUNT).then_some(Self(index))
    }

    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    pub fn get(self) -> u16 {
        self.0
    }

    /// The 16 neighbouring key slots of this slot, ascending.
    pub fn key_slots(self) -> impl Iterator<Item = KeySlot> {
        let (first, last) = self.key_slot_bounds();
        (first.0..=last.0).map(KeySlot)
    }

    /// The first and the last of them.
    pub fn key_slot_bounds(self) -> (KeySlot, KeySlot) {
        let first = BLOCK_OF_SLOT[self.index()] * KEY_SLOTS_PER_SLOT as u16;
        (KeySlot(first), KeySlot(first + KEY_SLOTS_PER_SLOT as u16 - 1))
    }

    /// All slots, in the order of their key slots.
    pub fn by_key_slots() -> impl Iterator<Item = Self> {
        SLOT_OF_BLOCK.iter().copied().map(Self)
    }

    pub fn all() -> impl Iterator<Item = Self> {
        (0..SLOT_COUNT as u16).map(Self)
    }
}

impl Slots {
    pub fn parse(text: &str) -> Option<Self> {
        let mut slots = BTreeSet::new();
        for range in text.split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let first: u16 = first.trim().parse().ok()?;
            let last: u16 = last.trim().parse().ok()?;
            if first > last || usize::from(last) >= SLOT_COUNT {
                return None;
            }
            slots.extend((first..=last).map(Slot));
        }
        Some(Self(slots))
    }
}

impl SlotSet {
    pub const ALL: Self = Self([u64::MAX; SLOT_COUNT / 64]);

    pub fn contains(&self, slot: Slot) -> bool {
        self.0[slot.index() / 64] & 1 << (slot.index() % 64) != 0
    }

    pub fn contains_key(&self, key: &[u8]) -> bool {
        self.contains(KeySlot::of_key(key).slot())
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn insert(&mut self, slot: Slot) {
        self.0[slot.index() / 64] |= 1 << (slot.index() % 64);
    }

    pub fn without(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & !other.0[word]))
    }

    /// A set with one bit for each slot, from the lowest bit of the first word on.
    pub fn of_words(words: [u64; SLOT_COUNT / 64]) -> Self {
        Self(words)
    }

    pub fn within(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & other.0[word]))
    }

    /// The slots of each owner that has some in this set, in the order of their first slots. `owners` has an item for
    /// each slot. Owners have long runs of slots, so this takes a whole word at a time where it can.
    pub fn by_owner<T: Copy + PartialEq>(&self, owners: &[T]) -> Vec<(T, Self)> {
        let mut divided = Vec::<(T, Self)>::new();
        for (word, owners) in owners.as_chunks::<64>().0.iter().enumerate() {
            let mut left = self.0[word];
            while left != 0 {
                let owner = owners[left.trailing_zeros() as usize];
                let owns_all = owners.iter().fold(true, |owns_all, other| owns_all & (*other == owner));
                let own = || owners.iter().rev().fold(0, |bits, other| bits << 1 | u64::from(*other == owner));
                let bits = if owns_all { left } else { left & own() };
                let at = divided.iter().rposition(|(other, _)| *other == owner).unwrap_or(divided.len());
                if at == divided.len() {
                    divided.push((owner, Self::default()));
                }
                divided[at].1.0[word] = bits;
                left &= !bits;
            }
        }
        divided
    }

    /// In ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Slot> + '_ {
        Slot::all().filter(|slot| self.contains(*slot))
    }
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> Self {
        let mut set = Self::default();
        slots.into_iter().for_each(|slot| set.insert(slot));
        set
    }
}

/// As [`Slots::parse`] reads them.
impl std::fmt::Display for SlotSet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let slots: Vec<u16> = self.iter().map(Slot::get).collect();
        let ranges = slots.chunk_by(|one, next| one + 1 == *next).map(|run| match run {
            [first, .., last] => format!("{first}-{last}"),
            _ => run[0].to_string(),
        });
        f.write_str(&ranges.collect::<Vec<_>>().join(","))
    }
}

impl KeySlotRanges {
    pub fn contains(&self, key_slot: KeySlot) -> bool {
        self.0.get(self.0.partition_point(|(_, last)| *last < key_slot)).is_some_and(|(first, _)| *first <= key_slot)
    }

    pub fn meets(&self, other: &Self) -> bool {
        self.iter().any(|key_slot| other.contains(key_slot))
    }

    pub fn iter(&self) -> impl Iterator<Item = KeySlot> + '_ {
        self.0.iter().flat_map(|(first, last)| first.up_to(*last))
    }
}

impl FromIterator<KeySlot> for KeySlotRanges {
    fn from_iter<I: IntoIterator<Item = KeySlot>>(key_slots: I) -> Self {
        let key_slots = Vec::from_iter(key_slots);
        assert!(key_slots.is_sorted(), "key slots are collected in ascending order");
        Self(key_slots.chunk_by(|one, next| one.0 + 1 == next.0).map(|run| (run[0], run[run.len() - 1])).collect())
    }
}

impl std::fmt::Display for KeySlotRanges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0.iter().map(|(first, last)| format!("{first}-{last}")).collect::<Vec<_>>().join(","))
    }
}

impl std::fmt::Display for KeySlot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl std::fmt::Display for Slot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// The part of the key that is hashed: between the first `{` and the first `}` after it, unless that is empty.
fn hash_tag(key: &[u8]) -> &[u8] {
    let Some(open) = memchr::memchr(b'{', key) else { return key };
    let tail = &key[open + 1..];
    match tail.iter().position(|byte| *byte == b'}') {
        Some(0) | None => key,
        Some(length) => &tail[..length],
    }
}

/// Takes eight bytes at a time, whose lookups do not wait for each other.
fn crc16(bytes: &[u8]) -> u16 {
    let of = |zeros: usize, byte: u8| CRC16[zeros][usize::from(byte)];
    let (words, rest) = bytes.as_chunks::<8>();
    let crc = words.iter().fold(0, |crc: u16, [a, b, c, d, e, f, g, h]| {
        let later = of(5, *c) ^ of(4, *d) ^ of(3, *e) ^ of(2, *f) ^ of(1, *g) ^ of(0, *h);
        later ^ of(7, a ^ (crc >> 8) as u8) ^ of(6, b ^ crc as u8)
    });
    let (pairs, rest) = rest.as_chunks::<2>();
    let crc = pairs.iter().fold(crc, |crc, [a, b]| of(1, a ^ (crc >> 8) as u8) ^ of(0, b ^ crc as u8));
    rest.iter().fold(crc, |crc, byte| (crc << 8) ^ of(0, (crc >> 8) as u8 ^ byte))
}

const fn crc16_tables() -> [[u16; 256]; 8] {
    let mut tables = [[0; 256]; 8];
    let mut index = 0;
    while index < 256 {
        let mut crc = (index as u16) << 8;
        let mut bit = 0;
        while bit < 64 {
            crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
            tables[bit / 8][index] = crc;
            bit += 1;
        }
        index += 1;
    }
    tables
}

fn slot_of_block() -> [u16; SLOT_COUNT] {
    let mut slots = [0; SLOT_COUNT];
    for (block, slot) in slots.iter_mut().enumerate() {
        let first_key_slot = (block * KEY_SLOTS_PER_SLOT) as u16 & BLOCK_MASK;
        *slot = (crc32fast::hash(&first_key_slot.to_be_bytes()) % SLOT_COUNT as u32) as u16;
    }
    slots
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc16_matches_the_check_value_of_the_cluster_specification() {
        assert_eq!(crc16(b"123456789"), 0x31C3);
    }

    #[test]
    fn a_set_is_divided_among_the_owners_of_its_slots() {
        let owners: Vec<usize> = (0..SLOT_COUNT).map(|slot| if slot == 700 { 0 } else { slot / 300 }).collect();
        for set in [SlotSet::ALL, SlotSet::default(), Slot::all().skip(400).step_by(3).collect()] {
            let of = |owner| (owner, set.iter().filter(|slot| owners[slot.index()] == owner).collect::<SlotSet>());
            let mut divided = set.by_owner(&owners);
            divided.sort_by_key(|(owner, _)| *owner);
            assert_eq!(divided, Vec::from_iter((0..4).map(of).filter(|(_, own)| !own.is_empty())));
        }
    }

    #[test]
    fn slots_are_written_as_numbers_and_ranges() {
        let parse = |text| Slots::parse(text).map(|slots| slots.0.into_iter().map(Slot::get).collect::<Vec<_>>());
        assert_eq!(parse("3, 0-1,1023"), Some(vec![0, 1, 3, 1023]));
        for wrong in ["", "1024", "0-1024", "5-4", "a", "1,", "-1", "0-65536"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_slot_set_holds_what_was_put_into_it() {
        let slots = [0, 63, 64, 1023].map(Slot);
        let set: SlotSet = slots.into_iter().collect();
        assert_eq!(set.iter().collect::<Vec<_>>(), slots);
        assert_eq!(SlotSet::ALL.without(&set).iter().count(), SLOT_COUNT - 4);
        assert!(!set.is_empty() && set.without(&SlotSet::ALL).is_empty());
    }

    #[test]
    fn key_slots_match_redis() {
        for (key, slot) in [(&b"foo"[..], 12182), (b"bar", 5061), (b"", 0), (b"{user1000}.following", 3443)] {
            assert_eq!(KeySlot::of_key(key).get(), slot, "{key:?}");
        }
    }

    #[test]
    fn hash_tags_follow_the_cluster_specification() {
        for (key, tag) in [
            (&b"{user1000}.following"[..], &b"user1000"[..]),
            (b"foo{}{bar}", b"foo{}{bar}"),
            (b"foo{{bar}}zap", b"{bar"),
            (b"foo{bar}{zap}", b"bar"),
            (b"foo{bar", b"foo{bar"),
            (b"foo}bar{", b"foo}bar{"),
        ] {
            assert_eq!(hash_tag(key), tag, "{key:?}");
        }
    }

    #[test]
    fn every_slot_holds_exactly_sixteen_neighbouring_key_slots() {
        let mut key_slots_of = vec![Vec::new(); SLOT_COUNT];
        for key_slot in KeySlot::all() {
            let crc = crc32fast::hash(&(key_slot.get() & 0x3FF0).to_be_bytes());
            assert_eq!(key_slot.slot().index(), crc as usize % SLOT_COUNT);
            key_slots_of[key_slot.slot().index()].push(key_slot);
        }
        for slot in Slot::all() {
            let expected: Vec<KeySlot> = slot.key_slots().collect();
            assert_eq!(expected.len(), KEY_SLOTS_PER_SLOT);
            assert_eq!(key_slots_of[slot.index()], expected);
            assert!(expected.windows(2).all(|pair| pair[1].get() == pair[0].get() + 1));
        }
    }
}
