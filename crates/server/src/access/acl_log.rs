//! ACL LOG: the latest failed logins and refused requests of this node's clients, newest first.

use std::collections::VecDeque;

use kvorum_command::Denial;
use kvorum_runtime::clock::Timestamp;
use parking_lot::Mutex;

/// A denial is added to an equal one among so many of the newest entries, if that was updated within a minute.
const MERGE_COUNT_MAX: usize = 10;
const MERGE_MS_MAX: i64 = 60_000;
/// Entries kept whatever `acllog-max-len` says.
const ENTRY_COUNT_MAX: usize = 10_000;

/// Where the refused command was.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DenialContext {
    TopLevel,
    Transaction,
    Script,
}

#[derive(Debug, Clone)]
pub struct AclEntry {
    pub id: u64,
    pub denial: Denial,
    pub context: DenialContext,
    pub count: u64,
    pub created: Timestamp,
    pub updated: Timestamp,
    /// The latest client, as a line of CLIENT LIST.
    pub client: Vec<u8>,
}

#[derive(Debug, Default)]
pub struct AclLog(Mutex<Ring>);

#[derive(Debug, Default)]
struct Ring {
    entries: VecDeque<AclEntry>,
    next_id: u64,
}

impl AclLog {
    pub fn push(&self, denial: &Denial, count: u64, context: DenialContext, client: Vec<u8>, entry_count_max: usize) {
        let mut ring = self.0.lock();
        let now = Timestamp::wall_now();
        let equal = ring.entries.iter().take(MERGE_COUNT_MAX).position(|entry| {
            entry.denial == *denial && entry.context == context && now.as_ms() - entry.updated.as_ms() <= MERGE_MS_MAX
        });
        let entry = match equal.and_then(|index| ring.entries.remove(index)) {
            Some(earlier) => AclEntry { count: earlier.count + count, updated: now, client, ..earlier },
            None => {
                let id = ring.next_id;
                ring.next_id += 1;
                AclEntry { id, denial: denial.clone(), context, count, created: now, updated: now, client }
            }
        };
        ring.entries.push_front(entry);
        ring.entries.truncate(entry_count_max.min(ENTRY_COUNT_MAX));
    }

    pub fn newest(&self, count: usize) -> Vec<AclEntry> {
        self.0.lock().entries.iter().take(count).cloned().collect()
    }

    pub fn reset(&self) {
        self.0.lock().entries.clear();
    }
}

impl DenialContext {
    /// As ACL LOG prints it.
    pub fn text(self) -> &'static str {
        match self {
            Self::TopLevel => "toplevel",
            Self::Transaction => "multi",
            Self::Script => "lua",
        }
    }
}
