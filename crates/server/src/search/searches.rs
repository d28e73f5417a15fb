//! What a node keeps for `FT.*`: permits for index changes, statistics, and the cursors of aggregates.
//!
//! A cursor is the rest of a finished result. § Only the user who made it can read it, and only on this node. Cursors
//! count towards `maxmemory-clients`, but may fill only a part of that limit, because reading them needs memory too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use kvorum_command::IndexError;
use kvorum_control::plane::ControlPlane;
use kvorum_group::Group;
use kvorum_runtime::ledger::{Ledger, Part, Reservation};
use kvorum_runtime::random;
use kvorum_runtime::task;
use kvorum_search::{Definition, Table};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::clients::{Account, Budget, Buffer};
use crate::search::rows::SearchRows;

/// How many changes of index definitions one node proposes at a time. The topology keeps only the latest results
/// (*receipts*), and a result must not be displaced before its proposer has read it.
const CHANGING_MAX: usize = 2;
const CURSOR_COUNT_MAX: usize = 1024;
/// The most memory for all cursors of a node. `BUDGET_PART` and `FREE_PART` can lower it.
const CURSORS_BYTES_MAX: usize = 512 << 20;
/// Cursors may take `maxmemory-clients` divided by this.
const BUDGET_PART: usize = 2;
/// Cursors last for minutes, so they take at most the memory that would be free without them, divided by this.
const FREE_PART: usize = 4;
/// Ids stay below this, so that clients whose numbers are doubles send them back unchanged.
const CURSOR_ID_END: u64 = 1 << 53;

pub(crate) struct Searches {
    pub changing: Semaphore,
    pub ledger: Arc<Ledger>,
    pub rows: SearchRows,
    query_count: AtomicU64,
    query_micros: AtomicU64,
    cursors: Mutex<BTreeMap<u64, Idle>>,
    account: Account,
}

pub(crate) struct Cursor {
    pub table: Table,
    pub user: Bytes,
    pub definition: Arc<Definition>,
    /// How many rows a cursor read without COUNT returns.
    pub count: usize,
    pub idle_time_max: Duration,
}

struct Idle {
    cursor: Cursor,
    bytes: usize,
    since: Instant,
    _reservation: Reservation,
}

/// Statistics of the indexes of all replicas on this node, and of the queries that clients have sent to this node.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub struct SearchFigures {
    pub indexes: usize,
    pub documents: u64,
    pub bytes: u64,
    pub vector_bytes: u64,
    pub failures: u64,
    /// Keys that have changed and are not in their indexes yet.
    pub backlog_keys: u64,
    /// Key slots that have yet to be scanned, counted for each index.
    pub backlog_key_slots: u64,
    pub unlinked_vectors: u64,
    /// Suspended indexes, counted for each group.
    pub paused: u64,
    pub cursors: usize,
    pub cursor_bytes: usize,
    pub queries: u64,
    pub query_micros: u64,
}

impl SearchFigures {
    /// Adds another node's figures. All nodes have the same indexes.
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            indexes: self.indexes.max(other.indexes),
            documents: self.documents + other.documents,
            bytes: self.bytes + other.bytes,
            vector_bytes: self.vector_bytes + other.vector_bytes,
            failures: self.failures + other.failures,
            backlog_keys: self.backlog_keys + other.backlog_keys,
            backlog_key_slots: self.backlog_key_slots + other.backlog_key_slots,
            unlinked_vectors: self.unlinked_vectors + other.unlinked_vectors,
            paused: self.paused + other.paused,
            cursors: self.cursors + other.cursors,
            cursor_bytes: self.cursor_bytes + other.cursor_bytes,
            queries: self.queries + other.queries,
            query_micros: self.query_micros + other.query_micros,
        }
    }
}

impl std::fmt::Debug for Searches {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Searches").finish_non_exhaustive()
    }
}

impl Searches {
    pub(crate) fn new(budget: Arc<Budget>, ledger: Arc<Ledger>) -> Self {
        Self {
            changing: Semaphore::new(CHANGING_MAX),
            rows: SearchRows::new(ledger.clone()),
            ledger,
            query_count: AtomicU64::new(0),
            query_micros: AtomicU64::new(0),
            cursors: Mutex::default(),
            account: Account::local(budget),
        }
    }

    pub fn count_queries(&self, count: usize, took: Duration) {
        self.query_count.fetch_add(count as u64, Relaxed);
        self.query_micros.fetch_add(u64::try_from(took.as_micros()).unwrap_or(0), Relaxed);
    }

    /// Keeps a new cursor, and returns its id.
    pub fn open_cursor(&self, cursor: Cursor) -> Result<u64, IndexError> {
        let free_bytes = usize::try_from(self.ledger.balance().free_bytes).unwrap_or(0) + self.account.bytes();
        let bytes_max =
            CURSORS_BYTES_MAX.min(self.account.budget().bytes_max() / BUDGET_PART).min(free_bytes / FREE_PART);
        let bytes = cursor.table.bytes() as usize;
        let mut cursors = self.cursors.lock();
        if cursors.len() >= CURSOR_COUNT_MAX {
            return Err(IndexError::TooManyCursors(CURSOR_COUNT_MAX));
        } else if self.account.bytes() + bytes > bytes_max {
            return Err(IndexError::CursorsTooLarge(bytes_max));
        }
        let mut ids = std::iter::repeat_with(|| random::draw_u64() % CURSOR_ID_END);
        let id = ids.find(|id| *id != 0 && !cursors.contains_key(id)).expect("the draws never end");
        self.account.add(Buffer::Replies, bytes);
        cursors.insert(id, Idle::new(cursor, &self.ledger));
        Ok(id)
    }

    /// Removes the cursor, if it is this user's and belongs to an index with this name and these prefixes.
    pub fn take_cursor(&self, id: u64, user: &[u8], definition: &Definition) -> Option<Cursor> {
        let mut cursors = self.cursors.lock();
        let Cursor { user: owner, definition: own, .. } = &cursors.get(&id)?.cursor;
        if *owner != user || own.name != definition.name || own.prefixes != definition.prefixes {
            return None;
        }
        let idle = cursors.remove(&id)?;
        self.account.set(Buffer::Replies, self.account.bytes() - idle.bytes);
        (!idle.has_expired()).then_some(idle.cursor)
    }

    /// Keeps a cursor again after a read.
    pub fn put_back_cursor(&self, id: u64, cursor: Cursor) {
        let bytes = cursor.table.bytes() as usize;
        let mut cursors = self.cursors.lock();
        self.account.add(Buffer::Replies, bytes);
        cursors.insert(id, Idle::new(cursor, &self.ledger));
    }

    /// Called every second: drops the cursors that have been idle for too long.
    pub fn expire_cursors(&self) {
        let mut cursors = self.cursors.lock();
        let expired: Vec<_> = cursors.extract_if(.., |_, idle| idle.has_expired()).collect();
        if !expired.is_empty() {
            self.account.set(Buffer::Replies, cursors.values().map(|idle| idle.bytes).sum());
            task::drop_elsewhere(expired);
        }
    }

    pub fn figures(&self, control: &ControlPlane) -> SearchFigures {
        self.figures_of(control.replicas.groups(), control)
    }

    /// Like [`Self::figures`], without the replicas that follow.
    pub fn led_figures(&self, control: &ControlPlane) -> SearchFigures {
        self.figures_of(control.replicas.led_groups(), control)
    }

    fn figures_of(&self, groups: Vec<Arc<Group>>, control: &ControlPlane) -> SearchFigures {
        let mut all = SearchFigures {
            indexes: control.replicas.newest_topology().indexes().iter().len(),
            cursors: self.cursors.lock().len(),
            cursor_bytes: self.account.bytes(),
            queries: self.query_count.load(Relaxed),
            query_micros: self.query_micros.load(Relaxed),
            ..SearchFigures::default()
        };
        for group in groups {
            let indexes = group.index_figures();
            // A group has one set of changed keys for all its indexes.
            all.backlog_keys += indexes.iter().map(|index| index.dirty_key_count as u64).max().unwrap_or(0);
            for index in indexes {
                all.documents += index.stats.documents;
                all.bytes += index.bytes;
                all.vector_bytes += index.stats.vector_bytes;
                all.failures += index.stats.failures;
                all.unlinked_vectors += index.stats.unlinked_vectors;
                all.backlog_key_slots += index.stale_bucket_count as u64;
                all.paused += u64::from(index.is_suspended);
            }
        }
        all
    }
}

impl Idle {
    fn new(cursor: Cursor, ledger: &Arc<Ledger>) -> Self {
        let bytes = cursor.table.bytes();
        let mut reservation = Reservation::new(ledger, Part::Search);
        reservation.record(bytes);
        Self { cursor, bytes: bytes as usize, since: Instant::now(), _reservation: reservation }
    }

    fn has_expired(&self) -> bool {
        self.since.elapsed() > self.cursor.idle_time_max
    }
}
