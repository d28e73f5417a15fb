//! Counts the reads that found their key, and those that did not. Hot path.
//!
//! Every worker reads every keyspace, so each thread counts on a cache line of its own.

use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

const STRIPE_COUNT: usize = 16;

static NEXT_STRIPE: AtomicUsize = AtomicUsize::new(0);
thread_local! {
    static STRIPE: Cell<usize> = const { Cell::new(usize::MAX) };
}

#[derive(Debug, Default)]
pub struct LookupCounts([Stripe; STRIPE_COUNT]);

#[derive(Debug, Default)]
#[repr(align(64))]
pub struct Stripe {
    pub hits: AtomicU64,
    pub misses: AtomicU64,
}

impl LookupCounts {
    /// The counters of this thread.
    #[inline]
    pub fn own(&self) -> &Stripe {
        self.0.get(STRIPE.get()).unwrap_or_else(|| &self.0[choose_stripe()])
    }

    /// The hits and misses of all threads.
    pub fn total(&self) -> (u64, u64) {
        self.0.iter().map(Stripe::read).fold((0, 0), |sum, counts| (sum.0 + counts.0, sum.1 + counts.1))
    }

    /// Returns the total, and starts again at zero. No other thread may count meanwhile.
    pub fn take(&self) -> (u64, u64) {
        let total = self.total();
        self.0.iter().for_each(|stripe| stripe.set((0, 0)));
        total
    }
}

impl Stripe {
    fn read(&self) -> (u64, u64) {
        (self.hits.load(Relaxed), self.misses.load(Relaxed))
    }

    fn set(&self, (hits, misses): (u64, u64)) {
        self.hits.store(hits, Relaxed);
        self.misses.store(misses, Relaxed);
    }
}

#[cold]
fn choose_stripe() -> usize {
    STRIPE.set(NEXT_STRIPE.fetch_add(1, Relaxed) % STRIPE_COUNT);
    STRIPE.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_has_the_counts_of_all_threads() {
        let counts = LookupCounts::default();
        std::thread::scope(|scope| {
            for _ in 0..20 {
                scope.spawn(|| (counts.own().hits.fetch_add(2, Relaxed), counts.own().misses.fetch_add(1, Relaxed)));
            }
        });
        assert_eq!([counts.take(), counts.total()], [(40, 20), (0, 0)]);
    }
}
