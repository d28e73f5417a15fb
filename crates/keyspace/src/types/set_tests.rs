//! Compares a set with a plain model.

use std::collections::BTreeSet;

use super::*;
use crate::{Dice, HashSecret, MemberHasher};

fn set_of(members: impl IntoIterator<Item = impl ToString>) -> Set {
    let mut set = Set(Collection::new(ValueType::Set, MemberHasher::new(HashSecret([1, 2, 3, 4]))));
    members.into_iter().for_each(|member| _ = set.insert(member.to_string().as_bytes()));
    set
}

fn texts(set: &Set) -> Vec<String> {
    set.iter().map(|member| String::from_utf8(member.to_vec()).unwrap()).collect()
}

#[test]
fn random_changes_agree_with_a_model() {
    type Draw = fn(&mut Dice) -> String;
    let cases: [(Draw, Encoding); 5] = [
        (
            |dice| (([i64::MIN, i64::MAX][dice.below(2)] >> dice.below(64)) ^ dice.below(2) as i64).to_string(),
            Encoding::Intset,
        ),
        (|dice| (dice.below(4000) as i64 - 2000).to_string(), Encoding::Hashtable),
        (|dice| format!("{:02}", dice.below(120)), Encoding::Listpack),
        (|dice| format!("m{}", dice.below(1000)), Encoding::Hashtable),
        (|dice| "m".repeat(dice.below(20) * 100), Encoding::Hashtable),
    ];
    for (seed, (draw, encoding)) in (0..).zip(cases) {
        println!("seed {seed}");
        let mut set = set_of([0; 0]);
        let mut model = BTreeSet::new();
        let mut dice = Dice::new(seed);
        for _ in 0..2000 {
            let member = draw(&mut dice).into_bytes();
            let rank = dice.below(set.len());
            assert_eq!(set.contains(&member), model.contains(&member));
            match dice.below(8) {
                0 => assert_eq!(set.remove(&member), model.remove(&member)),
                1 if !set.is_empty() => {
                    assert!(model.remove(&*set.at(rank).unwrap()));
                    set.remove_at(rank);
                }
                _ => assert_eq!(set.insert(&member), model.insert(member)),
            }
            assert_eq!((set.len(), set.0.is_empty()), (model.len(), model.is_empty()));
        }
        assert_eq!(set.iter().map(|member| member.to_vec()).collect::<BTreeSet<_>>(), model);
        assert_eq!(set.0.encoding(), encoding);
    }
}

#[test]
fn many_members_at_once_are_stored_as_one_by_one() {
    for seed in 0..200 {
        let mut dice = Dice::new(seed);
        let range = 1 + dice.below(2000);
        let mut draw = |_| match dice.below(1500) {
            0 => "text".to_owned(),
            1..5 => (i64::MIN >> dice.below(64)).to_string(),
            _ => dice.below(range).to_string(),
        };
        let texts: Vec<_> = (0..4 * seed).map(&mut draw).collect();
        let (earlier, later) = texts.split_at(texts.len() / 3);
        let mut set = set_of(earlier);
        let added = set.insert_all(later.iter().map(String::as_bytes));
        let expected = set_of(&texts);
        assert_eq!(added, expected.len() - set_of(earlier).len(), "seed {seed}");
        assert_eq!(set.0.encoding(), expected.0.encoding(), "seed {seed}");
        assert!(set.tree().iter().eq(expected.tree().iter()), "seed {seed}");
    }
}

#[test]
fn the_shared_members_are_those_that_the_other_set_contains() {
    let sets = [(0, 0), (10, 20), (100, 700), (600, 1000), (900, 1000), (9000, 12_000)].map(|(count, range)| {
        let mut dice = Dice::new(count);
        ["", "m"].map(|prefix| set_of((0..count).map(|_| format!("{prefix}{}", dice.below(range)))))
    });
    for (one, other) in sets.as_flattened().iter().flat_map(|one| sets.as_flattened().iter().map(move |set| (one, set)))
    {
        let expected = one.iter().filter(|member| other.contains(member)).map(|member| member.to_vec());
        assert!(one.shared_with(other).map(|member| member.to_vec()).eq(expected), "{} {}", one.len(), other.len());
    }
}

#[test]
fn the_encoding_changes_at_the_limits() {
    let with = |count: usize, last: &str| set_of((1..count).map(|number| number.to_string()).chain([last.into()]));
    for (count, last, encoding) in [
        (512, "0", Encoding::Intset),
        (513, "0", Encoding::Hashtable),
        (128, "x", Encoding::Listpack),
        (129, "x", Encoding::Hashtable),
        (1, &"x".repeat(64), Encoding::Listpack),
        (1, &"x".repeat(65), Encoding::Hashtable),
    ] {
        assert_eq!(with(count, last).0.encoding(), encoding, "{count} {last}");
    }
    for text in ["", "-", "-0", "+1", "01", "1 ", "9223372036854775808"] {
        assert_eq!(texts(&with(2, text)), ["1", text]);
    }
}

#[test]
fn integers_are_sorted_and_laid_out_as_drawn() {
    assert_eq!(set_of([127, -128]).tree().first().unwrap(), [1, 0x80, 0x7F]);
    assert_eq!(set_of([-1, 128]).tree().first().unwrap(), [2, 0xFF, 0xFF, 0x80, 0]);
    assert_eq!(texts(&set_of([0, i64::MAX, i64::MIN])), ["-9223372036854775808", "0", "9223372036854775807"]);
}
