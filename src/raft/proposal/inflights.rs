//! Entries in flight under one leadership. Hot path.

use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::time::Instant;

/// One object per leadership: what a lost leadership left in flight is not in the way of the next.
#[derive(Debug, Default)]
pub struct Window {
    state: Mutex<State>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct State {
    in_flight: usize,
    bytes: usize,
    /// When an entry left last.
    left: Option<Instant>,
}

/// An entry's place; freed when dropped.
#[derive(Debug)]
pub struct Place {
    window: Arc<Window>,
    bytes: usize,
}

impl Window {
    /// For an entry of so many bytes.
    pub fn enter(self: &Arc<Self>, bytes: usize) -> Place {
        let mut state = self.state.lock();
        state.in_flight += 1;
        state.bytes += bytes;
        Place { window: Arc::clone(self), bytes }
    }

    /// Entries, and their bytes.
    pub fn in_flight(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.in_flight, state.bytes)
    }

    /// When an entry left last; `None` while any is in flight, or before the first.
    pub fn empty_since(&self) -> Option<Instant> {
        let state = self.state.lock();
        if state.in_flight == 0 { state.left } else { None }
    }

    /// Returns after a place is freed, also if that was before the call. For one waiter.
    pub async fn freed(&self) {
        self.freed.notified().await;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut state = self.window.state.lock();
        state.in_flight -= 1;
        state.bytes -= self.bytes;
        state.left = Some(Instant::now());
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
        let (first, second) = (window.enter(7), window.enter(5));
        drop(first);
        window.freed().await;
        assert_eq!((window.in_flight(), window.empty_since()), ((1, 5), None));
        drop(second);
        window.freed().await;
        assert_eq!(window.in_flight(), (0, 0));
        assert!(window.empty_since().is_some());
    }
}
