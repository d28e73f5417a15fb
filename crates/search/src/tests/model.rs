//! Compares indexes with a plain scan of the documents, after random changes. Three groups share the slots. Each also
//! holds documents of slots that it is not asked for, as it does while slots move.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_runtime::random::simulated::Chance;

use super::*;

const SCHEMA: &str =
    "i SCHEMA t TEXT g TAG INDEXMISSING n NUMERIC p GEO v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2";
const GROUP_COUNT: usize = 3;
/// Words and their stems.
const WORDS: [(&str, &str); 6] =
    [("walk", "walk"), ("walks", "walk"), ("walking", "walk"), ("talk", "talk"), ("talked", "talk"), ("wall", "wall")];
const QUERY_VECTOR: u8 = b'm';

#[derive(Debug, Clone)]
struct Document {
    words: Vec<(&'static str, &'static str)>,
    tags: Vec<u64>,
    number: Option<i64>,
    /// On the equator, where a degree is 111.2 km.
    longitude: i64,
    vector: Option<u8>,
}

/// A query's text, and the same condition as a function.
type Condition = (String, Box<dyn Fn(&Document) -> bool>);

impl Document {
    fn random(chance: &mut Chance) -> Self {
        Self {
            words: (0..chance.below(5)).map(|_| WORDS[chance.below(6) as usize]).collect(),
            tags: (0..chance.below(3)).map(|_| chance.below(4) * chance.below(4)).collect(),
            number: (chance.below(5) > 0).then(|| chance.below(20) as i64 - 10),
            longitude: random_longitude(chance),
            vector: (chance.below(5) > 0).then(|| b'a' + chance.below(26) as u8),
        }
    }

    fn fields(&self) -> Fields {
        let words: Vec<_> = self.words.iter().map(|word| word.0).collect();
        let tags: Vec<_> = self.tags.iter().map(u64::to_string).collect();
        let mut text = format!("t={};p={},0", words.join(" the "), self.longitude);
        text.extend((!tags.is_empty()).then(|| format!(";g={}", tags.join(","))));
        text.extend(self.number.map(|number| format!(";n={number}")));
        text.extend(self.vector.map(|vector| format!(";v={}", char::from(vector))));
        Fields::hash(&text)
    }

    fn distance(&self) -> Option<u64> {
        self.vector.map(|vector| u64::from(vector.abs_diff(QUERY_VECTOR)).pow(2))
    }

    fn positions(&self, word: &str) -> impl Iterator<Item = usize> {
        (0..self.words.len()).filter(move |&position| self.words[position].0 == word)
    }
}

/// On either side of the antimeridian.
fn random_longitude(chance: &mut Chance) -> i64 {
    (175 + chance.below(6) as i64) * if chance.below(2) == 0 { 1 } else { -1 }
}

fn random_condition(chance: &mut Chance, depth: u64) -> Condition {
    let (word, stem) = WORDS[chance.below(6) as usize];
    let (other, _) = WORDS[chance.below(6) as usize];
    let size = chance.below(5);
    let low = chance.below(20) as i64 - 10;
    let centre = random_longitude(chance);
    let condition = |text: String, holds: Box<dyn Fn(&Document) -> bool>| (format!("({text})"), holds);
    match if depth == 0 { chance.below(9) } else { 7 + chance.below(7) } {
        0 => condition(word.into(), Box::new(move |it| it.words.iter().any(|found| found.1 == stem))),
        1 => {
            condition(format!("@t:{word}*"), Box::new(move |it| it.words.iter().any(|found| found.0.starts_with(word))))
        }
        2 => condition(
            format!("(\"{word}\" \"{other}\")=>{{$slop: {}; $inorder: true}}", size / 2),
            Box::new(move |it| {
                it.positions(word)
                    .any(|one| it.positions(other).any(|two| two > one && two - one <= 1 + size as usize / 2))
            }),
        ),
        3 => condition(
            format!("(\"{word}\" \"{other}\")=>{{$slop: 1}}"),
            Box::new(move |it| it.positions(word).any(|one| it.positions(other).any(|two| one.abs_diff(two) <= 2))),
        ),
        4 => condition("ismissing(@g)".into(), Box::new(|it| it.tags.is_empty())),
        5 => condition(
            format!("@p:[{centre} 0 {} km]", size * 111 + 50),
            Box::new(move |it| it.longitude.abs_diff(centre).min(360 - it.longitude.abs_diff(centre)) <= size),
        ),
        6 => condition(
            format!("@v:[VECTOR_RANGE {} $v]", size * 9),
            Box::new(move |it| it.distance().is_some_and(|distance| distance <= size * 9)),
        ),
        7 => condition(format!("@g:{{{size}|9}}"), Box::new(move |it| it.tags.contains(&size) || it.tags.contains(&9))),
        8 => condition(
            format!("@n:[({low} {}]", low + 9),
            Box::new(move |it| it.number.is_some_and(|n| n > low && n <= low + 9)),
        ),
        operator => {
            let (left_text, left) = random_condition(chance, depth - 1);
            let (right_text, right) = random_condition(chance, depth - 1);
            match operator {
                9 => condition(format!("-{left_text}"), Box::new(move |it| !left(it))),
                10 => condition(format!("{left_text} ~{right_text}"), left),
                11 => condition(format!("{left_text} | {right_text}"), Box::new(move |it| left(it) || right(it))),
                _ => condition(format!("{left_text} {right_text}"), Box::new(move |it| left(it) && right(it))),
            }
        }
    }
}

fn slots_of(group: usize) -> SlotSet {
    Slot::all().filter(|slot| slot.index() % GROUP_COUNT == group).collect()
}

fn change(chance: &mut Chance, model: &mut BTreeMap<String, Document>, groups: &mut [Index<Fields>]) {
    let name = chance.below(400);
    let key = format!("{{{}}}{name}", name / 3);
    let key_slot = KeySlot::of_key(key.as_bytes());
    let owner = key_slot.slot().index() % GROUP_COUNT;
    // The last group holds only its own slots.
    let holders = BTreeSet::from([owner, name as usize % 2]);
    match chance.below(12) {
        0 => {
            model.retain(|key, _| KeySlot::of_key(key.as_bytes()) != key_slot);
            groups.iter_mut().for_each(|group| group.remove_key_slot(key_slot, UNLIMITED.memory).unwrap());
        }
        1 => {
            model.remove(&key);
            holders.into_iter().for_each(|group| groups[group].remove(key.as_bytes()));
        }
        2 => {
            model.remove(&key);
            holders.into_iter().for_each(|group| put(&mut groups[group], &key, Fields::hash("t=walk;n=bad")));
        }
        kind => {
            let mut document = Document::random(chance);
            if let Some(old) = model.get(&key).filter(|_| kind < 6) {
                document = Document { number: document.number, ..old.clone() };
            }
            holders.into_iter().for_each(|group| put(&mut groups[group], &key, document.fields()));
            model.insert(key, document);
        }
    }
}

fn compare(chance: &mut Chance, model: &BTreeMap<String, Document>, groups: &[Index<Fields>], seed: u64) {
    let depth = chance.below(4);
    let (mut query, holds) = random_condition(chance, depth);
    let mut expected: Vec<_> = model.iter().filter(|(_, document)| holds(document)).collect();
    if chance.below(3) == 0 {
        let k = chance.below(30) as usize;
        query += &format!("=>[KNN {k} @v $v]");
        expected.retain(|(_, document)| document.vector.is_some());
        expected.sort_by_key(|(_, document)| document.distance());
        expected.truncate(k);
    }
    let offset = chance.below(8) as usize;
    let count = chance.below(40) as usize;
    let mut options = format!("PARAMS 2 v {} DIALECT 2 LIMIT {offset} {count}", char::from(QUERY_VECTOR));
    if chance.below(2) == 0 {
        options += " SORTBY n DESC WITHSCORES";
        expected.sort_by_key(|(key, document)| (std::cmp::Reverse(document.number), *key));
    } else {
        options += " SCORER DOCSCORE";
    }
    let context = format!("seed {seed}: {query} {options}");
    let request = request(&groups[0], &query, &options).expect(&context);
    let parts =
        (0..GROUP_COUNT).map(|group| groups[group].search(&request, &slots_of(group), &UNLIMITED).expect(&context));
    let merged = request.merge(parts.collect());
    assert_eq!(merged.total, expected.len() as u64, "{context}");
    let page: Vec<_> = expected.into_iter().skip(offset).take(count).collect();
    assert_eq!(keys(&merged), page.iter().map(|(key, _)| key.as_str()).collect::<Vec<_>>(), "{context}");
    for (row, (_, document)) in merged.rows.iter().zip(page) {
        assert!(row.fields.ends_with(&crate::Content::all(&document.fields())), "{context}");
    }
}

#[test]
#[ignore = "ci"]
fn ci_merged_searches_equal_a_scan_of_the_documents() {
    let seed_count = if std::env::var_os("KVORUM_TEST_LONG").is_some() { 100 } else { 3 };
    for seed in 0..seed_count {
        let mut chance = Chance(seed);
        let mut model = BTreeMap::new();
        let mut groups: Vec<_> = (0..GROUP_COUNT).map(|_| index_of(SCHEMA, &[])).collect();
        for _ in 0..12 {
            (0..100).for_each(|_| change(&mut chance, &mut model, &mut groups));
            (0..15).for_each(|_| compare(&mut chance, &model, &groups, seed));
            for (group, index) in groups.iter().enumerate() {
                let slots = slots_of(group);
                let owned = model.iter().filter(|(key, _)| slots.contains_key(key.as_bytes()));
                let tags: BTreeSet<_> = owned.flat_map(|(_, document)| &document.tags).map(u64::to_string).collect();
                assert_eq!(
                    index.tag_values(b"g", &slots, UNLIMITED.memory).unwrap(),
                    Vec::from_iter(tags),
                    "seed {seed}"
                );
            }
        }
        for index in &mut groups {
            model.keys().for_each(|key| index.remove(key.as_bytes()));
            let stats = index.stats();
            assert_eq!((stats.documents, stats.terms, stats.records), (0, 0, 0), "seed {seed}");
        }
    }
}
