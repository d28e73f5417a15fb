//! Entries in flight under one leadership. Hot path.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_command::{Effects, WorstCase};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::credit::{Fitting, Loan};
use crate::proposal::Touched;

/// The commit time is a moving average, in which the newest entry has a weight of one over this.
const SMOOTHING: u32 = 8;

/// The entries in flight. Each leadership has its own window, so entries of a lost leadership do not block the next
/// leadership.
#[derive(Debug, Default)]
pub struct Window {
    state: Mutex<State>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The entries in proposal order, each with the time of its proposal.
    entries: VecDeque<(InFlight, Instant)>,
    bytes: usize,
    /// The last entry that has left the window and the one before it, each with the time at which it left.
    left: [Option<(u64, Instant)>; 2],
    commit_time: Duration,
}

/// An entry that has been proposed, and is neither applied nor given up.
#[derive(Debug, Default)]
pub struct InFlight {
    pub seq: u64,
    /// The size of the whole entry.
    pub bytes: usize,
    pub ops: Bytes,
    /// How many bytes at the start of `ops` were run on the scratch keyspace.
    pub evaluated_bytes: usize,
    /// The entry holds an attempt of a blocked client.
    pub has_attempts: bool,
    pub(crate) load: Option<Load>,
    /// `None` if the entry may touch any key, and while there are no early fills.
    pub(crate) touched: Option<Touched>,
}

/// What an entry may do to the memory of its replicas; see `group/proposer/admission/fitting.rs`.
#[derive(Debug)]
pub(crate) struct Load {
    pub worst_case: WorstCase,
    pub effects: Arc<Effects>,
    pub unannounced_bytes: u64,
    _loan: Option<Loan>,
}

/// An entry's place in the window, which is freed on drop.
#[derive(Debug)]
pub struct Place {
    window: Arc<Window>,
    seq: u64,
}

impl Load {
    pub fn new(fitting: Fitting, loan: Option<Loan>) -> Self {
        let Fitting { worst_case, unannounced_bytes, forecast, .. } = fitting;
        Self { worst_case, unannounced_bytes, effects: Arc::new(forecast.into_effects()), _loan: loan }
    }
}

impl Window {
    pub fn enter(self: &Arc<Self>, entry: InFlight) -> Place {
        let mut state = self.state.lock();
        let seq = entry.seq;
        state.bytes += entry.bytes;
        state.entries.push_back((entry, Instant::now()));
        Place { window: Arc::clone(self), seq }
    }

    /// The number of entries in flight, and their total bytes.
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

    /// When the window became empty. `None` while an entry is in flight, and before the first entry.
    pub fn empty_since(&self) -> Option<Instant> {
        let state = self.state.lock();
        state.left[0].filter(|_| state.entries.is_empty()).map(|(_, at)| at)
    }

    /// When entry `seq` left the window, if it is one of the last two that did.
    pub fn left_at(&self, seq: u64) -> Option<Instant> {
        self.state.lock().left.into_iter().flatten().find(|(left, _)| *left == seq).map(|(_, at)| at)
    }

    /// How long an entry usually stays in flight.
    pub fn commit_time(&self) -> Duration {
        self.state.lock().commit_time
    }

    /// Returns after a place is freed, even if that happened before the call. Only one task may wait here.
    pub async fn freed(&self) {
        self.freed.notified().await;
    }

    /// Returns when no entry is in flight.
    pub async fn emptied(&self) {
        while self.in_flight().0 > 0 {
            self.freed().await;
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut state = self.window.state.lock();
        let now = Instant::now();
        let at = state.entries.iter().position(|(entry, _)| entry.seq == self.seq);
        let (entry, entered) = at.and_then(|at| state.entries.remove(at)).expect("a place has its entry");
        state.bytes -= entry.bytes;
        state.left = [Some((self.seq, now)), state.left[0]];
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
        let first = enter(1, 7);
        let second = enter(2, 5);
        drop(first);
        window.freed().await;
        assert_eq!((window.in_flight(), window.oldest_seq(), window.empty_since()), ((1, 5), Some(2), None));
        drop(second);
        window.freed().await;
        assert_eq!(window.in_flight(), (0, 0));
        assert!(window.empty_since().is_some());
    }
}
