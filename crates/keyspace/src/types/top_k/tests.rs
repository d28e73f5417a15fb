//! Top-k sketches compared with exact counts, and their decay with its definition.

use std::collections::{BTreeMap, BTreeSet};

use super::cell::{Cell, Decay};
use super::*;
use crate::{Collection, Dice, HashSecret, MemberHasher, ValueType};

const SEED: u64 = 73;

fn sketch(dimensions: Dimensions) -> TopK {
    let mut sketch = TopK::from(Collection::new(ValueType::TopK, MemberHasher::new(HashSecret([1; 4]))));
    sketch.create(dimensions, &[]);
    sketch
}

#[test]
#[ignore = "ci"]
fn ci_the_heap_follows_the_replies_and_ends_with_the_most_frequent_items() {
    let mut sketch = sketch(Dimensions { k: 100, width: 800, depth: 5, decay: 0.9 });
    let mut dice = Dice::new(SEED);
    let mut counts = BTreeMap::<Vec<u8>, u32>::new();
    let mut members = BTreeSet::<Vec<u8>>::new();
    for _ in 0..20_000 {
        // Low numbers are frequent. Some items are too long for a leaf.
        let bound = 2 << dice.below(12);
        let number = dice.below(bound);
        let item = format!("{number}\0{}", "x".repeat(number % 7 * 200)).into_bytes();
        let increment = dice.below(4) as u32;
        *counts.entry(item.clone()).or_default() += increment;
        sketch.add(&item, increment, &mut dice, |expelled| {
            assert!(expelled.is_none_or(|expelled| members.remove(expelled)), "seed {SEED}");
        });
        assert!(sketch.count(&item) <= counts[&item], "seed {SEED}: {number} is overcounted");
        members.extend(sketch.is_leader(&item).then_some(item));
        assert_eq!(members.len(), sketch.leader_count(), "seed {SEED}");
    }
    let leaders = sketch.leaders();
    assert_eq!(leaders.iter().map(|leader| leader.item.to_vec()).collect::<BTreeSet<_>>(), members);
    assert!(leaders.len() == 100 && leaders.is_sorted_by(|left, right| left.count >= right.count));
    assert!(sketch.heap().all(|leader| leaders.contains(&leader.unwrap())));
    for (item, count) in counts.iter().filter(|(_, count)| **count >= 100) {
        assert!(members.contains(item) && sketch.count(item) >= count * 9 / 10, "seed {SEED}: {count}");
    }
}

#[test]
fn an_increment_decays_a_cell_like_as_many_single_arrivals() {
    let decay = Decay::of(Dimensions { k: 1, width: 1, depth: 1, decay: 0.9 });
    let mut dice = Dice::new(SEED);
    let old = Cell { fingerprint: 1, count: 12 };
    let one = Cell { fingerprint: 2, count: 1 };
    // The other item's count is negative.
    let balance = |cell: Cell| f64::from(cell.count) * if cell.fingerprint == 1 { -1.0 } else { 1.0 };
    let mut at_once = 0.0;
    let mut singly = 0.0;
    let mut lowered = 0.0;
    let rounds = 10_000.0;
    for _ in 0..rounds as usize {
        at_once += balance(old.after(Cell { count: 25, ..one }, decay, &mut dice)) / rounds;
        singly += balance((0..25).fold(old, |cell, _| cell.after(one, decay, &mut dice))) / rounds;
        lowered += f64::from(12 - old.after(one, decay, &mut dice).count) / rounds;
    }
    assert!((at_once - singly).abs() < 0.3, "seed {SEED}: {at_once} and {singly}");
    assert!((lowered - 0.9_f64.powi(12)).abs() < 0.02, "seed {SEED}: {lowered}");
}

#[test]
fn a_count_stops_at_its_maximum() {
    let mut sketch = sketch(Dimensions { k: 1, width: 1, depth: 1, decay: 0.9 });
    let mut dice = Dice::new(SEED);
    [u32::MAX - 1, 5].into_iter().for_each(|increment| sketch.add(b"a", increment, &mut dice, |_| ()));
    assert_eq!(sketch.leaders(), [Leader { item: b"a", count: u32::MAX }]);
}

#[test]
fn the_largest_sketch_fits_one_restore() {
    let largest = Dimensions { k: K_MAX, width: CELL_COUNT_MAX as u32, depth: 1, decay: 1.0 };
    assert!(largest.is_sound() && !Dimensions { depth: 2, ..largest }.is_sound());
    let bytes = largest.cells_bytes() + K_MAX as usize * (24 + 8 + largest.item_bytes_max());
    assert!(bytes < 512 << 20, "{bytes} bytes are too long for a string");
}
