//! Makes the groups that one node leads propose at the same time. Hot path.
//!
//! Entries that are proposed together share a write to each peer and a sync on each node. Left alone, the groups drift
//! apart and each entry pays for its own. So a small entry waits until the node's entries in flight are done, and all
//! groups that waited start the next cycle together. A node that writes to one group only never waits here.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kvorum_topology::GroupId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The longest that an entry waits for those of other groups.
const WAIT_MAX: Duration = Duration::from_millis(2);
/// Groups keep in step for this long after two different ones have proposed.
const SHARED_FOR: Duration = Duration::from_millis(50);

/// The proposal cycle that all data groups of a node share.
#[derive(Debug, Default)]
pub struct Cycle {
    state: Mutex<State>,
    ended: Notify,
}

#[derive(Debug, Default)]
struct State {
    number: u64,
    /// Entries in flight that were proposed in this cycle.
    in_flight: usize,
    last_group: Option<GroupId>,
    shared_until: Option<Instant>,
}

/// An entry's part in a cycle, which lasts until this is dropped.
#[derive(Debug)]
pub struct Ticket {
    cycle: Arc<Cycle>,
    number: u64,
}

impl Cycle {
    /// Counts an entry that `group` proposes now.
    pub fn enter(self: &Arc<Self>, group: GroupId) -> Ticket {
        let mut state = self.state.lock();
        if state.last_group.replace(group).is_some_and(|last| last != group) {
            state.shared_until = Some(Instant::now() + SHARED_FOR);
        }
        state.in_flight += 1;
        Ticket { cycle: self.clone(), number: state.number }
    }

    /// Returns when the next cycle begins.
    pub async fn next(&self) {
        // Create the future before reading the state, so that the cycle's end cannot be missed.
        let ended = pin!(self.ended.notified());
        let running = {
            let state = self.state.lock();
            if state.shared_until.is_none_or(|until| until <= Instant::now()) {
                return;
            }
            (state.in_flight > 0).then_some(state.number)
        };
        // § A group without a quorum keeps its entries in flight. It may delay the other groups once, not every time.
        if let Some(number) = running
            && tokio::time::timeout(WAIT_MAX, ended).await.is_err()
        {
            self.end_if(number, |_| true);
        }
        // Yield, so that connections that are ready can submit their requests first.
        tokio::task::yield_now().await;
    }

    fn end_if(&self, number: u64, is_over: impl FnOnce(&mut State) -> bool) {
        let mut state = self.state.lock();
        if state.number == number && is_over(&mut state) {
            state.number = number + 1;
            state.in_flight = 0;
            drop(state);
            self.ended.notify_waiters();
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.cycle.end_if(self.number, |state| {
            state.in_flight -= 1;
            state.in_flight == 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn wait_of(cycle: &Cycle) -> Duration {
        let began = Instant::now();
        cycle.next().await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_alone_never_waits() {
        let cycle = Arc::new(Cycle::default());
        drop(cycle.enter(GroupId(2)));
        drop(cycle.enter(GroupId(1)));
        tokio::time::sleep(SHARED_FOR).await;
        let _in_flight = cycle.enter(GroupId(1));
        assert_eq!(wait_of(&cycle).await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_waits_for_the_last_one_in_flight() {
        let cycle = Arc::new(Cycle::default());
        let first = cycle.enter(GroupId(1));
        let second = cycle.enter(GroupId(2));
        let commit = async {
            drop(first);
            tokio::time::sleep(WAIT_MAX / 2).await;
            drop(second);
        };
        assert_eq!(tokio::join!(wait_of(&cycle), commit).0, WAIT_MAX / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_group_delays_the_others_once() {
        let cycle = Arc::new(Cycle::default());
        let stuck = cycle.enter(GroupId(1));
        drop(cycle.enter(GroupId(2)));
        assert_eq!(wait_of(&cycle).await, WAIT_MAX);
        assert_eq!(wait_of(&cycle).await, Duration::ZERO);
        let _later = cycle.enter(GroupId(2));
        drop(stuck);
        assert_eq!(wait_of(&cycle).await, WAIT_MAX, "an entry of an earlier cycle does not end this one");
    }
}
