//! Compares sketches with plain tables of counters, and with exact counts.

use super::*;
use crate::murmur::murmur_hash_2;
use crate::{Collection, Dice, HashSecret, MemberHasher, ValueType};

fn empty() -> CountMinSketch {
    Collection::new(ValueType::CountMin, MemberHasher::new(HashSecret([1; 4]))).into()
}

fn counters_of(sketch: &CountMinSketch) -> Vec<u32> {
    sketch.counters().flat_map(|piece| piece.as_chunks().0).map(|counter| u32::from_le_bytes(*counter)).collect()
}

/// A sketch after random increments, each of which is checked.
fn filled(dimensions: Dimensions, seed: u64) -> CountMinSketch {
    let width = dimensions.width();
    let mut dice = Dice::new(seed);
    let mut sketch = empty();
    sketch.create(dimensions, 0, &[]);
    let mut table = vec![0; (width * dimensions.depth()) as usize];
    let mut counts = [0; 100];
    for _ in 0..dice.below(300) {
        let number = dice.below(counts.len());
        let increment = dice.below(1000) as u32;
        let item = "x".repeat(number % 7) + &number.to_string();
        let increase = |row| {
            let counter = &mut table[(row * width + murmur_hash_2(item.as_bytes(), row) % width) as usize];
            *counter += increment;
            *counter
        };
        let expected = (0..dimensions.depth()).map(increase).min();
        assert_eq!(Some(sketch.increase(item.as_bytes(), increment.into())), expected, "seed {seed}");
        counts[number] += increment;
        assert!(sketch.estimate(item.as_bytes()) >= counts[number], "seed {seed}");
    }
    assert_eq!((counters_of(&sketch), sketch.total()), (table, counts.iter().sum::<u32>().into()), "seed {seed}");
    sketch
}

#[test]
fn increments_and_weighted_sums_agree_with_a_table() {
    for seed in 0..40 {
        let mut dice = Dice::new(seed);
        let width = [1, 7, 124, 125, 5000][dice.below(5)];
        let dimensions = Dimensions::new([width, 1 + dice.below(5) as u64]).unwrap();
        let left = filled(dimensions, seed);
        let right = filled(dimensions, seed + 1000);
        let sum = empty().with_sum(dimensions, &[(left.clone(), 2), (right.clone(), 3)]).unwrap();
        let expected =
            counters_of(&left).into_iter().zip(counters_of(&right)).map(|(left, right)| 2 * left + 3 * right);
        assert_eq!(counters_of(&sum), expected.collect::<Vec<_>>(), "seed {seed}");
        assert_eq!(sum.total(), 2 * left.total() + 3 * right.total(), "seed {seed}");

        let back = empty().with_sum(dimensions, &[(right, -3), (sum, 1), (left.clone(), -1)]).unwrap();
        assert_eq!((counters_of(&back), back.total()), (counters_of(&left), left.total()), "seed {seed}");
        assert_eq!(back.missing_page_count(), left.missing_page_count(), "seed {seed}");
        assert_eq!(empty().with_sum(dimensions, &[(left.clone(), -1)]).is_none(), left.total() > 0, "seed {seed}");
    }
}
