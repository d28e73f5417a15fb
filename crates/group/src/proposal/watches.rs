//! The keys that clients WATCH, on the leader of their group. Watches are not replicated.
//!
//! A watch breaks when a change to one of its keys is applied. Expiry and flushes need no notice here: EXEC also checks
//! that each key exists if and only if it did when it was watched. `group/replica/watching.rs` has that check.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use kvorum_keyspace::{Change, Event};
use parking_lot::{Mutex, MutexGuard};
use smallvec::SmallVec;

/// Changes that are looked up before others get a turn at the lock.
const CHANGES_AT_ONCE: usize = 256;

/// A tree, because a hash table would move all of its keys under the lock when it grows, and never shrink.
type WatchersByKey = BTreeMap<Bytes, SmallVec<Arc<Watcher>, 1>>;

/// The watches that are not broken yet, by key.
#[derive(Debug, Default)]
pub struct Watches(Mutex<WatchersByKey>);

/// What the keys of one WATCH command share.
#[derive(Debug)]
pub struct Watcher {
    pub database: u8,
    pub is_broken: AtomicBool,
}

/// What the finished requests of one evaluation change among the watched keys.
///
/// § This breaks no watch. An evaluation may be dropped and repeated, as for lack of memory, and its transactions would
/// then fail for their own writes.
#[derive(Debug, Default)]
pub(super) struct Foreseen {
    keys: HashSet<(u8, Bytes)>,
    swapped_databases: Vec<u8>,
    is_overflowed: bool,
}

impl Foreseen {
    pub fn note(&mut self, changes: Vec<Change>, watches: &Watches) {
        let mut watchers = watches.0.lock();
        for (count, change) in (1_usize..).zip(changes) {
            if count.is_multiple_of(CHANGES_AT_ONCE) {
                MutexGuard::bump(&mut watchers);
            }
            match change {
                Change::Key { event, database, key } if breaks_watches(event) && watchers.contains_key(&key) => {
                    self.keys.insert((database, key));
                }
                Change::Swapped(databases) => {
                    self.swapped_databases.retain(|database| !databases.contains(database));
                    self.swapped_databases.extend(databases);
                }
                Change::Overflowed => self.is_overflowed = true,
                Change::Key { .. } | Change::Flushed(_) => (),
            }
        }
    }

    pub fn changes(&self, key: &Bytes, database: u8) -> bool {
        self.is_overflowed || self.swapped_databases.contains(&database) || self.keys.contains(&(database, key.clone()))
    }
}

impl Watches {
    pub fn add(&self, key: Bytes, watcher: &Arc<Watcher>) {
        self.0.lock().entry(key).or_default().push(watcher.clone());
    }

    pub fn remove(&self, key: &[u8], watcher: &Arc<Watcher>) {
        retain(&mut self.0.lock(), key, |other| !Arc::ptr_eq(other, watcher));
    }

    pub fn is_in_use(&self) -> bool {
        !self.0.lock().is_empty()
    }

    /// Breaks the watches that these changes concern.
    pub fn note(&self, changes: &[Change]) {
        let mut watchers = self.0.lock();
        for (count, change) in (1_usize..).zip(changes) {
            if count.is_multiple_of(CHANGES_AT_ONCE) {
                MutexGuard::bump(&mut watchers);
            }
            match change {
                Change::Key { event, database, key } if breaks_watches(*event) => {
                    retain(&mut watchers, key, |watcher| !watcher.break_if_in(&[*database]));
                }
                Change::Swapped(databases) => watchers.retain(|_, of_key| {
                    of_key.retain(|watcher| !watcher.break_if_in(databases));
                    !of_key.is_empty()
                }),
                Change::Overflowed => {
                    std::mem::take(&mut *watchers)
                        .into_values()
                        .flatten()
                        .for_each(|watcher| watcher.is_broken.store(true, Ordering::Relaxed));
                }
                Change::Key { .. } | Change::Flushed(_) => (),
            }
        }
    }
}

impl Watcher {
    fn break_if_in(&self, databases: &[u8]) -> bool {
        let is_concerned = databases.contains(&self.database);
        self.is_broken.fetch_or(is_concerned, Ordering::Relaxed);
        is_concerned
    }
}

fn breaks_watches(event: Event) -> bool {
    event.is_modification() && event != Event::Expired
}

fn retain(watchers: &mut WatchersByKey, key: &[u8], is_kept: impl Fn(&Arc<Watcher>) -> bool) {
    let Some(of_key) = watchers.get_mut(key) else { return };
    of_key.retain(is_kept);
    if of_key.is_empty() {
        watchers.remove(key);
    }
}
