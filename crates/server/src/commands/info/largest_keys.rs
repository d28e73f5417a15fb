//! Finds the keys that take the most memory, when the status page asks. Each server scans the groups that it leads.
//!
//! § A scan runs on a thread of its own, one at a time, for a bounded time. It holds a key slot's read lock for one
//! sub-table only, and copies no value. It starts at a random key slot, so scans that run out of time see other keys.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_command::acl::{DatabaseSet, Permissions};
use kvorum_keyspace::{DATABASE_COUNT, Keyspace, ScanCursor};
use kvorum_protocol::slot::{KEY_SLOT_COUNT, KeySlot};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::random;
use kvorum_topology::GroupId;
use serde::{Deserialize, Serialize};

use crate::clients::Diagnostics;
use crate::commands::info::key_surveys::{LISTED_KEYS_MAX, Survey};
use crate::stats::KeyName;

const SCAN_TIME_MAX: Duration = Duration::from_secs(3);
/// How long a scan waits for those that others have asked for.
const TURN_WAIT_MAX: Duration = Duration::from_secs(6);
pub(super) const LARGEST_WAIT_MAX: Duration = Duration::from_secs(10);
/// The scan looks at the clock after so many keys.
const KEYS_PER_STEP: usize = 256;

#[derive(Debug, Serialize, Deserialize)]
pub struct LargeKey {
    pub name: KeyName,
    pub database: u8,
    pub value_type: String,
    /// As MEMORY USAGE gives it.
    pub bytes: u64,
}

/// What one scan, or those of all servers, have found.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Scanned {
    /// The largest first.
    pub keys: Vec<LargeKey>,
    pub scanned_count: u64,
    /// The keys that the time did not suffice for.
    pub skipped_count: u64,
    groups: Vec<GroupId>,
}

/// The largest keys that `reader` may read, and the groups that no leader has scanned.
pub async fn largest_keys(reader: &Permissions, diagnostics: &Diagnostics<'_>) -> (Scanned, Vec<GroupId>) {
    let mut all = Scanned::default();
    let survey = Survey::Largest { reader: reader.encoded().clone() };
    for scanned in survey.ask_everywhere::<Scanned>(diagnostics).await.into_values() {
        scanned.keys.into_iter().for_each(|key| all.offer(key));
        all.scanned_count += scanned.scanned_count;
        all.skipped_count += scanned.skipped_count;
        all.groups.extend(scanned.groups);
    }
    let topology = diagnostics.local.control.replicas.topology();
    let is_missing = |group: &GroupId| topology.is_in_use(*group) && !all.groups.contains(group);
    let missing = topology.groups().keys().copied().filter(is_missing).collect();
    (all, missing)
}

/// `None` if other scans have kept this one waiting for too long.
pub(super) async fn scan_here(diagnostics: &Diagnostics<'_>, reader: Bytes) -> Option<Scanned> {
    let turn =
        tokio::time::timeout(TURN_WAIT_MAX, diagnostics.scanning_sizes.clone().acquire_owned()).await.ok()?.ok()?;
    let groups = diagnostics.local.control.replicas.led_groups();
    let scan = move || {
        let _turn = turn;
        let reader = Permissions::decode(&reader);
        let mut scanned = Scanned::default();
        let keyspaces: Vec<_> = groups.iter().map(|group| (group.keyspace(), group.time().clock)).collect();
        scanned.scan_all(&keyspaces, &reader, SCAN_TIME_MAX);
        scanned.groups = groups.iter().map(|group| group.id()).collect();
        scanned
    };
    kvorum_raft::blocking(scan).await.ok()
}

impl Scanned {
    /// Each database of each keyspace gets an equal share of the time that is left. Small ones go first, and so leave
    /// what they do not need to the large ones. Each keyspace comes with its group's time.
    fn scan_all(&mut self, keyspaces: &[(&Keyspace, Timestamp)], reader: &Permissions, time_max: Duration) {
        let mut parts = Vec::new();
        for &(keyspace, now) in keyspaces {
            let counts = (0..=u8::MAX).take(DATABASE_COUNT).map(|number| (number, keyspace.key_counts(number).keys));
            parts.extend(
                counts.filter(|(_, count)| *count > 0).map(|(database, count)| (count, (keyspace, now), database)),
            );
        }
        parts.sort_unstable_by_key(|(count, ..)| Reverse(*count));
        let began = Instant::now();
        while let Some((count, keyspace, database)) = parts.pop() {
            let share = time_max.saturating_sub(began.elapsed()) / (parts.len() as u32 + 1);
            let before = self.scanned_count;
            if self.scan(keyspace, database, reader, Instant::now() + share).is_none() {
                self.skipped_count += count.saturating_sub(self.scanned_count - before);
            }
        }
    }

    /// `None` if the time has run out.
    fn scan(
        &mut self,
        (keyspace, now): (&Keyspace, Timestamp),
        database: u8,
        reader: &Permissions,
        deadline: Instant,
    ) -> Option<()> {
        let first = random::draw_u64() % KEY_SLOT_COUNT as u64;
        for key_slots in [first..KEY_SLOT_COUNT as u64, 0..first] {
            let is_wanted = |key_slot: KeySlot| key_slots.contains(&u64::from(key_slot.get()));
            let mut cursor = ScanCursor(key_slots.start << 32);
            loop {
                let bytes_min = self.bytes_min();
                let mut candidates = Vec::new();
                cursor = keyspace.scan_database(database, cursor, is_wanted, KEYS_PER_STEP, &mut |key, entry| {
                    self.scanned_count += 1;
                    let bytes = entry.memory_bytes() as u64;
                    if bytes > bytes_min && entry.expire_at().is_none_or(|at| at > now) {
                        candidates.push((KeyName::new(key), entry.value_type(), bytes));
                    }
                });
                // Patterns are matched outside the lock.
                candidates.retain(|(name, ..)| name.is_readable(reader, DatabaseSet::of(database)));
                for (name, value_type, bytes) in candidates {
                    self.offer(LargeKey { name, database, value_type: value_type.text().to_owned(), bytes });
                }
                if cursor == ScanCursor::default() {
                    break;
                }
                if Instant::now() >= deadline {
                    return None;
                }
            }
        }
        Some(())
    }

    /// A key must be larger than this to be listed.
    fn bytes_min(&self) -> u64 {
        self.keys.get(LISTED_KEYS_MAX - 1).map_or(0, |key| key.bytes)
    }

    /// A key may be found twice while its slot or its group's leadership moves.
    fn offer(&mut self, key: LargeKey) {
        if !self.keys.iter().any(|known| known.name == key.name && known.database == key.database) {
            self.keys.insert(self.keys.partition_point(|known| known.bytes >= key.bytes), key);
            self.keys.truncate(LISTED_KEYS_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_command::acl::User;
    use kvorum_keyspace::{Bucket, HashSecret, Position, SlotState, Value};
    use kvorum_protocol::slot::Slot;

    use super::*;

    #[test]
    fn a_scan_sees_each_key_once_or_says_how_many_it_has_skipped() {
        let keyspace = Keyspace::new(HashSecret([1, 2, 3, 4]));
        Slot::all().for_each(|slot| keyspace.set_state(slot, SlotState::Owned));
        for index in 1..=3000_u64 {
            let key = index.to_string();
            let value = vec![0; if index % 1000 == 0 { 10 * index as usize } else { 1 }];
            let database = (index / 2000) as u8;
            let expire_at = (index == 3000).then_some(Timestamp(1));
            let insert = |bucket: &mut Bucket| {
                bucket.database_mut(database).insert(key.as_bytes(), Value::Slice(&value), expire_at);
            };
            _ = keyspace.apply(KeySlot::of_key(key.as_bytes()), Position { index, op: 0 }, insert);
        }
        let [whole, hasty] = [Duration::from_secs(3600), Duration::ZERO].map(|time_max| {
            let mut scanned = Scanned::default();
            scanned.scan_all(
                &[(&keyspace, Timestamp(2))],
                &Permissions::new(b"default", &User::unrestricted()),
                time_max,
            );
            scanned
        });
        assert_eq!((whole.scanned_count, whole.skipped_count, whole.keys.len()), (3000, 0, LISTED_KEYS_MAX));
        let largest: Vec<_> = whole.keys[..2].iter().map(|key| (key.name.start(), key.database)).collect();
        assert_eq!(largest, [(&b"2000"[..], 1), (&b"1000"[..], 0)], "the expired key is left out");
        assert!(hasty.skipped_count > 1000 && hasty.scanned_count + hasty.skipped_count == 3000);
    }
}
