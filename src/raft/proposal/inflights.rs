//! Entries in flight under one leadership. Hot path.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The last entry counts for one part in so many of the usual commit time.
const SMOOTHING: u32 = 8;

/// One object per leadership: what a lost leadership left in flight is not in the way of the next.
#[derive(Debug, Default)]
pub struct Window {
    state: Mutex<State>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// In the order in which they were proposed, and with those times.
    entries: VecDeque<(InFlight, Instant)>,
    bytes: usize,
    /// When an entry left last.
    left: Option<Instant>,
    commit_time: Duration,
}

/// An entry that has been proposed, and is neither applied nor given up.
#[derive(Debug, Default)]
pub struct InFlight {
    pub seq: u64,
    /// The size of the whole entry.
    pub bytes: usize,
    pub ops: Bytes,
    /// The first so many bytes of the ops were run on the scratch keyspace.
    pub evaluated_bytes: usize,
    /// It holds an attempt of a blocked client.
    pub has_attempts: bool,
}

/// An entry's place; freed when dropped.
#[derive(Debug)]
pub struct Place {
    window: Arc<Window>,
    seq: u64,
}

impl Window {
    pub fn enter(self: &Arc<Self>, entry: InFlight) -> Place {
        let (mut state, seq) = (self.state.lock(), entry.seq);
        state.bytes += entry.bytes;
        state.entries.push_back((entry, Instant::now()));
        Place { window: Arc::clone(self), seq }
    }

    /// Entries, and their bytes.
    pub fn in_flight(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.entries.len(), state.bytes)
    }

    /// Whether `test` holds for all entries. It gets them in order.
    pub fn all(&self, mut test: impl FnMut(&InFlight) -> bool) -> bool {
        self.state.lock().entries.iter().all(|(entry, _)| test(entry))
    }

    pub fn oldest_seq(&self) -> Option<u64> {
        self.state.lock().entries.front().map(|(entry, _)| entry.seq)
    }

    /// When the newest entry in flight was proposed, and how long an entry usually stays in flight.
    pub fn timing(&self) -> Option<(Instant, Duration)> {
        let state = self.state.lock();
        state.entries.back().map(|(_, entered)| (*entered, state.commit_time))
    }

    /// When an entry left last; `None` while any is in flight, or before the first.
    pub fn empty_since(&self) -> Option<Instant> {
        let state = self.state.lock();
        if state.entries.is_empty() { state.left } else { None }
    }

    /// Returns after a place is freed, also if that was before the call. For one waiter.
    pub async fn freed(&self) {
        self.freed.notified().await;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let (mut state, now) = (self.window.state.lock(), Instant::now());
        let at = state.entries.iter().position(|(entry, _)| entry.seq == self.seq);
        let (entry, entered) = at.and_then(|at| state.entries.remove(at)).expect("a place has its entry");
        state.bytes -= entry.bytes;
        state.left = Some(now);
        state.commit_time = (state.commit_time * (SMOOTHING - 1) + (now - entered)) / SMOOTHING;
        drop(state);
        self.window.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_place_is_free_again_when_its_entry_is_gone() {
        let window = Arc::new(Window::default());
        assert_eq!(window.empty_since(), None);
        let enter = |seq, bytes| window.enter(InFlight { seq, bytes, ..InFlight::default() });
        let (first, second) = (enter(1, 7), enter(2, 5));
        drop(first);
        window.freed().await;
        assert_eq!((window.in_flight(), window.oldest_seq(), window.empty_since()), ((1, 5), Some(2), None));
        drop(second);
        window.freed().await;
        assert_eq!(window.in_flight(), (0, 0));
        assert!(window.empty_since().is_some());
    }
}
