//! A connection's side of WATCH. `group/proposal/watches.rs` has the group's side.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kvorum_keyspace::{Listening, Lookup, SlotState};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::planted::{self, Bug};

use crate::proposal::{Evaluation, Halt, Watcher};
use crate::replica::handle::Group;
use crate::state_machine::GroupState;

/// The keys of one WATCH command. Dropping it ends the watch.
#[derive(Debug)]
pub struct Watch {
    /// Weak, because an idle client must not keep the data of a replica that has left this node.
    state: Weak<GroupState>,
    leadership: Option<(u64, u64)>,
    departures: u64,
    watcher: Arc<Watcher>,
    /// The watched keys, each with whether it existed when the watch began.
    keys: Vec<(Bytes, bool)>,
    _listening: Listening,
}

impl Group {
    /// Starts watching `keys`. § Call this like a read: under the lease, or after a ReadIndex.
    pub fn watch(&self, keys: &[Bytes], database: u8) -> Watch {
        let leadership = self.leadership();
        let departures = self.departures();
        let time = self.time();
        let watcher = Arc::new(Watcher { database, is_broken: AtomicBool::new(false) });
        // § Listen and register before reading a key, so that no change in between is missed.
        let listening = self.keyspace().listen();
        let register = |key: &Bytes| {
            self.state.watches.add(key.clone(), &watcher);
            let exists = self.keyspace().read(KeySlot::of_key(key), |bucket| {
                watcher.is_broken.fetch_or(bucket.state() != SlotState::Owned, Ordering::Relaxed);
                // A key that is due by the clock is gone at the stamp of any later entry.
                bucket.database(database).is_some_and(|bucket| matches!(bucket.peek(key, time), Lookup::Hit(_)))
            });
            (key.clone(), exists)
        };
        let keys = keys.iter().map(register).collect();
        Watch { state: Arc::downgrade(&self.state), leadership, departures, watcher, keys, _listening: listening }
    }
}

impl Watch {
    /// § Whether `group` is the replica that has seen all changes since the watch began: under another leader, or while
    /// a slot was in another group, a key may have changed unseen.
    pub fn is_kept_by(&self, group: &Group) -> bool {
        let has_led_since = group.leadership() == self.leadership || planted::is(Bug::WatchOutlivesLeadership);
        std::ptr::eq(self.state.as_ptr(), &raw const *group.state)
            && has_led_since
            && group.departures() == self.departures
    }

    /// Whether none of the keys has been written, evicted, flushed or has expired, up to this point of the evaluation.
    pub fn holds(&self, group: &Group, evaluation: &mut Evaluation<'_>) -> Result<bool, Halt> {
        if !self.is_kept_by(group) || self.is_broken() {
            return Ok(false);
        }
        for (key, existed) in &self.keys {
            let database = self.watcher.database;
            if evaluation.has_changed(key, database) || evaluation.exists(key, database)? != *existed {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub fn is_broken(&self) -> bool {
        self.watcher.is_broken.load(Ordering::Relaxed)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(state) = self.state.upgrade() {
            self.keys.iter().for_each(|(key, _)| state.watches.remove(key, &self.watcher));
        }
    }
}
