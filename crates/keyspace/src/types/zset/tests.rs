//! The bytes of scores, and a sorted set against a plain model.

use std::collections::BTreeMap;

use super::*;
use crate::{Dice, HashSecret, MemberHasher};

fn empty() -> SortedSet {
    Collection::new(ValueType::SortedSet, MemberHasher::new(HashSecret([1, 2, 3, 4]))).into()
}

#[test]
fn scores_are_stored_as_drawn() {
    for (score, bytes) in [
        (0.0, &[0x80, 0][..]),
        (-0.0, &[0x80, 0]),
        (1.0, &[0xBF, 0]),
        (-1.5, &[0x40, 0x7F]),
        (255.0, &[0xC6, 0xFE]),
        (257.0, &[0xC7, 0x01, 0x80]),
        (f64::INFINITY, &[0xFF, 0xFF, 0xF0]),
    ] {
        assert_eq!(ScoreBytes::new(score).as_bytes(), bytes, "{score}");
    }
}

#[test]
fn a_filled_set_equals_one_that_took_its_members_one_by_one() {
    let mut dice = Dice::new(2);
    // Some members of the largest set share their hashes.
    for (count, width) in [(0, 1), (128, 64), (128, 65), (129, 1), (40, 2000), (150_000, 1)] {
        let mut members: Vec<_> =
            (0..count).map(|number| (format!("{number:width$}"), dice.below(50) as f64)).collect();
        members[..count / 2].sort_by(|one, other| one.1.total_cmp(&other.1));
        members.extend_from_within(..count.min(3));
        let mut filled = empty();
        filled.fill(members.iter().map(|(member, score)| (member.as_bytes(), *score)));
        let mut expected = empty();
        expected.reserve(count);
        members.iter().for_each(|(member, score)| _ = expected.insert(member.as_bytes(), *score));
        assert_eq!(filled.is_small(), expected.is_small());
        assert!([BY_SCORE, BY_MEMBER].iter().all(|part| filled.0.part(*part).iter().eq(expected.0.part(*part).iter())));
    }
}

#[test]
fn scores_read_back_and_sort_as_numbers_whatever_follows_them() {
    let mut dice = Dice::new(1);
    let mut scores = vec![0.0, f64::MAX, f64::INFINITY];
    scores.extend((-1074..1024).map(|exponent| libm::scalbn(1.0, exponent)));
    scores.extend((0..3000).map(|_| f64::from_bits(dice.roll() << dice.below(60))).filter(|score| !score.is_nan()));
    scores.extend((0..3000).map(|_| (dice.roll() >> dice.below(64)) as f64 / 8.0));
    let mut scores: Vec<_> =
        scores.iter().flat_map(|score| [score.next_down(), *score, score.next_up(), -score]).collect();
    scores.sort_by(f64::total_cmp);
    scores.dedup();
    for pair in scores.windows(2) {
        let lower = element(&[0xFF; 10], pair[0]);
        let upper = element(b"", pair[1]);
        assert!(lower < upper, "{pair:?}");
        assert_eq!((split(&lower), split(&upper)), ((&[0xFF; 10][..], pair[0]), (&b""[..], pair[1])));
    }
}

#[test]
fn a_sorted_set_behaves_as_its_model() {
    for (seed, member_count) in [(1, 20), (2, 120), (3, 1500)] {
        let mut dice = Dice::new(seed);
        let mut zset = empty();
        let mut model = BTreeMap::<Vec<u8>, f64>::new();
        let sorted = |model: &BTreeMap<Vec<u8>, f64>| {
            let mut sorted: Vec<_> = model.clone().into_iter().collect();
            sorted.sort_by(|left, right| left.1.partial_cmp(&right.1).unwrap());
            sorted
        };
        for step in 0..3000 {
            // Some members are empty, and some are the ends of others.
            let number = dice.below(member_count);
            let member = number.to_string().repeat(if number % 200 == 199 { 500 } else { number % 4 }).into_bytes();
            let scores =
                [-0.0, 0.0, f64::INFINITY, f64::NEG_INFINITY, dice.below(9) as f64 - 4.0, dice.roll() as f64 / -7.0];
            let score = scores[dice.below(scores.len())];
            if dice.below(4) == 0 {
                assert_eq!(zset.remove(&member), model.remove(&member).is_some(), "seed {seed}");
            } else {
                assert_eq!(zset.insert(&member, score), model.insert(member, score).is_none(), "seed {seed}");
            }
            if step % 100 != 99 {
                continue;
            }
            let start = dice.below(zset.len());
            let ranks = start..zset.len().min(start + dice.below(30));
            sorted(&model)[ranks.clone()].iter().for_each(|(member, _)| assert!(model.remove(member).is_some()));
            zset.remove_range(ranks);
            check(&zset, &sorted(&model), score);
        }
        assert_eq!(zset.is_small(), member_count <= SMALL_MEMBERS_MAX);
        zset.remove_range(0..zset.len());
        assert!(Collection::from(zset).is_empty());
    }
}

fn check(zset: &SortedSet, sorted: &[(Vec<u8>, f64)], probe: f64) {
    assert!(zset.iter().eq(sorted.iter().map(|(member, score)| (&member[..], *score))));
    assert!(sorted.iter().enumerate().all(|(rank, (member, score))| zset.rank(member) == Some((rank, *score))));
    assert_eq!(zset.count_below(probe), sorted.partition_point(|(_, score)| *score < probe));
    assert_eq!(zset.count_up_to(probe), sorted.partition_point(|(_, score)| *score <= probe));
    let mut cursor = 0;
    let mut scanned = 0;
    loop {
        let (next_cursor, page) = zset.scan(cursor, 50);
        scanned += page.filter(|(member, score)| zset.score(member) == Some(*score)).count();
        cursor = next_cursor;
        if cursor == 0 {
            return assert_eq!(scanned, sorted.len());
        }
    }
}

#[test]
fn a_search_by_member_among_differing_scores_does_not_depend_on_the_trees_leaves() {
    let mut dice = Dice::new(1);
    let mut grown = empty();
    (0..3000).for_each(|number| assert!(grown.insert(format!("{number:040}").as_bytes(), dice.below(9999) as f64)));
    let mut rebuilt = empty();
    grown.iter().for_each(|(member, score)| assert!(rebuilt.insert(member, score)));
    for bound in (0..3000).step_by(50).map(|number| format!("{number:040}")) {
        let is_before = |member: &[u8]| member < bound.as_bytes();
        assert_eq!(grown.partition_point(is_before), rebuilt.partition_point(is_before));
    }
}
