//! How much room the scheduler leaves to clients between its steps: the more they ask for, the more.

use std::time::Duration;

use tokio::time::Instant;

/// No rest is longer: what the move of much data takes is limited by the bytes that are sent.
pub const REST_MAX: Duration = Duration::from_secs(2);
/// Requests per second of all clients together. Where there are fewer, moves disturb nobody and do not rest.
const LIGHT_RATE_MIN: f64 = 500.0;
/// From here on a small machine has nothing to spare: a batch of slots, or a replica that is installed, takes a third of the clients' throughput while it lasts.
const HEAVY_RATE_MIN: f64 = 20_000.0;
/// A rest is so many times as long as the step before it took.
const LIGHT_REST_FACTOR: u32 = 2;
const HEAVY_REST_FACTOR: u32 = 9;
/// What was asked for so long ago counts a third of what is asked for now.
const MEMORY_SECONDS: f64 = 5.0;

#[derive(Debug)]
pub struct Rests {
    /// Requests per second of all clients together; `None` until they were counted.
    rate: Option<f64>,
    /// Replicas are on their way since then.
    placing: Option<Instant>,
    until: Instant,
}

impl Rests {
    pub fn new() -> Self {
        Self { rate: None, placing: None, until: Instant::now() }
    }

    /// Clients have made so many requests per second for so long.
    pub fn note_rate(&mut self, rate: f64, seconds: f64) {
        let known = self.rate.unwrap_or(rate);
        self.rate = Some(rate + (known - rate) * (-seconds / MEMORY_SECONDS).exp());
    }

    /// Clients ask for so much that replicas and slots are not to move at the same time.
    pub fn is_load_heavy(&self) -> bool {
        self.rate >= Some(HEAVY_RATE_MIN)
    }

    /// A batch of slots, or a replica, has arrived.
    pub fn note_arrival(&mut self, took: Duration) {
        if self.is_load_heavy() {
            self.rest((took * HEAVY_REST_FACTOR).min(REST_MAX));
        } else if self.rate >= Some(LIGHT_RATE_MIN) {
            self.rest((took * LIGHT_REST_FACTOR).min(REST_MAX / 2));
        }
    }

    /// A node starts, or begins to leave and may hand its leaderships over, upon which all clients ask for the map.
    pub fn note_other_members(&mut self) {
        if self.is_load_heavy() {
            self.rest(REST_MAX);
        }
    }

    /// Whether replicas are on their way. To be told again and again.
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
        Instant::now() < self.until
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
