//! Chooses which of a connection's writes are traced through their stages. Hot path: a pipeline that is not sampled
//! costs a counter, and reads no clock.
//!
//! A sample is one pipeline that writes, from the moment it is read until its replies are handed to the socket. For a
//! forwarded write it is one call, at the leader. If a pipeline has several chunks, one of them is traced, and the wait
//! for the others counts as the first or the last stage.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_raft::WriteTrace;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::metrics::StageTimes;
use parking_lot::Mutex;

/// One writing pipeline in this many is sampled. A prime, so that an application that repeats a cycle of commands has
/// each of them sampled.
const PERIOD: u64 = 101;

#[derive(Debug)]
pub(crate) struct WriteSampler {
    /// How many writing pipelines pass before the next sample.
    skipped_count: u64,
    /// When the current pipeline was read, if it is sampled.
    received: Option<Boottime>,
    /// The current pipeline has submitted a chunk. Its calls to several groups share the sampler.
    has_written: AtomicBool,
    trace: Mutex<Option<Arc<WriteTrace>>>,
}

impl WriteSampler {
    /// The client's id sets the phase, so that connections that write only once are sampled at the same rate.
    pub fn new(client_id: u64) -> Self {
        Self { skipped_count: client_id % PERIOD, received: None, has_written: false.into(), trace: Mutex::default() }
    }

    #[inline]
    pub fn begin_pipeline(&mut self) {
        self.received = (self.skipped_count == 0).then(Boottime::now);
    }

    /// The trace for a chunk that is about to be submitted. It replaces the trace of an earlier chunk that was not
    /// applied, since that chunk may have been routed again.
    #[inline]
    pub fn trace_chunk(&self) -> Option<Arc<WriteTrace>> {
        self.has_written.store(true, Ordering::Relaxed);
        self.received?;
        let mut trace = self.trace.lock();
        trace.as_ref().is_none_or(|trace| !trace.is_applied()).then(|| trace.insert(Arc::default()).clone())
    }

    /// Drops the current pipeline's sample, because the client has asked to wait, as in BLPOP.
    pub fn discard(&mut self) {
        self.received = None;
    }

    /// Call this when the replies have been handed to the socket. Returns the sample, if the pipeline had one.
    #[inline]
    pub fn end_pipeline(&mut self) -> Option<StageTimes> {
        if !std::mem::take(self.has_written.get_mut()) {
            return None;
        }
        self.skipped_count = self.skipped_count.checked_sub(1).unwrap_or(PERIOD - 1);
        self.trace.get_mut().take()?.stages(self.received?, Boottime::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a pipeline of reads and one that writes. True if the write is traced.
    fn is_traced(sampler: &mut WriteSampler) -> bool {
        sampler.begin_pipeline();
        assert_eq!(sampler.end_pipeline(), None);
        sampler.begin_pipeline();
        let trace = sampler.trace_chunk();
        assert_eq!(sampler.end_pipeline(), None, "a chunk that was not applied is no sample");
        trace.is_some()
    }

    #[test]
    fn one_write_in_a_period_is_traced_on_long_and_on_short_connections() {
        let mut long = WriteSampler::new(7);
        assert_eq!((0..3 * PERIOD).filter(|_| is_traced(&mut long)).collect::<Vec<_>>(), [7, 108, 209]);
        assert_eq!((0..3 * PERIOD).filter(|id| is_traced(&mut WriteSampler::new(*id))).count(), 3);
    }
}
