//! Chooses the worker of each client's connection. Hot path.
//!
//! One worker runs all writes of a group, so that worker limits the group's rate. Where there are workers enough,
//! clients therefore stay off the workers of the groups that this node leads. A connection that finds itself on such a
//! worker moves between two pipelines (`lifetime.rs`).

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use kvorum_control::plane::worker_of;
use kvorum_runtime::workers;
use kvorum_topology::GroupId;
use tokio::runtime::Handle;

/// Workers are set aside only if there are this many workers for each of them. A SET's connection takes about three
/// times the processor time of its group, so fewer workers for the clients would become the limit themselves.
const WORKERS_PER_LED_MIN: usize = 4;

#[derive(Debug)]
pub struct Placement {
    runtimes: Vec<Handle>,
    /// For each worker, whether clients stay off it.
    is_avoided: Vec<AtomicBool>,
    next: AtomicUsize,
}

impl Placement {
    pub fn new(runtimes: Vec<Handle>) -> Self {
        let is_avoided = runtimes.iter().map(|_| AtomicBool::new(false)).collect();
        Self { runtimes, is_avoided, next: AtomicUsize::new(0) }
    }

    /// Sets aside the workers of the groups that this node leads now.
    pub fn review(&self, led: impl Iterator<Item = GroupId>) {
        let avoided = avoided_workers(led, self.runtimes.len());
        self.is_avoided.iter().zip(avoided).for_each(|(flag, is_avoided)| flag.store(is_avoided, Relaxed));
    }

    /// The runtime for the next connection. The workers that are not set aside take turns.
    pub fn next_runtime(&self) -> &Handle {
        let count = self.runtimes.len();
        let mut turns = (0..count).map(|_| self.next.fetch_add(1, Relaxed) % count);
        // Other threads take turns too. If they have taken all the free workers' turns, this connection moves again.
        &self.runtimes[turns.find(|worker| !self.is_avoided[*worker].load(Relaxed)).unwrap_or(0)]
    }

    /// Whether clients should leave the worker that runs this code.
    #[inline]
    pub fn avoids_this_worker(&self) -> bool {
        workers::current().and_then(|worker| self.is_avoided.get(worker)).is_some_and(|flag| flag.load(Relaxed))
    }
}

fn avoided_workers(led: impl Iterator<Item = GroupId>, worker_count: usize) -> Vec<bool> {
    let mut avoided = vec![false; worker_count];
    led.for_each(|group| avoided[worker_of(group, worker_count)] = true);
    if avoided.iter().filter(|is_avoided| **is_avoided).count() * WORKERS_PER_LED_MIN > worker_count {
        avoided.fill(false);
    }
    avoided
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_workers_of_led_groups_are_set_aside_if_three_others_remain_for_each() {
        let cases: [(usize, &[u32], &[usize]); 7] = [
            (3, &[1], &[]),
            (4, &[], &[]),
            (4, &[1], &[1]),
            (4, &[1, 2], &[]),
            (4, &[1, 5], &[1]),
            (8, &[2, 8], &[0, 2]),
            (8, &[1, 2, 3], &[]),
        ];
        for (count, led, expected) in cases {
            let avoided = avoided_workers(led.iter().copied().map(GroupId), count);
            assert_eq!((0..count).filter(|worker| avoided[*worker]).collect::<Vec<_>>(), expected, "{count} {led:?}");
        }
    }
}
