//! The latest SCRIPT FLUSH in the cluster, as far as this node knows.
//!
//! § Nodes fill each other's script caches, so a node that missed a flush would bring the flushed scripts back. Every
//! exchange about scripts therefore carries the stamp of the latest flush, and a node that is behind flushes first.
//! A wrong clock can only keep or drop cached scripts. A SHA-1 always names the same source.

use kvorum_runtime::clock::Timestamp;
use kvorum_script::Scripts;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The wall clock at a flush in milliseconds, raised above every earlier stamp that its node knew.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FlushStamp(i64);

#[derive(Debug)]
pub struct ScriptFlushes {
    /// The cache was empty then, so earlier flushes have nothing to remove.
    started: FlushStamp,
    latest: Mutex<FlushStamp>,
}

impl ScriptFlushes {
    pub fn new(now: Timestamp) -> Self {
        Self { started: FlushStamp(now.as_ms()), latest: Mutex::default() }
    }

    pub fn latest(&self) -> FlushStamp {
        *self.latest.lock()
    }

    /// Flushes for a client of this node.
    pub fn flush(&self, scripts: &Scripts, now: Timestamp) -> FlushStamp {
        let mut latest = self.latest.lock();
        *latest = FlushStamp(now.as_ms().max(latest.0.saturating_add(1)));
        scripts.flush();
        *latest
    }

    /// Flushes for a client of another node, whatever that node's clock says.
    pub fn follow(&self, stamp: FlushStamp, scripts: &Scripts) {
        let mut latest = self.latest.lock();
        *latest = stamp.max(*latest);
        scripts.flush();
    }

    /// Flushes if a peer's stamp shows that this node has missed a flush since it started.
    pub fn catch_up(&self, stamp: FlushStamp, scripts: &Scripts) {
        let mut latest = self.latest.lock();
        if stamp > self.started.max(*latest) {
            scripts.flush();
        }
        *latest = stamp.max(*latest);
    }
}

#[cfg(test)]
mod tests {
    use kvorum_script::Origin;

    use super::*;

    #[test]
    fn only_a_flush_that_was_missed_since_the_start_empties_the_cache() {
        let flushes = ScriptFlushes::new(Timestamp(100));
        let scripts = Scripts::default();
        for (stamp, left) in [(50, 1), (200, 0), (200, 1), (150, 1)] {
            scripts.load(b"return 1", Origin::ScriptLoad).unwrap();
            flushes.catch_up(FlushStamp(stamp), &scripts);
            assert_eq!(scripts.figures().script_count, left, "{stamp}");
        }
        assert_eq!(flushes.flush(&scripts, Timestamp(120)), FlushStamp(201), "this node's clock is behind");
    }
}
