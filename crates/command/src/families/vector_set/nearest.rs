//! Collects the elements of a set that are nearest to a vector. Hot path.

use std::collections::BinaryHeap;

use kvorum_keyspace::types::vector_set::{Metric, StoredVector, VectorSet};

use super::filter::Filter;

#[derive(Debug, Clone, Copy)]
pub struct Query<'a> {
    pub vector: StoredVector<'a>,
    /// At least 1.
    pub count: usize,
    pub distance_max: f32,
    pub filter: Option<&'a Filter<'a>>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Hit {
    pub number: u64,
    pub distance: f32,
}

/// The best elements so far. Of two at the same distance, the older is better.
#[derive(Debug)]
pub struct Nearest<'a> {
    set: &'a VectorSet,
    query: Query<'a>,
    metric: Metric,
    /// The bits of each distance, with its element's number.
    heap: BinaryHeap<(u32, u64)>,
}

impl Query<'_> {
    /// Compares the vector with every element, so the result is exact.
    pub fn scan(self, set: &VectorSet) -> Vec<Hit> {
        let mut nearest = Nearest::new(set, self);
        set.vectors().range(0..set.len()).for_each(|(number, vector)| nearest.offer(number, vector));
        nearest.into_sorted()
    }

    pub fn admits(self, set: &VectorSet, number: u64) -> bool {
        self.filter.is_none_or(|filter| filter.matches(set.label(number).attributes))
    }
}

impl<'a> Nearest<'a> {
    pub fn new(set: &'a VectorSet, query: Query<'a>) -> Self {
        Self { set, query, metric: Metric::new(set.settings()), heap: BinaryHeap::new() }
    }

    /// The filter costs more than the distance, so it is asked only about an element that is near enough.
    #[inline]
    pub fn offer(&mut self, number: u64, vector: StoredVector<'_>) {
        let distance = self.metric.distance(self.query.vector, vector);
        let entry = (distance.to_bits(), number);
        let is_full = self.heap.len() >= self.query.count;
        let is_beaten = is_full && self.heap.peek().is_some_and(|worst| *worst < entry);
        if is_beaten || distance > self.query.distance_max || !self.query.admits(self.set, number) {
            return;
        }
        if is_full {
            self.heap.pop();
        }
        self.heap.push(entry);
    }

    pub fn into_sorted(self) -> Vec<Hit> {
        let sorted = self.heap.into_sorted_vec().into_iter();
        sorted.map(|(bits, number)| Hit { number, distance: f32::from_bits(bits) }).collect()
    }
}
