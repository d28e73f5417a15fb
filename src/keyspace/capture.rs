//! Capturing a keyspace for a snapshot, bucket by bucket, while ops are being applied.
//!
//! § Replay skips an op by its buckets' positions. An op whose effect on one bucket depends on another cannot be
//! replayed if the snapshot has one of them from before it and the other from after it. So if a snapshot has captured
//! any bucket of such an op, it captures the others before the op changes them.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::keyspace::bucket::Bucket;
use crate::keyspace::export::BucketExport;
use crate::keyspace::store::Keyspace;
use crate::planted::{self, Bug};
use crate::slot::KeySlot;

/// The snapshots that are being built. Its lock is taken after the buckets' locks.
#[derive(Debug, Default)]
pub struct Captures(Mutex<BTreeMap<u64, Progress>>);

#[derive(Debug, Default)]
struct Progress {
    /// The buckets below this index have been captured in their turn.
    next: usize,
    /// Buckets that were captured before their turn.
    early: BTreeMap<KeySlot, BucketExport>,
}

/// Yields every bucket once. Dropping it forgets what it has captured.
#[derive(Debug)]
pub struct SnapshotCapture<'a> {
    keyspace: &'a Keyspace,
    id: u64,
    next: u16,
}

impl Keyspace {
    pub fn begin_snapshot(&self) -> SnapshotCapture<'_> {
        let mut builds = self.captures.0.lock();
        let id = builds.last_key_value().map_or(0, |(id, _)| id + 1);
        builds.insert(id, Progress::default());
        SnapshotCapture { keyspace: self, id, next: 0 }
    }
}

impl Captures {
    /// To be called with the write locks of all the op's buckets, before its first change.
    pub(super) fn before_joint_change<'a>(&self, buckets: impl Iterator<Item = &'a Bucket> + Clone) {
        for Progress { next, early } in self.0.lock().values_mut() {
            let is_captured = |bucket: &Bucket| bucket.key_slot.index() < *next || early.contains_key(&bucket.key_slot);
            if buckets.clone().any(is_captured) && !planted::is(Bug::JointOpSkipsCapture) {
                for bucket in buckets.clone().filter(|bucket| bucket.key_slot.index() >= *next) {
                    early.entry(bucket.key_slot).or_insert_with(|| BucketExport::of(bucket));
                }
            }
        }
    }
}

impl Iterator for SnapshotCapture<'_> {
    type Item = BucketExport;

    fn next(&mut self) -> Option<BucketExport> {
        let key_slot = KeySlot::new(self.next)?;
        self.next += 1;
        self.keyspace.read(key_slot, |bucket| {
            let mut builds = self.keyspace.captures.0.lock();
            let progress = builds.get_mut(&self.id).expect("only dropping the capture removes its progress");
            progress.next = key_slot.index() + 1;
            Some(progress.early.remove(&key_slot).unwrap_or_else(|| BucketExport::of(bucket)))
        })
    }
}

impl Drop for SnapshotCapture<'_> {
    fn drop(&mut self) {
        // Freed after the lock is released.
        let _progress = self.keyspace.captures.0.lock().remove(&self.id);
    }
}
