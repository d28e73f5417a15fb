//! Walks the keys of the groups that this node leads, when an operator asks about sizes.
//!
//! § A scan runs on a thread of its own, for a bounded time. It holds a key slot's read lock for one sub-table only,
//! and copies no value. It starts at a random key slot, so scans that run out of time see other keys.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_keyspace::{DATABASE_COUNT, Entry, Keyspace, ScanCursor};
use kvorum_protocol::slot::{KEY_SLOT_COUNT, KeySlot};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::random;
use kvorum_topology::GroupId;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::local_node::LocalNode;

/// How long a scan waits for those that others have asked for.
const TURN_WAIT_MAX: Duration = Duration::from_secs(6);
pub(super) const SCAN_WAIT_MAX: Duration = Duration::from_secs(10);
/// The scan looks at the clock after so many keys.
const KEYS_PER_STEP: usize = 256;

/// What is done with the keys of a scan.
pub(super) trait Visitor {
    /// Called under the lock, for a key that has not expired.
    fn visit(&mut self, key: &[u8], entry: &Entry<'_>);

    /// Called after some keys of `database`, outside the lock.
    fn end_step(&mut self, database: u8);

    /// Called after each database of each group. It has `factor` times as many keys as were scanned.
    fn end_part(&mut self, factor: f64);
}

/// How much one scan, or those of all servers, have seen.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Coverage {
    pub scanned_count: u64,
    /// The keys that the time did not suffice for.
    pub skipped_count: u64,
    pub(super) groups: Vec<GroupId>,
}

/// `None` if other scans have kept this one waiting for too long.
pub(super) async fn take_turn(turns: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    tokio::time::timeout(TURN_WAIT_MAX, turns.clone().acquire_owned()).await.ok()?.ok()
}

/// Scans on another thread, and gives the visitor back.
pub(super) async fn scan_led<V: Visitor + Send + 'static>(
    local: &LocalNode,
    mut visitor: V,
    time_max: Duration,
) -> Option<(V, Coverage)> {
    let groups = local.control.replicas.led_groups();
    let scan = move || {
        let keyspaces: Vec<_> = groups.iter().map(|group| (group.keyspace(), group.time().clock)).collect();
        let coverage = scan_all(&keyspaces, &mut visitor, time_max);
        (visitor, Coverage { groups: groups.iter().map(|group| group.id()).collect(), ..coverage })
    };
    kvorum_raft::blocking(scan).await.ok()
}

impl Coverage {
    pub(super) fn add(&mut self, other: Self) {
        self.scanned_count += other.scanned_count;
        self.skipped_count += other.skipped_count;
        self.groups.extend(other.groups);
    }

    /// The groups that no leader has scanned.
    pub fn missing_groups(&self, local: &LocalNode) -> Vec<u32> {
        let topology = local.control.replicas.topology();
        let is_missing = |group: &&GroupId| topology.is_in_use(**group) && !self.groups.contains(group);
        topology.groups().keys().filter(is_missing).map(|group| group.0).collect()
    }
}

/// Each database of each keyspace gets an equal share of the time that is left. Small ones go first, and so leave what
/// they do not need to the large ones. Each keyspace comes with its group's time.
pub(super) fn scan_all(
    keyspaces: &[(&Keyspace, Timestamp)],
    visitor: &mut impl Visitor,
    time_max: Duration,
) -> Coverage {
    let mut parts = Vec::new();
    for &(keyspace, now) in keyspaces {
        let counts = (0..=u8::MAX).take(DATABASE_COUNT).map(|number| (number, keyspace.key_counts(number).keys));
        parts
            .extend(counts.filter(|(_, count)| *count > 0).map(|(database, count)| (count, (keyspace, now), database)));
    }
    parts.sort_unstable_by_key(|(count, ..)| Reverse(*count));
    let began = Instant::now();
    let mut coverage = Coverage::default();
    while let Some((count, keyspace, database)) = parts.pop() {
        let share = time_max.saturating_sub(began.elapsed()) / (parts.len() as u32 + 1);
        let (scanned_count, is_whole) = scan(keyspace, database, visitor, Instant::now() + share);
        let skipped_count = if is_whole { 0 } else { count.saturating_sub(scanned_count) };
        visitor.end_part(1.0 + skipped_count as f64 / scanned_count.max(1) as f64);
        coverage.scanned_count += scanned_count;
        coverage.skipped_count += skipped_count;
    }
    coverage
}

/// Returns how many keys it has seen, and whether those were all.
fn scan(
    (keyspace, now): (&Keyspace, Timestamp),
    database: u8,
    visitor: &mut impl Visitor,
    deadline: Instant,
) -> (u64, bool) {
    let mut scanned_count = 0;
    let first = random::draw_u64() % KEY_SLOT_COUNT as u64;
    for key_slots in [first..KEY_SLOT_COUNT as u64, 0..first] {
        let is_wanted = |key_slot: KeySlot| key_slots.contains(&u64::from(key_slot.get()));
        let mut cursor = ScanCursor(key_slots.start << 32);
        loop {
            cursor = keyspace.scan_database(database, cursor, is_wanted, KEYS_PER_STEP, &mut |key, entry| {
                scanned_count += 1;
                if entry.expire_at().is_none_or(|at| at > now) {
                    visitor.visit(key, &entry);
                }
            });
            visitor.end_step(database);
            if cursor == ScanCursor::default() {
                break;
            }
            if Instant::now() >= deadline {
                return (scanned_count, false);
            }
        }
    }
    (scanned_count, true)
}
