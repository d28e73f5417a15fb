//! Finds the keys that take the most memory, when the status page asks. Each server scans the groups that it leads.

use std::time::Duration;

use bytes::Bytes;
use kvorum_command::acl::{DatabaseSet, Permissions};
use kvorum_keyspace::{Entry, ValueType};
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;

use crate::commands::info::key_scan::{Coverage, Visitor, scan_led, take_turn};
use crate::commands::info::key_surveys::{LISTED_KEYS_MAX, Survey};
use crate::shared::Diagnostics;
use crate::stats::KeyName;

const SCAN_TIME_MAX: Duration = Duration::from_secs(3);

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
    pub coverage: Coverage,
}

struct Finder {
    reader: Permissions,
    found: Scanned,
    candidates: Vec<(KeyName, ValueType, u64)>,
    /// § Only one such scan runs at a time, also if nobody waits for it any more.
    _turn: Option<OwnedSemaphorePermit>,
}

/// The largest keys that `reader` may read.
pub async fn largest_keys(reader: &Permissions, diagnostics: &Diagnostics<'_>) -> Scanned {
    let mut all = Scanned::default();
    let survey = Survey::Largest { reader: reader.encoded().clone() };
    for scanned in survey.ask_everywhere::<Scanned>(diagnostics).await.into_values() {
        scanned.keys.into_iter().for_each(|key| all.offer(key));
        all.coverage.add(scanned.coverage);
    }
    all
}

/// `None` if other scans have kept this one waiting for too long.
pub(super) async fn scan_here(diagnostics: &Diagnostics<'_>, reader: Bytes) -> Option<Scanned> {
    let finder = Finder::new(Permissions::decode(&reader), Some(take_turn(diagnostics.scanning_sizes).await?));
    let (finder, coverage) = scan_led(diagnostics.local, finder, SCAN_TIME_MAX).await?;
    Some(Scanned { coverage, ..finder.found })
}

impl Finder {
    fn new(reader: Permissions, turn: Option<OwnedSemaphorePermit>) -> Self {
        Self { reader, found: Scanned::default(), candidates: Vec::new(), _turn: turn }
    }
}

impl Visitor for Finder {
    fn visit(&mut self, key: &[u8], entry: &Entry<'_>) {
        let bytes = entry.memory_bytes() as u64;
        if bytes > self.found.bytes_min() {
            self.candidates.push((KeyName::new(key), entry.value_type(), bytes));
        }
    }

    fn end_step(&mut self, database: u8) {
        for (name, value_type, bytes) in self.candidates.drain(..) {
            if name.is_readable(&self.reader, DatabaseSet::of(database)) {
                self.found.offer(LargeKey { name, database, value_type: value_type.text().to_owned(), bytes });
            }
        }
    }

    fn end_part(&mut self, _: f64) {}
}

impl Scanned {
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
    use kvorum_keyspace::{Bucket, HashSecret, Keyspace, Position, SlotState, Value};
    use kvorum_protocol::slot::{KeySlot, Slot};
    use kvorum_runtime::clock::Timestamp;

    use super::*;
    use crate::commands::info::key_scan::scan_all;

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
            let mut finder = Finder::new(Permissions::new(b"default", &User::unrestricted()), None);
            let coverage = scan_all(&[(&keyspace, Timestamp(2))], &mut finder, time_max);
            Scanned { coverage, ..finder.found }
        });
        assert_eq!(
            (whole.coverage.scanned_count, whole.coverage.skipped_count, whole.keys.len()),
            (3000, 0, LISTED_KEYS_MAX)
        );
        let largest: Vec<_> = whole.keys[..2].iter().map(|key| (key.name.start(), key.database)).collect();
        assert_eq!(largest, [(&b"2000"[..], 1), (&b"1000"[..], 0)], "the expired key is left out");
        assert!(
            hasty.coverage.skipped_count > 1000 && hasty.coverage.scanned_count + hasty.coverage.skipped_count == 3000
        );
    }
}
