//! The encodings against plain registers. The transcript and the differential test compare with Redis.

use kvorum_keyspace::{Dice, Value};

use super::estimate::Histogram;
use super::registers::{Observation, REGISTER_COUNT, Registers};
use super::sketch::{self, HEADER_BYTES, Layout, STALE_AT, STALE_BIT, Sketch};
use super::{dense, sparse};

fn stale_string(layout: Layout) -> Vec<u8> {
    let mut string = sketch::encode(Sketch::EMPTY.header, layout, &Registers::new());
    string[STALE_AT] = STALE_BIT;
    string
}

fn estimate_of(registers: &Registers) -> i64 {
    Histogram::of_quads(registers.0.as_chunks().0.iter().copied()).estimate()
}

#[test]
fn edits_of_both_encodings_raise_the_same_registers_as_a_plain_array() {
    let mut dice = Dice::new(1);
    let mut model = Registers::new();
    let mut sparse = stale_string(Layout::Sparse);
    let mut dense = stale_string(Layout::Dense);
    for _ in 0..1500 {
        // Crowded around the first and the last register, with few values, so that runs are cut and joined.
        let index = (REGISTER_COUNT - 150 + dice.below(300)) % REGISTER_COUNT;
        let seen = Observation { index, value: [1, 1, 1, 1, 2, 2, 2, sparse::VALUE_MAX][dice.below(8)] };
        let is_raised = model.raise(seen);
        assert_eq!(sparse::raise(&mut sparse, HEADER_BYTES, seen), Ok(is_raised));
        let edit = dense::raised(&dense[HEADER_BYTES..], seen);
        assert_eq!(edit.is_some(), is_raised);
        if let Some((offset, bytes)) = edit {
            dense[HEADER_BYTES + offset..][..3].copy_from_slice(&bytes);
        }
    }
    let encoded = sketch::encode(*sparse.first_chunk().unwrap(), Layout::Sparse, &model);
    for string in [&sparse, &dense, &encoded].map(|string| Value::Slice(string)) {
        let sketch = Sketch::of(&string).unwrap();
        assert_eq!((sketch.registers(), sketch.estimate()), (Ok(model.clone()), Ok(estimate_of(&model))));
    }
}

#[test]
fn a_value_that_no_run_can_hold_makes_the_sketch_dense() {
    for (value, layout) in [(32, Layout::Sparse), (33, Layout::Dense), (51, Layout::Dense)] {
        let mut registers = Registers::new();
        registers.raise(Observation { index: 7, value });
        let string = sketch::encode(Sketch::EMPTY.header, Layout::Sparse, &registers);
        let string = Value::Slice(&string);
        let sketch = Sketch::of(&string).unwrap();
        assert_eq!((sketch.layout, sketch.registers()), (layout, Ok(registers)));
    }
}

#[test]
fn the_estimate_stays_within_three_percent() {
    let mut registers = Registers::new();
    assert_eq!(estimate_of(&registers), 0);
    for count in 1..=300_000_i64 {
        registers.raise(Observation::of(&count.to_le_bytes()));
        if count.count_ones() == 1 {
            assert!((estimate_of(&registers) - count).abs() <= 1 + count * 3 / 100, "{count}");
        }
    }
    // Only a client's own bytes saturate registers.
    registers.0[1..].fill(51);
    assert!(estimate_of(&registers) > 1 << 27);
    registers.0.fill(63);
    assert_eq!(estimate_of(&registers), i64::MAX);
}

#[test]
fn a_sparse_body_that_does_not_cover_all_registers_exactly_is_damaged() {
    let mut dice = Dice::new(2);
    for _ in 0..300 {
        let mut string = stale_string(Layout::Sparse);
        string.truncate(HEADER_BYTES + dice.below(3));
        string.extend((0..dice.below(12)).map(|_| dice.roll() as u8));
        let covered = |string: &[u8]| sparse::runs(&string[HEADER_BYTES..]).map(|(run, _)| run.len).sum::<usize>();
        let before = covered(&string);
        let seen = Observation { index: dice.below(REGISTER_COUNT), value: 9 };
        let is_edited = sparse::raise(&mut string, HEADER_BYTES, seen).is_ok();
        assert!(covered(&string) == before && (!is_edited || seen.index < before));
        let string = Value::Slice(&string);
        let sketch = Sketch::of(&string).unwrap();
        let is_valid = before == REGISTER_COUNT;
        assert_eq!((sketch.estimate().is_ok(), sketch.registers().is_ok()), (is_valid, is_valid));
    }
}
