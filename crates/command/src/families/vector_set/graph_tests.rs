//! Searches through derived graphs, against scans.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use kvorum_keyspace::types::vector_set::{Quantization, Settings, StoredVector, VectorSet};
use kvorum_keyspace::{AnyValue, Dice, HashSecret, Keyspace, Position, SlotState};
use kvorum_protocol::slot::KeySlot;
use kvorum_search::Unlimited;

use super::filter::Filter;
use super::graphs::VectorGraphs;
use super::nearest::{Hit, Query};
use super::tests::{QUANTIZATIONS, draw_values, new_set};

const KEY: &[u8] = b"k";
const LEN: usize = 500;

struct Replica {
    keyspace: Keyspace,
    graphs: VectorGraphs,
    wake_count: Arc<AtomicUsize>,
    set: VectorSet,
    dice: Dice,
    index: u64,
}

impl Replica {
    /// Has a set of [`LEN`] elements, and has asked for its graph.
    fn new(quantization: Quantization) -> Self {
        let keyspace = Keyspace::new(HashSecret([1; 4]));
        let wake_count = Arc::new(AtomicUsize::new(0));
        keyspace.set_state(KeySlot::of_key(KEY).slot(), SlotState::Owned);
        let counter = wake_count.clone();
        let mut graphs = VectorGraphs::new(move || _ = counter.fetch_add(1, Relaxed));
        graphs.len_min = LEN / 2;
        let set = new_set(Settings { quantization, m: 4, dimensions: 16, input_dimensions: 0 });
        let mut replica = Self { keyspace, graphs, wake_count, set, dice: Dice::new(3), index: 0 };
        (0..LEN).for_each(|number| drop(replica.put(number)));
        replica.store();
        let vector = replica.draw();
        assert_eq!(replica.search(query(&vector)), None);
        replica
    }

    fn draw(&mut self) -> Vec<u8> {
        self.set.settings().quantize(draw_values(&mut self.dice, 16))
    }

    fn put(&mut self, name: usize) -> Vec<u8> {
        let vector = self.draw();
        let attributes = format!("{{\"n\":{name}}}");
        self.set.put(name.to_string().as_bytes(), StoredVector(&vector), Some(attributes.as_bytes()));
        vector
    }

    fn store(&mut self) {
        self.index += 1;
        let position = Position { index: self.index, op: 0 };
        let value = AnyValue::Collection(self.set.clone().into());
        let _ = self.keyspace.apply(KeySlot::of_key(KEY), position, |bucket| bucket.insert_any(KEY, value, None));
    }

    /// Returns the memory of the graph.
    fn catch_up(&self, available_bytes: u64) -> u64 {
        let mut steps =
            std::iter::repeat_with(|| self.graphs.keep_up(&self.keyspace, available_bytes, &Unlimited)).take(1000);
        steps.find(|progress| !progress.has_worked).expect("upkeep comes to an end").bytes
    }

    fn search(&self, query: Query<'_>) -> Option<Vec<Hit>> {
        self.graphs.search((0, KEY), &self.set, query, 12)
    }
}

fn query(vector: &[u8]) -> Query<'_> {
    Query { vector: StoredVector(vector), count: 3, distance_max: 2.0, filter: None }
}

#[test]
#[ignore = "long"]
fn a_graph_finds_most_of_what_a_scan_finds_in_every_quantization() {
    for quantization in QUANTIZATIONS {
        let mut replica = Replica::new(quantization);
        let filter = Filter::parse(b".n % 4").unwrap();
        let mut found_count = 0;
        replica.catch_up(u64::MAX);
        for _ in 0..20 {
            let vector = replica.draw();
            let query = Query { filter: Some(&filter), ..query(&vector) };
            let hits = replica.search(query).expect("the graph is used");
            let exact = query.scan(&replica.set);
            assert!(hits.iter().all(|hit| query.admits(&replica.set, hit.number)));
            found_count += hits.iter().filter(|hit| hit.distance <= exact[2].distance).count();
        }
        assert!(found_count >= 48, "{quantization:?}: {found_count} of 60");
        assert_eq!(replica.wake_count.load(Relaxed), 1);
    }
}

#[test]
#[ignore = "long"]
fn a_search_sees_every_write_however_far_the_graph_lags() {
    let mut replica = Replica::new(Quantization::Int8);
    let mut walk_count = 0;
    replica.catch_up(u64::MAX);
    for round in 0..120 {
        let removed = replica.dice.below(LEN).to_string();
        let name = replica.dice.below(LEN + 100);
        let older = replica.set.clone();
        let vectors = replica.set.vectors();
        let gone = older.number_of(removed.as_bytes()).and_then(|number| vectors.get(number));
        replica.set.remove(removed.as_bytes());
        let added = replica.put(name);
        for vector in gone.map(|vector| vector.0).into_iter().chain([&added[..]]) {
            let Some(hits) = replica.search(query(vector)) else { continue };
            let exact = Query { count: usize::MAX, ..query(vector) }.scan(&replica.set);
            assert!(hits.iter().all(|hit| exact.contains(hit)) && hits[0] != hits[1] && hits[1] != hits[2]);
            assert!(vector != added || replica.set.label(hits[0].number).name == name.to_string().as_bytes());
            walk_count += 1;
        }
        if round % 2 == 0 {
            replica.store();
            replica.graphs.keep_up(&replica.keyspace, u64::MAX, &Unlimited);
            // A search may also hold an older clone than the graph.
            let hits = replica.graphs.search((0, KEY), &older, query(&added), 12).unwrap_or_default();
            let exact = Query { count: usize::MAX, ..query(&added) }.scan(&older);
            assert!(hits.iter().all(|hit| exact.contains(hit)));
        }
    }
    assert!(walk_count > 100, "only {walk_count} searches have used the graph");
}

#[test]
#[ignore = "long"]
fn a_graph_needs_free_memory_is_rebuilt_for_another_set_and_goes_with_its_key() {
    let mut replica = Replica::new(Quantization::Int8);
    let empty_bytes = replica.catch_up(100_000);
    let vector = replica.draw();
    assert_eq!(replica.search(query(&vector)), None);
    assert!(replica.catch_up(1 << 20) > empty_bytes + 100 * LEN as u64);
    replica.set = new_set(Settings { quantization: Quantization::Binary, ..replica.set.settings() });
    let vector = replica.draw();
    (0..LEN).for_each(|name| drop(replica.put(name)));
    replica.store();
    assert_eq!(replica.search(query(&vector)), None);
    replica.catch_up(u64::MAX);
    assert!(replica.search(query(&vector)).is_some());
    replica.keyspace.flush(KeySlot::of_key(KEY), Position { index: 99, op: 0 });
    assert_eq!(replica.catch_up(u64::MAX), 0);
    assert!(replica.graphs.is_empty());
}
