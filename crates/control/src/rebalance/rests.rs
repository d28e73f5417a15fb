//! The pauses (*rests*) that the scheduler makes between its steps to leave capacity for clients. The higher the
//! request rate, the longer the rests.
//!
//! § There are no rests while a node is nearly full. Only moves free its memory, and its clients would otherwise have
//! their writes refused for as long as the rests take.

use std::time::Duration;

use tokio::time::Instant;

/// The longest rest. Large moves need no longer rest, because the rate at which their bytes are sent is limited.
pub const REST_MAX: Duration = Duration::from_secs(2);
/// Below this many requests per second in the whole cluster, moves disturb no client and the scheduler does not rest.
const LIGHT_RATE_MIN: f64 = 500.0;
/// From this request rate on, a small machine has no spare capacity: moving a batch of slots or installing a replica
/// costs a third of the clients' throughput while it lasts.
const HEAVY_RATE_MIN: f64 = 20_000.0;
/// A rest lasts this many times as long as the step before it.
const LIGHT_REST_FACTOR: u32 = 2;
const HEAVY_REST_FACTOR: u32 = 9;
/// Time constant of the request rate's exponential decay.
const MEMORY_SECONDS: f64 = 5.0;

#[derive(Debug)]
pub struct Rests {
    /// Requests per second in the whole cluster; `None` before the first measurement.
    rate: Option<f64>,
    /// When the current move of replicas began.
    placing: Option<Instant>,
    until: Instant,
    pub is_capacity_short: bool,
}

impl Rests {
    pub fn new() -> Self {
        Self { rate: None, placing: None, until: Instant::now(), is_capacity_short: false }
    }

    /// Records that clients made `rate` requests per second over the last `seconds`.
    pub fn note_rate(&mut self, rate: f64, seconds: f64) {
        let known = self.rate.unwrap_or(rate);
        self.rate = Some(rate + (known - rate) * (-seconds / MEMORY_SECONDS).exp());
    }

    /// Whether the request rate is high enough for any rest.
    pub fn has_load(&self) -> bool {
        self.rate >= Some(LIGHT_RATE_MIN)
    }

    /// Whether replicas and slots should not move at the same time, because the request rate is so high.
    pub fn is_load_heavy(&self) -> bool {
        self.rate >= Some(HEAVY_RATE_MIN) && !self.is_capacity_short
    }

    /// Starts the rest that follows a batch of slots or a replica move. `took` is how long that step lasted.
    pub fn note_arrival(&mut self, took: Duration) {
        if self.is_load_heavy() {
            self.rest((took * HEAVY_REST_FACTOR).min(REST_MAX));
        } else if self.has_load() {
            self.rest((took * LIGHT_REST_FACTOR).min(REST_MAX / 2));
        }
    }

    /// Records a change of members, which starts a rest under heavy load. A node has started, or has begun to drain and
    /// may hand over its leaderships, which makes all clients reload the slot map.
    pub fn note_other_members(&mut self) {
        if self.is_load_heavy() {
            self.rest(REST_MAX);
        }
    }

    /// Records whether replicas are moving, and starts a rest when they have arrived. Call this every round.
    pub fn note_placing(&mut self, placing: bool) {
        if placing {
            self.placing.get_or_insert_with(Instant::now);
        } else if let Some(began) = self.placing.take() {
            self.note_arrival(began.elapsed());
        }
    }

    fn rest(&mut self, time: Duration) {
        self.until = self.until.max(Instant::now() + time);
    }

    pub fn is_resting(&self) -> bool {
        Instant::now() < self.until && !self.is_capacity_short
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn rested_ms(rests: &Rests) -> u128 {
        let began = Instant::now();
        while rests.is_resting() {
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        began.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn the_more_clients_ask_for_the_longer_are_the_rests() {
        for (rate, expected) in [(100.0, [0, 0, 0]), (1000.0, [400, 1000, 0]), (100_000.0, [1800, 2000, 2000])] {
            let mut rests = Rests::new();
            rests.note_rate(rate, 0.1);
            rests.note_arrival(Duration::from_millis(200));
            let after_batch = rested_ms(&rests).await;
            for _ in 0..100 {
                rests.note_placing(true);
                assert!(!rests.is_resting(), "a replica is on its way");
                tokio::time::advance(Duration::from_millis(100)).await;
            }
            rests.note_placing(false);
            let after_replica = rested_ms(&rests).await;
            rests.note_other_members();
            assert_eq!([after_batch, after_replica, rested_ms(&rests).await], expected, "{rate}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_short_of_memory_ends_a_rest_and_gets_whole_batches() {
        let mut rests = Rests::new();
        rests.note_rate(100_000.0, 0.1);
        rests.note_arrival(Duration::from_secs(1));
        assert!(rests.is_resting() && rests.is_load_heavy());
        rests.is_capacity_short = true;
        assert!(!rests.is_resting() && !rests.is_load_heavy());
    }

    #[test]
    fn a_load_is_not_forgotten_in_a_moment_of_silence_but_in_some_seconds() {
        let mut rests = Rests::new();
        rests.note_rate(100_000.0, 0.1);
        rests.note_rate(0.0, 1.0);
        assert!(rests.is_load_heavy());
        rests.note_rate(0.0, 10.0);
        assert!(!rests.is_load_heavy());
    }
}
