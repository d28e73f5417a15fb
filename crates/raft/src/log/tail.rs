//! One replica's log after its purge point: the newest entries in memory, and the disk locations of the rest. Hot path.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::log::floors::Floor;
use crate::log::format::payload;
use crate::log::held::Held;
use crate::log::place::{Found, Place};
use crate::types::{Entry, LogId, StoredMembership, Vote};

/// Bytes charged per entry, in addition to its payload, while it is queued or read.
const ENTRY_OVERHEAD_BYTES: u64 = 64;
/// Bytes charged per entry, in addition to its payload, while the tail keeps the entry or its place. Without this
/// charge a log of tiny entries, such as a single client writes, would use several times its limit before a purge.
const KEPT_OVERHEAD_BYTES: u64 = 200;
const SHRUNK_ENTRIES_MIN: usize = 4096;
const _: () = assert!(size_of::<Kept>() == 32);
/// This many of the newest entries stay in memory until they are applied, even if they are large. A leader has fewer
/// in flight.
pub const LARGE_KEPT: usize = 8;
/// Bytes of payloads in memory above which only the newest large entry stays: a value may have 512 MB.
pub const LARGE_KEPT_BYTES: u64 = 64 << 20;
/// The allocator keeps blocks of these sizes in pages of 4 MiB.
const LARGE_PAGE_BLOCK_BYTES: RangeInclusive<usize> = (80 << 10)..=(512 << 10);
/// A defragmentation looks at so many entries, and copies at most so many.
const DEFRAGMENTED_ENTRIES_MAX: usize = 4096;
const COPIED_ENTRIES_MAX: usize = 32;

/// Bytes of payloads that a tail may keep in memory.
#[derive(Debug, Clone, Copy)]
pub struct Allowance {
    /// Above this, applied entries leave memory.
    pub applied_bytes: u64,
    /// Above this, all written entries leave memory, and apply reads them back.
    pub bytes: u64,
    /// Up to this, the newest large entries stay all the same. With 0, not even the last one does.
    pub large_bytes: u64,
}

#[derive(Clone, Default)]
pub struct Tail {
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    pub snapshot: Option<LogId>,
    pub floor: Floor,
    entries: VecDeque<Kept>,
    /// Total bytes of all entries purged so far, which is the base for `Kept::end`.
    purged_bytes: u64,
    /// How many of the oldest `entries` have left memory or never can.
    moved: usize,
    /// Bytes of the payloads in memory that can leave it once they are written.
    memory_bytes: u64,
    /// Entries before this index have been handed to apply.
    pub applied_end: u64,
    /// An entry was appended since the last call of `release_if_idle`.
    is_active: bool,
    /// A rewrite of all entries (`GroupLog::write_again`) is queued.
    pub is_written_again: bool,
    /// How many entries with a batch have been pushed.
    pub batch_count: u64,
}

/// An entry, with the running total of bytes through it, so that the size of any range is one subtraction.
#[derive(Clone)]
struct Kept {
    held: Held,
    end: u64,
}

/// An appended entry's index does not follow the log's last index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("entry {found} does not follow entry {last}")]
pub struct Gap {
    pub last: u64,
    pub found: u64,
}

pub fn entry_bytes(entry: &Entry) -> u64 {
    ENTRY_OVERHEAD_BYTES + payload(entry).len() as u64
}

pub fn found_bytes(found: &Found) -> u64 {
    match found {
        Found::Here(entry) => entry_bytes(entry),
        Found::Away { length, .. } => ENTRY_OVERHEAD_BYTES + *length as u64,
    }
}

impl Allowance {
    pub fn of(bytes: u64) -> Self {
        Self { applied_bytes: bytes, bytes, large_bytes: LARGE_KEPT_BYTES }
    }
}

impl Kept {
    fn log_id(&self) -> LogId {
        self.held.log_id()
    }
}

impl Tail {
    pub fn last(&self) -> Option<LogId> {
        self.entries.back().map(Kept::log_id).or(self.purged)
    }

    /// About how much memory the tail takes: the payloads that are not only on disk, and the index of all entries.
    pub fn resident_bytes(&self) -> u64 {
        self.memory_bytes + (self.entries.capacity() * size_of::<Kept>()) as u64
    }

    /// Bytes of the payloads that are in memory and can leave it.
    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// Bytes of all unpurged entries, in memory or on disk.
    pub fn bytes(&self) -> u64 {
        self.end() - self.purged_bytes
    }

    pub fn entry_count(&self) -> u64 {
        self.entries.len() as u64
    }

    /// Bytes of the entries that no snapshot covers.
    pub fn bytes_since_snapshot(&self) -> u64 {
        self.bytes_from(self.snapshot.map_or(0, |snapshot| snapshot.index + 1))
    }

    /// Bytes of the entries from `index` on.
    pub fn bytes_from(&self, index: u64) -> u64 {
        self.end() - self.end_of(index)
    }

    /// The index through which the log may be purged, keeping the newest `bytes` of the entries that the snapshot
    /// covers and dropping at most `entries` entries. `None` if there is nothing to purge.
    pub fn purgeable(&self, bytes: u64, entries: usize) -> Option<u64> {
        let first = self.first_index()?;
        let covered = self.snapshot?.index + 1;
        let keep_from = self.end_of(covered).saturating_sub(bytes);
        let count = self.entries.partition_point(|kept| kept.log_id().index < covered && kept.end <= keep_from);
        assert!(count == 0 || first + count as u64 <= covered, "a purge would go beyond the snapshot");
        (count > 0).then(|| first + count.min(entries) as u64 - 1)
    }

    /// Copies the newest payloads that lie in the allocator's largest pages, so that they come to share a few pages.
    /// Once the strings beside them have been evicted or spilled, 3 MB of entries can keep 40 MB resident.
    pub fn defragment(&mut self) {
        let newest = self.entries.iter_mut().rev().take(DEFRAGMENTED_ENTRIES_MAX);
        let payloads = newest.filter_map(|kept| Some(&mut kept.held.batch_mut()?.0));
        let scattered = payloads.filter(|bytes| LARGE_PAGE_BLOCK_BYTES.contains(&bytes.len()) && bytes.is_unique());
        scattered.take(COPIED_ENTRIES_MAX).for_each(|bytes| *bytes = Bytes::copy_from_slice(bytes));
    }

    fn end(&self) -> u64 {
        self.entries.back().map_or(self.purged_bytes, |kept| kept.end)
    }

    /// The running total of bytes before entry `index`.
    fn end_of(&self, index: u64) -> u64 {
        let Some(before) = index.checked_sub(1 + self.first_index().unwrap_or(0)) else { return self.purged_bytes };
        usize::try_from(before).ok().and_then(|before| self.entries.get(before)).map_or(self.end(), |kept| kept.end)
    }

    fn first_index(&self) -> Option<u64> {
        self.entries.front().map(|kept| kept.log_id().index)
    }

    fn last_here(&self) -> Option<u64> {
        self.entries.back().map(|kept| kept.log_id().index)
    }

    /// Index of the entry that comes next.
    fn next_index(&self) -> Option<u64> {
        self.last().map(|log_id| log_id.index + 1)
    }

    pub fn push(&mut self, entry: Entry) -> Result<(), Gap> {
        let found = entry.log_id.index;
        match self.next_index() {
            Some(next) if next != found => return Err(Gap { last: next.saturating_sub(1), found }),
            Some(_) | None => (),
        }
        let end = self.end() + KEPT_OVERHEAD_BYTES + payload(&entry).len() as u64;
        self.batch_count += u64::from(matches!(entry.payload, openraft::EntryPayload::Normal(_)));
        let kept = Kept { held: Held::queued(entry), end };
        self.memory_bytes += kept.held.memory_bytes();
        self.is_active = true;
        self.entries.push_back(kept);
        Ok(())
    }

    /// Records where an entry was written. With no place, the entry stays in memory. Does nothing if the entry has been
    /// purged or replaced meanwhile.
    pub fn written(&mut self, log_id: LogId, place: Option<Place>) {
        let Some(number) = self.first_index().and_then(|first| log_id.index.checked_sub(first)) else { return };
        let kept = usize::try_from(number).ok().and_then(|number| self.entries.get_mut(number));
        let Some(Kept { held, .. }) = kept.filter(|kept| kept.log_id() == log_id) else { return };
        self.memory_bytes -= held.memory_bytes();
        held.written(place);
        self.memory_bytes += held.memory_bytes();
    }

    /// Drops the payloads of the oldest written entries, at most `entries` of them, until the rest is within the
    /// allowance. They are read back if they are asked for.
    pub fn move_to_disk(&mut self, allowance: Allowance, entries: usize) {
        for _ in 0..entries {
            let Some(kept) = self.entries.get(self.moved) else { return };
            let is_applied = kept.log_id().index < self.applied_end;
            let large_kept = if self.memory_bytes > allowance.large_bytes {
                usize::from(allowance.large_bytes > 0)
            } else {
                LARGE_KEPT
            };
            let stays = if is_applied {
                self.memory_bytes <= allowance.applied_bytes
            } else {
                self.memory_bytes <= allowance.bytes
                    || (kept.held.is_in_parts() && self.entries.len() - self.moved <= large_kept)
            };
            if stays || kept.held.is_queued() {
                return;
            }
            if let Some(moved) = kept.held.moved(self.moved.checked_sub(1).map(|before| &self.entries[before].held)) {
                debug_assert_eq!(moved.log_id(), kept.log_id(), "an entry changes its id when it leaves memory");
                self.memory_bytes -= kept.held.memory_bytes();
                self.entries[self.moved].held = moved;
            }
            self.moved += 1;
        }
    }

    /// If nothing was appended since the last call, drops the payloads of up to `entries` applied entries, and frees
    /// the spare capacity that purged entries have left in the deque.
    pub fn release_if_idle(&mut self, entries: usize) {
        if std::mem::take(&mut self.is_active) {
            return;
        }
        self.move_to_disk(Allowance { applied_bytes: 0, ..Allowance::of(u64::MAX) }, entries);
        if self.entries.len() < self.entries.capacity() / 4 {
            self.entries.shrink_to(self.entries.len() * 2);
        }
    }

    /// Appends an entry during recovery. It replaces any earlier entry with the same or a higher index.
    pub fn replay(&mut self, entry: Entry) -> Result<(), Gap> {
        if self.purged.is_some_and(|purged| entry.log_id.index <= purged.index) {
            return Ok(());
        }
        self.truncate_from(entry.log_id.index);
        self.push(entry)
    }

    /// Like [`Self::replay`], for a large entry whose `length` bytes are only on disk.
    pub fn replay_parts(&mut self, log_id: LogId, length: usize, place: Place) -> Result<(), Gap> {
        self.replay(Entry { log_id, payload: openraft::EntryPayload::Normal(Default::default()) })?;
        if let Some(kept) = self.entries.back_mut().filter(|kept| kept.log_id() == log_id) {
            *kept = Kept { held: Held::Far(Box::new((log_id, length, place))), end: kept.end + length as u64 };
        }
        Ok(())
    }

    /// Drops entries from `index` on.
    pub fn truncate_from(&mut self, index: u64) {
        while self.last_here().is_some_and(|last| last >= index) {
            let dropped = self.entries.pop_back().expect("there is a last one");
            self.memory_bytes -= dropped.held.memory_bytes();
        }
        self.moved = self.moved.min(self.entries.len());
        self.assert_consistent();
    }

    /// Drops entries up to `log_id`.
    pub fn purge(&mut self, log_id: LogId) {
        while self.first_index().is_some_and(|first| first <= log_id.index) {
            let dropped = self.entries.pop_front().expect("there is a first one");
            self.purged_bytes = dropped.end;
            self.memory_bytes -= dropped.held.memory_bytes();
            self.moved = self.moved.saturating_sub(1);
        }
        // A log that was kept for a standby gives way when memory is short, and its index has to shrink with it.
        if self.entries.len().max(SHRUNK_ENTRIES_MIN) < self.entries.capacity() / 8 {
            self.entries.shrink_to(self.entries.capacity() / 4);
        }
        // At an equal index, the new log id replaces the one that recovery assumed for deleted segments.
        if self.purged.is_none_or(|purged| purged.index <= log_id.index) {
            self.purged = Some(log_id);
        }
        self.assert_consistent();
    }

    fn assert_consistent(&self) {
        let span = self.first_index().zip(self.last_here()).map_or(0, |(first, last)| last - first + 1);
        assert_eq!(span, self.entry_count(), "the log's indexes are not contiguous");
        assert!(self.moved <= self.entries.len(), "more entries have left memory than the log holds");
        assert!(!self.entries.is_empty() || self.memory_bytes == 0, "an empty log counts payload bytes");
    }

    /// The newest membership among the entries.
    pub fn last_membership(&self) -> Option<StoredMembership> {
        self.entries.iter().rev().find_map(|kept| kept.held.membership())
    }

    /// The entries in [start, end) that the tail holds.
    pub fn range(&self, start: u64, end: u64) -> impl Iterator<Item = Found> {
        let first = self.first_index().unwrap_or(0);
        let from = (start.max(first) - first) as usize;
        let to = (end.max(first) - first) as usize;
        let length = self.entries.len();
        self.entries.range(from.min(length)..to.clamp(from.min(length), length)).map(|kept| kept.held.found())
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::types::{Batch, LeaderId};

    const EACH: u64 = 1000;

    fn log_id(index: u64) -> LogId {
        LogId::new(LeaderId { term: 1, node_id: 1 }, index)
    }

    fn push(tail: &mut Tail, indexes: std::ops::Range<u64>) {
        for index in indexes {
            let bytes = Bytes::from(vec![0; (EACH - KEPT_OVERHEAD_BYTES) as usize]);
            let payload = EntryPayload::Normal(Batch(bytes));
            tail.push(Entry { log_id: log_id(index), payload }).expect("follows");
        }
    }

    #[test]
    fn bytes_since_the_snapshot_are_those_of_entries_behind_it() {
        let mut tail = Tail::default();
        push(&mut tail, 0..10);
        assert_eq!((tail.bytes(), tail.bytes_since_snapshot()), (10 * EACH, 10 * EACH));
        for (snapshot, since) in [(0, 9), (4, 5), (9, 0), (20, 0)] {
            tail.snapshot = Some(log_id(snapshot));
            assert_eq!(tail.bytes_since_snapshot(), since * EACH, "snapshot at {snapshot}");
        }
        tail.snapshot = Some(log_id(4));
        tail.purge(log_id(2));
        assert_eq!((tail.bytes(), tail.bytes_since_snapshot()), (7 * EACH, 5 * EACH));
        tail.truncate_from(8);
        push(&mut tail, 8..9);
        assert_eq!((tail.bytes(), tail.bytes_since_snapshot()), (6 * EACH, 4 * EACH));
        tail.purge(log_id(30));
        assert_eq!((tail.bytes(), tail.bytes_since_snapshot()), (0, 0));
    }

    #[test]
    fn a_defragmentation_copies_only_unshared_payloads_of_large_pages() {
        let mut tail = Tail::default();
        let shared = Bytes::from(vec![3; 100_000]);
        let payloads = [vec![0; 1000].into(), vec![1; 100_000].into(), vec![2; 1 << 20].into(), shared.clone()];
        for (index, bytes) in (0..).zip(payloads) {
            tail.push(Entry { log_id: log_id(index), payload: EntryPayload::Normal(Batch(bytes)) }).expect("follows");
        }
        let look = |tail: &mut Tail| -> Vec<_> {
            let batches = tail.entries.iter_mut().filter_map(|kept| kept.held.batch_mut());
            batches.map(|batch| (batch.0.as_ptr(), batch.0.to_vec())).collect()
        };
        let before = look(&mut tail);
        tail.defragment();
        let alike: Vec<_> =
            before.iter().zip(look(&mut tail)).map(|(old, new)| (old.0 == new.0, old.1 == new.1)).collect();
        assert_eq!(alike, [(true, true), (false, true), (true, true), (true, true)]);
    }

    #[test]
    fn of_the_newest_large_entries_as_many_stay_in_memory_as_fit() {
        let in_memory = |part: u64| {
            let mut tail = Tail::default();
            for index in 0..LARGE_KEPT as u64 + 4 {
                let payload = EntryPayload::Normal(Batch(Bytes::from(vec![0; (LARGE_KEPT_BYTES / part) as usize])));
                tail.push(Entry { log_id: log_id(index), payload }).expect("follows");
                tail.written(log_id(index), Some(Place::Parts([].into())));
                tail.move_to_disk(Allowance::of(0), 2);
            }
            tail.range(0, u64::MAX).filter(Found::is_here).count()
        };
        assert_eq!([64, 4, 1].map(in_memory), [LARGE_KEPT, 4, 1]);
    }

    #[test]
    fn an_idle_tail_keeps_only_what_is_not_applied() {
        let mut tail = Tail::default();
        push(&mut tail, 0..10);
        (0..10).for_each(|index| tail.written(log_id(index), Some(Place::Parts([].into()))));
        tail.applied_end = 7;
        let mut in_memory = || {
            tail.release_if_idle(100);
            tail.range(0, u64::MAX).filter(Found::is_here).count()
        };
        assert_eq!([in_memory(), in_memory()], [10, 3]);
    }

    #[test]
    fn what_a_snapshot_covers_may_go_but_for_its_newest_bytes() {
        let mut tail = Tail::default();
        push(&mut tail, 0..20);
        assert_eq!(tail.purgeable(0, 100), None, "there is no snapshot");
        tail.snapshot = Some(log_id(9));
        for (bytes, entries, last) in [
            (0, 100, Some(9)),
            (1, 100, Some(8)),
            (3 * EACH, 100, Some(6)),
            (3 * EACH, 2, Some(1)),
            (10 * EACH, 100, None),
            (u64::MAX, 100, None),
        ] {
            assert_eq!(tail.purgeable(bytes, entries), last, "{bytes} bytes, {entries} entries");
        }
        tail.purge(log_id(6));
        assert_eq!((tail.purgeable(3 * EACH, 100), tail.purgeable(EACH, 100)), (None, Some(8)));
        // A snapshot installed from the leader lies past every entry in the tail.
        tail.snapshot = Some(log_id(50));
        assert_eq!(tail.purgeable(3 * EACH, 100), Some(16));
    }
}
