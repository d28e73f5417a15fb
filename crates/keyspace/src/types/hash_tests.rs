//! Compares a hash with a plain model.

use std::collections::{BTreeMap, HashMap};

use super::*;
use crate::{Dice, HashSecret, MemberHasher};

type Model = BTreeMap<Vec<u8>, (Vec<u8>, Option<Timestamp>)>;

fn empty() -> Hash {
    Collection::new(ValueType::Hash, MemberHasher::new(HashSecret([1, 2, 3, 4]))).into()
}

fn check(hash: &Hash, model: &Model) {
    let found: Model =
        hash.iter().map(|field| (field.name.to_vec(), (field.value.to_vec(), field.expire_at))).collect();
    assert!(found == *model && hash.len() == model.len());
    let times = model.values().filter_map(|(_, expire_at)| *expire_at);
    assert_eq!((hash.0.next_expiry(), hash.0.part(EXPIRIES).len()), (times.clone().min(), times.count()));
}

#[test]
fn random_changes_agree_with_a_model() {
    for (seed, name_count, value_bytes_max) in [(1, 20, 64), (2, 20, 3000), (3, 3000, 10)] {
        println!("seed {seed}");
        let mut hash = empty();
        let mut model = Model::new();
        let mut dice = Dice::new(seed);
        for now in 0..3000 {
            let name = "n".repeat(dice.below(2)) + &dice.below(name_count).to_string();
            let name = name.as_bytes();
            let value = vec![now as u8; dice.below(value_bytes_max + 1)];
            let expire_at = (dice.below(2) == 0).then(|| Timestamp(now + dice.below(500) as i64));
            match dice.below(8) {
                0 => assert_eq!(hash.remove(name), model.remove(name).is_some()),
                1 => {
                    hash.set_expiry(name, expire_at);
                    model.entry(name.to_vec()).and_modify(|field| field.1 = expire_at);
                }
                2 => {
                    hash.0.remove_due(Timestamp(now));
                    model.retain(|_, (_, expire_at)| expire_at.is_none_or(|at| at.0 > now));
                }
                _ => {
                    let is_new = hash.insert(Field { name, value: &value, expire_at });
                    assert_eq!(is_new, model.insert(name.to_vec(), (value, expire_at)).is_none());
                }
            }
            assert_eq!(hash.get(name).map(|field| (field.value.to_vec(), field.expire_at)).as_ref(), model.get(name));
            if now % 100 == 0 {
                check(&hash, &model);
            }
        }
        assert_eq!(hash.is_large(), seed > 1);
    }
}

#[test]
fn several_fields_make_a_hash_large_at_the_same_limits_as_single_ones() {
    let long = [b'x'; SMALL_BYTES_MAX + 1];
    for (old_count, last, is_large) in [
        (SMALL_LEN_MAX - 2, [&long[1..], &long[1..]], false),
        (SMALL_LEN_MAX - 1, [&b"b"[..], b""], true),
        (SMALL_LEN_MAX - 1, [&b"a"[..], b"again"], false),
        (0, [&long[..], b""], true),
        (0, [&b"b"[..], &long], true),
    ] {
        let mut single = empty();
        (0..old_count).for_each(|number| _ = single.insert(Field::new(&number.to_be_bytes(), b"")));
        let mut together = single.clone();
        let pairs = [[&b"a"[..], b"1"], last];
        let are_new = pairs.map(|[name, value]| single.insert(Field::new(name, value)));
        assert_eq!(together.insert_all(&pairs)[..], are_new);
        assert!(together.iter().eq(single.iter()) && together.is_large() == is_large, "{old_count} {last:?}");
    }
}

#[test]
fn many_fields_expire_at_once() {
    let mut hash = empty();
    let mut model = Model::new();
    for number in 0..2000i64 {
        let name = number.to_be_bytes();
        let expire_at = Some(Timestamp(number % 2));
        hash.insert(Field { name: &name, value: b"", expire_at });
        model.insert(name.to_vec(), (Vec::new(), expire_at));
    }
    for now in [Timestamp(0), Timestamp(1)] {
        hash.0.remove_due(now);
        model.retain(|_, (_, expire_at)| *expire_at > Some(now));
        check(&hash, &model);
    }
    assert!(hash.0.is_empty());
}

#[test]
fn fields_with_the_same_hash_expire_independently() {
    let hasher = empty().0.hasher();
    let mut seen = HashMap::new();
    let collision = |name: [u8; 4]| Some([seen.insert(members::hash_of(hasher, &name), name)?, name]);
    let names = (0..u32::MAX).map(u32::to_be_bytes).find_map(collision).unwrap();
    for times in [[1, 2], [2, 1], [1, 1]] {
        let mut hash = empty();
        hash.insert(Field::new(b"long", &[0; 100]));
        for (name, time) in names.iter().zip(times) {
            hash.insert(Field { name, value: b"", expire_at: Some(Timestamp(time)) });
        }
        hash.0.remove_due(Timestamp(1));
        assert_eq!(names.map(|name| hash.get(&name).is_some()), times.map(|time| time > 1));
        assert_eq!(hash.0.next_expiry(), times.contains(&2).then_some(Timestamp(2)));
    }
}

#[test]
fn a_scan_returns_each_lasting_field_once_while_others_come_and_go() {
    let mut hash = empty();
    (0..1000u32).for_each(|number| _ = hash.insert(Field::new(&number.to_be_bytes(), b"lasting")));
    let mut cursor = 0;
    let mut lasting = Vec::new();
    for step in 1000u32.. {
        let (next_cursor, page) = hash.scan(cursor, 7);
        lasting.extend(page.filter(|field| field.value == b"lasting").map(|field| field.name.to_vec()));
        cursor = next_cursor;
        if cursor == 0 {
            break;
        }
        hash.insert(Field::new(&step.to_be_bytes(), b""));
        hash.remove(&(step + 1000).to_be_bytes());
        hash.insert(Field::new(&(step + 1001).to_be_bytes(), b""));
    }
    lasting.sort();
    assert_eq!(lasting, (0..1000u32).map(u32::to_be_bytes).collect::<Vec<_>>());
}

#[test]
fn elements_are_laid_out_as_drawn() {
    let mut hash = empty();
    hash.insert(Field::new(b"a", b"1"));
    hash.insert(Field { name: b"bc", value: b"2", expire_at: Some(Timestamp(0x0102)) });
    assert!(hash.0.part(FIELDS).iter().eq([&b"\x01a1"[..], b"\x82\0\0\0\0\x01\x02bc2"]));
    hash.remove(b"a");
    hash.make_large();
    let name_hash = &members::hash_of(hash.0.hasher(), b"bc")[..];
    assert!(hash.0.part(FIELDS).iter().eq([[name_hash, b"\x02bc\x01\0\0\0\0\x01\x022"].concat()]));
    assert!(hash.0.part(EXPIRIES).iter().eq([[b"\0\0\0\0\x01\x02", name_hash].concat()]));
}

#[test]
fn malformed_elements_do_not_panic() {
    for encoding in [Encoding::ListpackEx, Encoding::Hashtable] {
        let mut hash = empty();
        hash.0.set_encoding(encoding);
        *hash.0.part_mut(FIELDS) = (0..20).map(|length| vec![0xFF; length]).collect();
        *hash.0.part_mut(EXPIRIES) = (0..20).map(|length| vec![0; length]).collect();
        assert_eq!((hash.0.next_expiry(), hash.iter().count()), (None, 20));
        hash.0.remove_due(Timestamp(1));
    }
}
