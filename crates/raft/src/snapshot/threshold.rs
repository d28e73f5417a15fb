//! How much a replica may log between two snapshots.
//!
//! A snapshot rewrites all of a group's data, so a fixed threshold would make a write's cost grow with the data. The
//! threshold is therefore the larger of `--log-bytes-max` and the size of a snapshot, and snapshots then write at most
//! as many bytes as the log. The price is disk space and a longer replay. A replica's log stays within twice its
//! threshold (`group/replica/maintenance.rs`).

use std::sync::atomic::{AtomicU64, Ordering};

/// A replica may keep one entry for this many bytes of its snapshot. Every entry in the log takes 32 bytes of memory,
/// so a log of tiny entries that is as large as the data would add a sixth to the node's memory. The earlier snapshot
/// costs little, since a synced entry writes a page of the disk whatever its size.
const SNAPSHOT_BYTES_PER_ENTRY: u64 = 2048;

/// The part of a replica's threshold that follows its data. It counts only where it exceeds `--log-bytes-max`.
#[derive(Debug)]
pub struct SnapshotThreshold {
    /// The size of the newest snapshot file, or 0 if there is none.
    file_bytes: AtomicU64,
    /// The highest threshold that the disk has space for; see [`DiskPlan`].
    cap_bytes: AtomicU64,
    bytes: AtomicU64,
}

/// The entries of a replica's log that are not purged.
#[derive(Debug, Clone, Copy)]
pub struct LogSize {
    pub bytes: u64,
    pub entry_count: u64,
}

/// Divides a node's disk between the logs of its replicas.
#[derive(Debug, Clone, Copy)]
pub struct DiskPlan {
    /// Free space above `--disk-free-min`.
    pub spare_bytes: u64,
    /// The size of the log's files.
    pub log_bytes: u64,
    pub log_bytes_max: u64,
    /// The data of all replicas.
    pub data_bytes: u64,
}

impl Default for SnapshotThreshold {
    fn default() -> Self {
        Self { file_bytes: 0.into(), cap_bytes: u64::MAX.into(), bytes: 0.into() }
    }
}

impl SnapshotThreshold {
    /// Records the size of a snapshot that was written, installed or found at the start.
    pub fn note_snapshot(&self, file_bytes: u64) {
        self.file_bytes.store(file_bytes, Ordering::Relaxed);
    }

    pub fn set_cap(&self, cap_bytes: u64) {
        self.cap_bytes.store(cap_bytes, Ordering::Relaxed);
    }

    /// The threshold if the entries are large. The next snapshot is taken to be as large as the last, unless the data
    /// has become smaller than that, as after a flush.
    pub fn bytes_max(&self, data_bytes: u64) -> u64 {
        self.file_bytes.load(Ordering::Relaxed).min(data_bytes).min(self.cap_bytes.load(Ordering::Relaxed))
    }

    /// Computes the threshold from the replica's present sizes.
    pub fn update(&self, data_bytes: u64, log: LogSize) {
        let entry_bytes = log.bytes.checked_div(log.entry_count).unwrap_or(u64::MAX).min(SNAPSHOT_BYTES_PER_ENTRY);
        self.bytes.store(self.bytes_max(data_bytes) / SNAPSHOT_BYTES_PER_ENTRY * entry_bytes, Ordering::Relaxed);
    }

    /// The result of the last `update`.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl DiskPlan {
    /// The highest threshold for a replica with `data_bytes` of data.
    ///
    /// § Free space caps the threshold, because a node that is short of space takes no snapshots of its own accord and
    /// may refuse writes. Even if every log reaches twice its threshold, a new snapshot of every replica must still fit
    /// above `--disk-free-min`. On a smaller disk the cap is 0, which leaves `--log-bytes-max`.
    pub fn cap_for(&self, data_bytes: u64) -> u64 {
        let share =
            u128::from(self.log_space_bytes() / 2) * u128::from(data_bytes) / u128::from(self.data_bytes.max(1));
        u64::try_from(share).unwrap_or(u64::MAX)
    }

    /// What all logs together may take.
    pub fn log_space_bytes(&self) -> u64 {
        if self.spare_bytes == 0 {
            return 0;
        }
        // The log overshoots its limit, because the limit is checked once a second and whole segments are deleted.
        let margin = self.log_bytes_max.saturating_mul(2).saturating_add(self.data_bytes / 4);
        self.spare_bytes.saturating_add(self.log_bytes).saturating_sub(self.data_bytes).saturating_sub(margin)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    #[test]
    fn the_threshold_is_the_size_of_a_snapshot_unless_data_disk_or_entries_are_small() {
        for (case, file, data, cap, entry_bytes, expected) in [
            ("no snapshot yet", 0, 900, 5000, 4096, 0),
            ("the usual case", 800, 900, 5000, 4096, 800),
            ("after a flush", 800, 10, 5000, 4096, 10),
            ("a small disk", 800, 900, 300, 4096, 300),
            ("tiny entries", 800, 900, 5000, 256, 100),
            ("an empty log", 800, 900, 5000, 0, 800),
        ] {
            let threshold = SnapshotThreshold::default();
            threshold.note_snapshot(file * MB);
            threshold.set_cap(cap * MB);
            threshold.update(data * MB, LogSize { bytes: entry_bytes * 7, entry_count: entry_bytes.min(7) });
            assert_eq!(threshold.bytes(), expected * MB, "{case}");
        }
    }

    #[test]
    fn full_logs_leave_disk_space_for_a_snapshot_of_every_replica() {
        let replicas = [800 * MB, 160 * MB, 0];
        let data_bytes: u64 = replicas.iter().sum();
        for disk_bytes in (1300..6000).step_by(100).map(|disk_bytes| disk_bytes * MB) {
            let caps_at = |log_bytes| {
                let plan =
                    DiskPlan { spare_bytes: disk_bytes - log_bytes, log_bytes, log_bytes_max: 10 * MB, data_bytes };
                replicas.map(|bytes| plan.cap_for(bytes))
            };
            let caps = caps_at(0);
            assert!(
                2 * caps.iter().sum::<u64>() + data_bytes + data_bytes / 4 + 20 * MB <= disk_bytes,
                "{disk_bytes}: {caps:?}"
            );
            assert!(caps[1] > 0 && caps[0] / caps[1] == 5, "in proportion to the data: {caps:?}");
            assert_eq!(caps_at(100 * MB), caps, "a growing log does not lower its own cap");
        }
    }

    #[test]
    fn a_disk_without_space_for_snapshots_allows_no_longer_log() {
        let cap = |spare_bytes, log_bytes| {
            DiskPlan { spare_bytes, log_bytes, log_bytes_max: 50, data_bytes: 800 }.cap_for(800)
        };
        assert_eq!([cap(500, 600), cap(0, 9000), cap(500, 800)], [0, 0, 100]);
        assert!(cap(u64::MAX, 1) > 1 << 60, "the free space is not known");
    }
}
