//! Bounds on requests that wait for a group's leader or a slot's move: how many bytes wait on this node, and the
//! longest wait so far.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use kvorum_runtime::clock::Boottime;
use kvorum_runtime::metrics::NodeMetrics;
use parking_lot::Mutex;
use tokio::time::Instant;

#[derive(Debug)]
pub struct Parking {
    /// Bytes of requests that may wait at once, all connections together, or of one that waits alone.
    bytes_max: usize,
    bytes: AtomicUsize,
    requests: AtomicUsize,
    worst_ms: AtomicU64,
    /// Since when requests wait, and none has got its route.
    stalled: Mutex<Instant>,
}

/// A request that waits; leaving is dropping it.
pub struct Parked<'a> {
    parking: &'a Parking,
    metrics: &'a NodeMetrics,
    bytes: usize,
    since: Boottime,
    is_excess: bool,
}

impl Parking {
    pub fn new(bytes_max: usize) -> Self {
        let (bytes, requests) = Default::default();
        Self { bytes_max, bytes, requests, worst_ms: AtomicU64::new(0), stalled: Mutex::new(Instant::now()) }
    }

    pub fn enter<'a>(&'a self, bytes: usize, metrics: &'a NodeMetrics) -> Parked<'a> {
        let mut stalled = self.stalled.lock();
        let held = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if held == 0 {
            *stalled = Instant::now();
        }
        drop(stalled);
        self.requests.fetch_add(1, Ordering::Relaxed);
        metrics.parked_requests.increment(1.0);
        metrics.parked_requests_total.increment(1);
        let is_excess = held > 0 && held + bytes > self.bytes_max;
        Parked { parking: self, metrics, bytes, since: Boottime::now(), is_excess }
    }

    /// (connections with a parked request, bytes, worst wait in ms), for INFO.
    pub fn figures(&self) -> (usize, usize, u64) {
        let load = |value: &AtomicUsize| value.load(Ordering::Relaxed);
        (load(&self.requests), load(&self.bytes), self.worst_ms.load(Ordering::Relaxed))
    }
}

impl Parked<'_> {
    /// When this request gets CLUSTERDOWN for exceeding the bound, or `None` if it is within the bound.
    ///
    /// § The request is not refused at once, because a move or a hand-over must be only a pause, however much is
    /// written meanwhile. It is refused at once when all parked requests have waited for half of `wait_max`: in an
    /// outage or behind a stuck move, clients' retries must not pile up.
    pub fn shed_at(&self, wait_max: Duration) -> Option<Instant> {
        self.is_excess.then(|| *self.parking.stalled.lock() + wait_max / 2)
    }

    pub fn note_routed(&self) {
        *self.parking.stalled.lock() = Instant::now();
    }

    pub fn waited_ms(&self) -> u64 {
        u64::try_from(Boottime::now().saturating_since(self.since).as_millis()).unwrap_or(u64::MAX)
    }
}

impl Drop for Parked<'_> {
    fn drop(&mut self) {
        let waited_ms = self.waited_ms();
        self.parking.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.parking.requests.fetch_sub(1, Ordering::Relaxed);
        let worst_ms = self.parking.worst_ms.fetch_max(waited_ms, Ordering::Relaxed).max(waited_ms);
        self.metrics.parked_requests.decrement(1.0);
        self.metrics.parked_seconds_max.set(worst_ms as f64 / 1000.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(4);

    #[test]
    fn parking_is_bounded_in_bytes_and_freed_by_leaving() {
        let parking = Parking::new(1000);
        let metrics = NodeMetrics::new();
        let fits = |bytes| parking.enter(bytes, &metrics).shed_at(PATIENCE).is_none();
        assert!(fits(1_000_000), "nothing else waits");
        let small = parking.enter(1, &metrics);
        assert!(fits(999) && !fits(1000));
        drop(small);
        assert!(fits(1000));
        assert_eq!(parking.figures().0, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_beyond_the_bound_waits_until_nothing_has_got_on_for_half_the_time() {
        let parking = Parking::new(1000);
        let metrics = NodeMetrics::new();
        let left = || parking.enter(1, &metrics).shed_at(PATIENCE).map(|shed| shed - Instant::now());
        tokio::time::advance(PATIENCE).await;
        let first = parking.enter(1000, &metrics);
        assert_eq!(left(), Some(PATIENCE / 2));
        tokio::time::advance(PATIENCE / 2).await;
        assert_eq!(left(), Some(Duration::ZERO));
        first.note_routed();
        assert_eq!(left(), Some(PATIENCE / 2), "as when one slot moves after the other");
    }
}
