//! How many reads of READONLY connections this node's followers have answered, and how many they left to a leader.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use metrics::{Counter, counter};

/// INFO's figures, which CONFIG RESETSTAT resets, and the metrics, which go on.
#[derive(Debug)]
pub struct ReplicaReads {
    answered: (AtomicU64, Counter),
    declined: (AtomicU64, Counter),
}

impl Default for ReplicaReads {
    fn default() -> Self {
        Self {
            answered: (AtomicU64::new(0), counter!("kvorum_replica_reads_total")),
            declined: (AtomicU64::new(0), counter!("kvorum_replica_reads_declined_total")),
        }
    }
}

impl ReplicaReads {
    pub fn count(&self, answered: u64, declined: u64) {
        for ((figure, metric), count) in [(&self.answered, answered), (&self.declined, declined)] {
            if count > 0 {
                figure.fetch_add(count, Relaxed);
                metric.increment(count);
            }
        }
    }

    pub fn answered(&self) -> u64 {
        self.answered.0.load(Relaxed)
    }

    pub fn declined(&self) -> u64 {
        self.declined.0.load(Relaxed)
    }

    pub fn reset(&self) {
        self.answered.0.store(0, Relaxed);
        self.declined.0.store(0, Relaxed);
    }
}
