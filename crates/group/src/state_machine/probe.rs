//! Lets a simulation read between the ops of an entry. It has one thread, so otherwise every entry would look atomic.

use std::cell::RefCell;

use kvorum_keyspace::{Keyspace, Time};
use kvorum_runtime::clock::Timestamp;

type Probe = Box<dyn FnMut(&Keyspace, Time)>;

thread_local! {
    static PROBE: RefCell<Option<Probe>> = const { RefCell::new(None) };
}

/// From now on this thread calls `probe` after each op that a leader applies from its own entries.
pub fn set_probe(probe: Option<Probe>) {
    PROBE.set(probe);
}

pub(super) fn call(keyspace: &Keyspace, stamp: Timestamp) {
    let time = Time::new(stamp, stamp);
    PROBE.with_borrow_mut(|probe| probe.iter_mut().for_each(|probe| probe(keyspace, time)));
}
