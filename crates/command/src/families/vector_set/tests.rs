//! Vector sets against a model, their payloads, and filters. tests/transcripts/vector_sets.txt has the replies.

use std::collections::BTreeMap;

use kvorum_keyspace::rdb::{self, Input, Version};
use kvorum_keyspace::types::vector_set::{Label, Quantization, Settings, StoredVector, VectorSet};
use kvorum_keyspace::{AnyValue, Collection, Dice, HashSecret, MemberHasher, ValueType};

use super::filter::{Filter, check_vector_filter};
use super::nearest::Query;
use crate::errors::VectorSetError;

pub const QUANTIZATIONS: [Quantization; 3] = [Quantization::Float32, Quantization::Int8, Quantization::Binary];

pub fn new_set(settings: Settings) -> VectorSet {
    let mut set = VectorSet::from(Collection::new(ValueType::VectorSet, MemberHasher::new(HashSecret([1; 4]))));
    set.create(settings);
    set
}

pub fn draw_values(dice: &mut Dice, count: usize) -> Vec<f32> {
    (0..count).map(|_| dice.below(2001) as f32 / 1000.0 - 1.0).collect()
}

fn restored(payload: &[u8]) -> Option<VectorSet> {
    let mut input = Input::new(&payload[1..], 1 << 20);
    let hasher = MemberHasher::new(HashSecret([1; 4]));
    let value = rdb::read_value(payload[0], Version::REDIS_8_8, &mut input, hasher).ok()?;
    if let AnyValue::Collection(collection) = value { Some(collection.into()) } else { None }
}

fn dumped(set: &VectorSet) -> Vec<u8> {
    rdb::write_value(AnyValue::Collection(set.clone().into()), usize::MAX).expect("there is no limit").0
}

fn cosine_distance(quantization: Quantization, left: &[f32], right: &[f32]) -> f32 {
    let level = |value: f32| if quantization == Quantization::Binary { (value - 1e-9).signum() } else { value };
    let product = |a: &[f32], b: &[f32]| a.iter().zip(b).map(|(a, b)| level(*a) * level(*b)).sum::<f32>();
    1.0 - product(left, right) / (product(left, left) * product(right, right)).sqrt()
}

#[test]
fn random_writes_leave_the_elements_and_distances_of_a_model_also_after_a_dump() {
    for (seed, quantization) in (0..).zip(QUANTIZATIONS) {
        // The length is no multiple of a kernel's block.
        let settings = Settings { quantization, m: 4, dimensions: 70, input_dimensions: 0 };
        let mut set = new_set(settings);
        let mut dice = Dice::new(seed);
        let mut model = BTreeMap::<Vec<u8>, (Vec<f32>, Vec<u8>)>::new();
        for step in 0..700 {
            let name: Vec<u8> = (0..dice.below(5)).map(|_| [0, 1, 255][dice.below(3)]).collect();
            let attributes = vec![b'x'; [0, 9, 2000][dice.below(3)]];
            match dice.below(4) {
                0 if step > 50 => assert_eq!(set.remove(&name), model.remove(&name).is_some()),
                1 => {
                    let exists = set.set_attributes(Label { name: &name, attributes: &attributes });
                    assert_eq!(exists, model.get_mut(&name).map(|known| known.1 = attributes).is_some());
                }
                choice => {
                    let values = draw_values(&mut dice, 70);
                    let given = (choice == 2).then_some(attributes);
                    let is_new = set.put(&name, StoredVector(&settings.quantize(values.clone())), given.as_deref());
                    let kept = given.or_else(|| Some(model.get(&name)?.1.clone())).unwrap_or_default();
                    assert_eq!(is_new, model.insert(name, (values, kept)).is_none());
                }
            }
        }
        let values = draw_values(&mut dice, 70);
        let vector = settings.quantize(values.clone());
        let query = Query { vector: StoredVector(&vector), count: usize::MAX, distance_max: 2.0, filter: None };
        for set in [restored(&dumped(&set)).unwrap(), set] {
            assert!(set.names(0..set.len()).eq(model.keys()));
            assert_eq!(set.attributed_count(), model.values().filter(|known| !known.1.is_empty()).count() as u64);
            let hits = query.scan(&set);
            assert!(hits.len() == model.len() && hits.is_sorted_by_key(|hit| hit.distance));
            assert_eq!(Query { count: 5, ..query }.scan(&set), hits[..5]);
            for hit in hits {
                let Label { name, attributes } = set.label(hit.number);
                let expected = cosine_distance(quantization, &values, &model[name].0);
                assert!((hit.distance - expected).abs() < 0.005, "{quantization:?}: {hit:?} against {expected}");
                assert_eq!(attributes, model[name].1);
            }
        }
    }
}

#[test]
fn a_matrix_from_redis_is_stored_only_if_it_is_not_the_usual_one() {
    let settings = Settings { quantization: Quantization::Int8, m: 4, dimensions: 2, input_dimensions: 4 };
    for (weights, expected, stored_count) in [
        ([0.5, 0.5, 0.5, 0.5, 0.5, -0.5, 0.5, -0.5], [5.0, -1.0], 0),
        ([0.0, 0.0, 0.0, 2.0, 1.0, 0.0, 0.0, 0.0], [8.0, 1.0], 2),
    ] {
        let mut set = new_set(settings);
        set.adopt_matrix(weights.map(f32::to_le_bytes).as_flattened());
        set.put(b"a", StoredVector(&settings.quantize(vec![1.0, 2.0])), None);
        let copy = restored(&dumped(&set)).unwrap().without_elements();
        assert_eq!(copy.projection().apply(&[1.0, 2.0, 3.0, 4.0]), expected);
        assert_eq!(Collection::from(copy).part(4).len(), stored_count);
    }
    assert!(!Settings { dimensions: 4097, input_dimensions: 4097, ..settings }.is_within_limits());
}

#[test]
fn a_payload_of_redis_with_any_one_byte_changed_is_refused_or_can_be_searched_and_dumped() {
    let payload = include_bytes!("../../../../../tests/fuzz/corpus/rdb/vector-set");
    assert_eq!(restored(payload).unwrap().label(2).attributes, br#"{"n":1}"#);
    for (at, byte) in (10..payload.len()).flat_map(|at| [0, 1, 2, 0x3F, 0x7F, 0xFF].map(|byte| (at, byte))) {
        let mut changed = payload.to_vec();
        changed[at] = byte;
        let Some(set) = restored(&changed) else { continue };
        let settings = set.settings();
        let vectors = set.vectors();
        let vector = settings.quantize(settings.values(vectors.get(1).unwrap()));
        let hits = Query { vector: StoredVector(&vector), count: 9, distance_max: 2.0, filter: None }.scan(&set);
        assert_eq!(hits.len(), set.len());
        assert_eq!(dumped(&restored(&dumped(&set)).unwrap()), dumped(&set));
    }
}

#[test]
fn filters_follow_their_precedence_and_conversions() {
    let attributes = br#" { "deep": {"n": ["}", 9]}, "n": 3, "s": "caf\u00e9 \"x\"", "digits": "12", "on": true,
        "none": null, "list": [1, "two", [3]], "empty": "", "a-b": -2.5e1 } "#;
    for (text, expected) in [
        ("1 + 2 * 3 == 7 and 7 - 2 - 1 == 4 and 2 ** 3 ** 2 == 512 and 7 % 4 / 2 == 1.5", true),
        ("1 or 0 and 0", true),
        ("not 2 == 1", false),
        ("!!.n && (.n) -1 == 2 && .a-b == -25 && 1e-3 > 0", true),
        (".digits == 12 and .digits != '12.0' and .s < 1 and .on == true", true),
        (r#".s == 'café "x"' and "\"x" in .s and not ("y" in .s)"#, true),
        ("(.none == null) and .none != 0 and .n != null and !.none and !.empty", true),
        ("'two' in .list and 1 in .list and not (3 in .list) and .n in [1, '3',] and not (1 in [])", true),
        (".n == 3 or .missing", false),
        (".deep", false),
    ] {
        assert_eq!(Filter::parse(text.as_bytes()).unwrap().matches(attributes), expected, "{text}");
    }
    assert!(!Filter::parse(b"1").unwrap().matches(b""));
}

#[test]
fn malformed_and_oversized_filters_are_refused() {
    for text in ["", "1 +", "(1", "1)", "1 2", "'open", "[1", "[.a]", "1..2", ".", "- 1", "1 = 1", "not"] {
        assert!(matches!(Filter::parse(text.as_bytes()), Err(VectorSetError::FilterSyntax(_))), "{text}");
    }
    for text in ["(".repeat(200), "!".repeat(200), "2**".repeat(200), "1+".repeat(3000), " ".repeat(2 << 20)] {
        assert!(matches!(Filter::parse(text.as_bytes()), Err(VectorSetError::FilterSize { .. })));
    }
    assert!(!Filter::parse(b".a").unwrap().matches(&[br#"{"b":"#, &[b'['; 100_000][..]].concat()));
}

#[test]
fn a_filter_and_attributes_with_any_one_byte_changed_give_an_answer_or_an_error() {
    let input = include_bytes!("../../../../../tests/fuzz/corpus/vector_filter/operators");
    let (text, attributes) = input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap());
    assert!(Filter::parse(text).unwrap().matches(attributes));
    for at in 0..input.len() {
        check_vector_filter(&input[..at]);
        for byte in *b"\"\\[]{(-e.\xFF" {
            check_vector_filter(&[&input[..at], &[byte], &input[at + 1..]].concat());
        }
    }
}
