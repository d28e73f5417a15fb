//! Blocked clients of this node that have gone, and whose wait at another node's leader has not ended yet. Hot path.
//!
//! § Redis notices a closed socket before the next push, so a client that has gone takes no element. Here each client
//! has a channel of its own to the leader, which serves the channels in any order. So a write that is forwarded after
//! a departure first waits until the leader has ended the departed client's command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum_topology::{GroupId, NodeId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long a departure holds up writes. The leader usually confirms it within one commit.
const HOLD_MAX: Duration = Duration::from_secs(1);

/// A group, its leader, and the departure's number. Numbers ascend with time.
type Key = (GroupId, NodeId, u64);

#[derive(Debug, Default)]
pub(crate) struct Departures {
    state: Mutex<State>,
    /// Lets writes skip the lock while no departure is under way.
    is_in_use: AtomicBool,
}

/// Holds up later writes to its group and leader until it is dropped.
#[derive(Debug)]
pub(crate) struct Departure {
    departures: Arc<Departures>,
    key: Key,
    _held: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct State {
    /// When each departure stops holding up writes, and a channel that closes when it ends.
    under_way: BTreeMap<Key, (Instant, watch::Receiver<()>)>,
    next_number: u64,
}

impl Departures {
    pub fn begin(self: &Arc<Self>, group: GroupId, leader: NodeId) -> Departure {
        let (held, ended) = watch::channel(());
        let mut state = self.state.lock();
        let key = (group, leader, state.next_number);
        state.next_number += 1;
        state.under_way.insert(key, (Instant::now() + HOLD_MAX, ended));
        self.is_in_use.store(true, Ordering::Release);
        Departure { departures: self.clone(), key, _held: held }
    }

    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.is_in_use.load(Ordering::Acquire)
    }

    /// Waits for the departures from this group and leader that have begun so far. Later ones are not waited for, so
    /// a steady stream of them cannot starve a write. Cancel-safe.
    pub async fn wait(&self, group: GroupId, leader: NodeId) {
        let mut below = u64::MAX;
        while let Some((number, (limit, mut ended))) = self.newest_below((group, leader, below)) {
            // Older departures have reached their limits too.
            if tokio::time::timeout_at(limit, ended.changed()).await.is_err() {
                return;
            }
            below = number;
        }
    }

    fn newest_below(&self, end: Key) -> Option<(u64, (Instant, watch::Receiver<()>))> {
        let state = self.state.lock();
        state.under_way.range((end.0, end.1, 0)..end).next_back().map(|(key, held)| (key.2, held.clone()))
    }
}

impl Drop for Departure {
    fn drop(&mut self) {
        let mut state = self.departures.state.lock();
        state.under_way.remove(&self.key);
        self.departures.is_in_use.store(!state.under_way.is_empty(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::poll;
    use kvorum_topology::fixture_node;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_write_waits_for_the_earlier_departures_from_its_group_and_leader_but_not_for_ever() {
        let departures = Arc::new(Departures::default());
        let group = GroupId(1);
        let leader = fixture_node(1);
        let first = departures.begin(group, leader);
        let second = departures.begin(group, leader);
        assert!(poll!(pin!(departures.wait(GroupId(2), leader))).is_ready());
        assert!(poll!(pin!(departures.wait(group, fixture_node(2)))).is_ready());
        let mut write = pin!(departures.wait(group, leader));
        assert!(poll!(&mut write).is_pending());
        let later = departures.begin(group, leader);
        drop(second);
        assert!(poll!(&mut write).is_pending());
        drop(first);
        assert!(poll!(&mut write).is_ready());

        assert!(poll!(pin!(departures.wait(group, leader))).is_pending());
        tokio::time::advance(2 * HOLD_MAX).await;
        assert!(poll!(pin!(departures.wait(group, leader))).is_ready());
        drop(later);
        assert!(!departures.is_in_use());
    }
}
