//! Queries against a model, while series are created, replaced and removed. tests/cluster covers the replies.

use std::collections::{BTreeMap, BTreeSet};

use kvorum_keyspace::types::time_series::{Settings, TimeSeries};
use kvorum_keyspace::{
    AnyValue, Bucket, Collection, Dice, HashSecret, Keyspace, Position, SlotState, Time, Value, ValueType,
};
use kvorum_protocol::OwnedArgs;
use kvorum_protocol::slot::{KeySlot, SlotSet};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::SortedMap;

use super::{LabelPart, LabelQuery, LabelScope};
use crate::errors::WireError;
use crate::parse::Argv;
use crate::spec::LabelCommand;

const NOW: Timestamp = Timestamp(1000);
const NAMES: [&str; 3] = ["a", "b", "c"];
const VALUES: [&str; 3] = ["x", "y", "z=1"];

type Labels = SortedMap<&'static str, &'static str>;

/// One owned bucket, for the keys with the tag `{t}`.
struct Store {
    keyspace: Keyspace,
    op_count: u64,
}

impl Store {
    fn new() -> Self {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        keyspace.set_state(KeySlot::of_key(b"t").slot(), SlotState::Owned);
        Self { keyspace, op_count: 0 }
    }

    fn apply(&mut self, change: impl FnOnce(&mut Bucket)) {
        self.op_count += 1;
        let _ = self.keyspace.apply(KeySlot::of_key(b"t"), Position { index: self.op_count, op: 0 }, change);
    }

    fn put(&mut self, key: &str, labels: &Labels, expire_at: Option<Timestamp>) {
        let series = relabelled(Collection::new(ValueType::TimeSeries, self.keyspace.member_hasher()), labels);
        self.apply(|bucket| bucket.insert_any(key.as_bytes(), AnyValue::Collection(series), expire_at));
    }

    fn find(&self, filter: &str, time: Time) -> LabelPart {
        let wanted: SlotSet = [KeySlot::of_key(b"t").slot()].into_iter().collect();
        let query = parse(LabelCommand::QueryIndex, filter).expect("a sound filter");
        query.find(&wanted, &self.scope(time)).expect("no limit is reached")
    }

    fn scope(&self, time: Time) -> LabelScope<'_> {
        LabelScope {
            keyspace: &self.keyspace,
            database: 0,
            time,
            available_bytes: usize::MAX,
            reduces: true,
            is_over: &|| false,
        }
    }
}

fn parse(command: LabelCommand, words: &str) -> Result<LabelQuery, WireError> {
    let words = OwnedArgs::from_words(&words.split(' ').collect::<Vec<_>>());
    LabelQuery::parse(command, Argv::of_words(words.args()))
}

fn relabelled(collection: Collection, labels: &Labels) -> Collection {
    let mut series = TimeSeries::from(collection);
    series.set_settings(Settings::DEFAULT);
    series.set_labels(labels.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())));
    series.into()
}

fn keys_of(part: &LabelPart) -> Vec<String> {
    let mut keys: Vec<_> = part.series.iter().map(|found| String::from_utf8_lossy(&found.key).into_owned()).collect();
    keys.sort();
    keys
}

/// An expression of this form, and the values of its label that it accepts.
fn expression(form: usize, dice: &mut Dice) -> (String, &'static str, BTreeSet<Option<&'static str>>) {
    let name = NAMES[dice.below(3)];
    let first = VALUES[dice.below(3)];
    let second = VALUES[dice.below(3)];
    let (text, listed) = match form % 3 {
        0 => (first.to_owned(), BTreeSet::from([Some(first)])),
        1 => (format!("({first},{second})"), BTreeSet::from([Some(first), Some(second)])),
        _ => (String::new(), BTreeSet::from([None])),
    };
    let all = VALUES.into_iter().map(Some).chain([None]);
    let accepted = all.filter(|value| listed.contains(value) == (form < 3)).collect();
    (format!("{name}{}{text}", if form < 3 { "=" } else { "!=" }), name, accepted)
}

#[test]
fn a_query_finds_what_a_scan_of_the_model_finds() {
    let mut store = Store::new();
    let mut dice = Dice::new(1);
    let mut found_count = 0;
    let [mut model, mut other_database] = [(); 2].map(|()| BTreeMap::<String, Labels>::new());
    for step in 0..3000 {
        let key = format!("{{t}}{}", dice.below(12));
        let labels: Labels = (0..dice.below(4)).map(|_| (NAMES[dice.below(3)], VALUES[dice.below(3)])).collect();
        match dice.below(40) {
            0 => {
                store.apply(Bucket::clear_database);
                model.clear();
            }
            1..3 => {
                store.apply(|bucket| bucket.swap_databases([0, 1]));
                std::mem::swap(&mut model, &mut other_database);
            }
            3..6 => {
                store.apply(|bucket| _ = bucket.remove(key.as_bytes(), NOW));
                model.remove(&key);
            }
            6..9 => {
                store.apply(|bucket| bucket.insert(key.as_bytes(), Value::Slice(b"text"), None));
                model.remove(&key);
            }
            9..20 if model.contains_key(&key) => {
                store.apply(|bucket| {
                    let mut relabel = |series| relabelled(series, &labels);
                    bucket.update_collection(key.as_bytes(), NOW, ValueType::TimeSeries, &mut relabel).unwrap();
                    bucket.note_new_labels(key.as_bytes());
                });
                model.insert(key, labels);
            }
            _ => {
                store.put(&key, &labels, None);
                model.insert(key, labels);
            }
        }
        let forms = [dice.below(2), dice.below(6), dice.below(6)];
        let all: Vec<_> = forms[..=dice.below(3)].iter().map(|form| expression(*form, &mut dice)).collect();
        let filter = all.iter().map(|(text, ..)| text.as_str()).collect::<Vec<_>>().join(" ");
        let is_match =
            |labels: &Labels| all.iter().all(|(_, name, values)| values.contains(&labels.get(name).copied()));
        let expected: Vec<_> =
            model.iter().filter(|(_, labels)| is_match(labels)).map(|(key, _)| key.clone()).collect();
        assert_eq!(keys_of(&store.find(&filter, Time::new(NOW, NOW))), expected, "step {step}: {filter}");
        found_count += expected.len();
    }
    assert!(found_count > 1000, "{found_count}");
}

#[test]
fn a_bucket_with_many_series_is_read_in_steps_that_miss_none() {
    let mut store = Store::new();
    let keys: BTreeSet<String> = (0..2500).map(|number| format!("{{t}}{number}")).collect();
    keys.iter().for_each(|key| store.put(key, &Labels::from([("a", "x")]), None));
    assert_eq!(keys_of(&store.find("a=x", Time::new(NOW, NOW))), Vec::from_iter(keys));
    let query = parse(LabelCommand::QueryIndex, "a=x").unwrap();
    let scope = || store.scope(Time::new(NOW, NOW));
    let cramped = query.find(&SlotSet::ALL, &LabelScope { available_bytes: 1000, ..scope() }).unwrap();
    assert!(cramped.series.len() <= 4 && cramped.needed_bytes.is_some_and(|bytes| bytes > 1000));
    let stopped = query.find(&SlotSet::ALL, &LabelScope { is_over: &|| true, ..scope() });
    assert!(stopped.is_err_and(|error| error.to_string().contains("takes too long")));
}

#[test]
fn a_slot_that_fails_in_its_last_step_leaves_nothing_behind() {
    let mut store = Store::new();
    let later = Timestamp(2000);
    (0..2500).for_each(|number| store.put(&format!("{{t}}{number}"), &Labels::from([("a", "x")]), None));
    let mut last_key = String::new();
    store.apply(|bucket| {
        let mut next = Some(0);
        while let Some(from) = next {
            next = bucket.walk_series(from, |_| true, |entry| last_key = String::from_utf8_lossy(entry.key()).into());
        }
    });
    store.put(&last_key, &Labels::from([("a", "x")]), Some(later));
    for words in ["- + FILTER a=x", "- + FILTER a=x GROUPBY a REDUCE sum"] {
        let query = parse(LabelCommand::Mrange, words).unwrap();
        let count_at = |clock| {
            let part = query.find(&SlotSet::ALL, &store.scope(Time::new(NOW, clock))).unwrap();
            part.series.len() + part.groups.keys().count()
        };
        assert_eq!([count_at(NOW), count_at(later)], [2500, 0], "{words}");
    }
}

#[test]
fn a_slot_is_not_covered_while_it_is_busy_or_absent_or_a_match_is_due_by_the_clock_alone() {
    let mut store = Store::new();
    let later = Timestamp(2000);
    store.put("{t}k", &Labels::from([("a", "x")]), Some(later));
    let outcome = |filter, time| {
        let part = store.find(filter, time);
        (!part.slots.is_empty(), part.series.len(), part.needs_stamp)
    };
    assert_eq!(outcome("a=x", Time::new(NOW, NOW)), (true, 1, false));
    assert_eq!(outcome("a=x", Time::new(NOW, later)), (false, 0, true));
    assert_eq!(outcome("a=y", Time::new(NOW, later)), (true, 0, false));
    assert_eq!(outcome("a=x", Time::new(later, later)), (true, 0, false));
    let isolation = store.keyspace.isolate(vec![KeySlot::of_key(b"t")]);
    assert_eq!(outcome("a=x", Time::new(NOW, NOW)), (false, 0, false));
    drop(isolation);
    store.keyspace.set_state(KeySlot::of_key(b"t").slot(), SlotState::Absent);
    assert_eq!(outcome("a=x", Time::new(NOW, NOW)), (false, 0, false));
}

#[test]
fn malformed_and_oversized_queries_are_refused() {
    let refusal = |words: &str| parse(LabelCommand::Mrange, &format!("- + {words}")).err().unwrap().to_string();
    for filter in ["a", "=x", "!=x", "a=(", "a=(x", "a=(x,)", "a=(,x)", "a!=(x,,y)", "a=x COUNT 1"] {
        assert_eq!(refusal(&format!("FILTER {filter}")), "ERR TSDB: failed parsing labels", "{filter}");
    }
    for (words, expected) in [
        ("FILTER a= b!= c!=x".to_owned(), "at least one matcher"),
        ("WITHLABELS a=x".to_owned(), "missing FILTER"),
        ("EXCLUDEEMPTY FILTER a=x".to_owned(), "syntax error"),
        ("FILTER GROUPBY a REDUCE sum".to_owned(), "missing labels"),
        ("FILTER a=x GROUPBY a REDUCE twa".to_owned(), "Invalid reducer"),
        ("FILTER a=x GROUPBY a REDUCE sum more".to_owned(), "wrong number of arguments"),
        ("AGGREGATION min,max 5 FILTER a=x GROUPBY a REDUCE sum".to_owned(), "multiple aggregators"),
        (format!("SELECTED_LABELS {}FILTER a=x", "n ".repeat(51)), "reached max size"),
        (format!("FILTER{}", " a=x".repeat(129)), "128 expressions"),
        (format!("FILTER a=({}x)", "x,".repeat(65_536)), "65536 values"),
        (format!("FILTER a={}", "x".repeat(2 << 20)), "bytes in a query"),
    ] {
        assert!(refusal(&words).contains(expected), "{words:.60}: {}", refusal(&words));
    }
}

#[test]
fn random_expressions_are_refused_or_can_be_run() {
    let mut store = Store::new();
    let mut dice = Dice::new(2);
    let mut accepted = 0;
    store.put("{t}k", &Labels::from([("a", "a")]), None);
    for _ in 0..20_000 {
        let pieces = ["a", "a", "a=", "=", "!", "(", ")", ",", "\0", " "];
        let filter: String = (0..dice.below(9)).map(|_| pieces[dice.below(pieces.len())]).collect();
        if parse(LabelCommand::QueryIndex, &filter).is_ok() {
            assert!(store.find(&filter, Time::new(NOW, NOW)).series.len() <= 1, "{filter}");
            accepted += 1;
        }
    }
    assert!((1000..10_000).contains(&accepted), "{accepted}");
}
