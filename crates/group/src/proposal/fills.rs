//! The fills that a leader has acknowledged and not yet applied. `proposer/early_fills.rs` makes them. Hot path.
//!
//! Whatever goes through the log comes behind these fills anyway. This table is for the reads that do not.
//!
//! * § A fill enters the table before its acknowledgement, and leaves only once its effect is visible or it is dropped.
//! * § Each read looks at the table before it looks at the data. If it finds its key, it is answered in log order.
//! * § A read of keys that it does not name waits for all fills (`Group::await_fills`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use kvorum_command::Target;
use kvorum_protocol::Args;
use kvorum_runtime::metrics::Counter;
use kvorum_runtime::planted::{self, Bug};
use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::outcomes::CallOutcome;

/// With some hundred fills in the table, about one read in fifty gets past this many counters and takes the lock.
const FILTER_LEN: usize = 16 << 10;

/// Stands for a key in any database. A collision only makes a read wait, or a fill ordinary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyHash(u64);

pub(crate) type KeyHashes = SmallVec<KeyHash, 4>;

#[derive(Debug)]
pub(crate) struct Fills {
    count: AtomicUsize,
    /// How many of `keys` have each remainder. Made for the first fill.
    filter: OnceLock<Box<[AtomicU16]>>,
    keys: Mutex<BTreeSet<KeyHash>>,
    dropped_fills: Counter,
}

/// What a chunk that was acknowledged early carries into the log. Its keys leave the table when it is dropped.
#[derive(Debug)]
pub(crate) struct EarlyAnswer {
    fills: Arc<Fills>,
    keys: KeyHashes,
    /// The replies, if the chunk is a forwarded call's.
    pub outcome: Option<CallOutcome>,
    pub is_applied: bool,
}

impl KeyHash {
    pub fn of(key: &[u8]) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64(key))
    }

    fn remainder(self) -> usize {
        self.0 as usize % FILTER_LEN
    }
}

impl Fills {
    pub fn new(dropped_fills: Counter) -> Self {
        Self { count: AtomicUsize::new(0), filter: OnceLock::new(), keys: Mutex::default(), dropped_fills }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count.load(Ordering::Acquire) == 0
    }

    pub fn has(&self, key: KeyHash) -> bool {
        let may_have = self.filter.get().is_some_and(|filter| filter[key.remainder()].load(Ordering::Acquire) > 0);
        may_have && self.keys.lock().contains(&key)
    }

    /// Whether the read may look at a key of the table.
    #[inline]
    pub fn delay(&self, target: Target, args: &Args<'_>) -> bool {
        !self.is_empty()
            && !planted::is(Bug::ReadMissesFill)
            && target.read_keys(args).is_none_or(|mut keys| keys.any(|key| self.has(KeyHash::of(key))))
    }

    /// § The keys must differ from each other and from those in the table.
    pub fn enter(self: &Arc<Self>, keys: KeyHashes, outcome: Option<CallOutcome>) -> EarlyAnswer {
        let filter = self.filter.get_or_init(|| (0..FILTER_LEN).map(|_| AtomicU16::new(0)).collect());
        let mut listed = self.keys.lock();
        for key in &keys {
            assert!(listed.insert(*key), "a key is filled twice");
            filter[key.remainder()].fetch_add(1, Ordering::Release);
        }
        self.count.store(listed.len(), Ordering::Release);
        EarlyAnswer { fills: self.clone(), keys, outcome, is_applied: false }
    }
}

impl Drop for EarlyAnswer {
    fn drop(&mut self) {
        let Fills { count, filter, keys, .. } = &*self.fills;
        let filter = filter.get().expect("the keys have entered");
        let mut listed = keys.lock();
        for key in &self.keys {
            listed.remove(key);
            filter[key.remainder()].fetch_sub(1, Ordering::Release);
        }
        count.store(listed.len(), Ordering::Release);
        if !self.is_applied {
            self.fills.dropped_fills.increment(self.keys.len() as u64);
        }
    }
}
