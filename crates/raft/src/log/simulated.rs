//! A log without threads, on a disk in memory, for the simulation.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kvorum_runtime::random::simulated::Chance;
use kvorum_topology::NodeId;

use super::disk::Disk;
use super::durable_lsn;
use super::error::LogError;
use super::format::{BATCH_HEADER_BYTES, Record, SEGMENT_HEADER_BYTES, read_batch_header, take_record};
use super::memory_disk::{Fault, MemoryDisk};
use super::node_log::{LogOptions, NodeLog, Recovered};
use super::recover::replay;
use super::starts::Starts;
use super::writer::Writer;

const DIRECTORY: &str = "/log";

/// One simulated machine's disk, which outlives the machine's processes.
#[derive(Default)]
pub struct SimulatedLog {
    disk: MemoryDisk,
    /// How many times the machine has rebooted.
    boots: u64,
}

pub struct SimulatedWriter(Writer);

impl SimulatedLog {
    /// The disk as the current process sees it.
    pub fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.disk.clone())
    }

    pub fn open(&self, options: LogOptions) -> Result<(NodeLog, Recovered, SimulatedWriter), LogError> {
        let boot_id = self.boots.to_le_bytes().to_vec();
        let (log, recovered, writer) = NodeLog::recover(self.disk(), Path::new(DIRECTORY), options, boot_id, None)?;
        Ok((log, recovered, SimulatedWriter(writer)))
    }

    /// One of the next operations fails.
    pub fn fail_soon(&self, chance: &mut Chance) {
        let operation = self.disk.operations() + 1 + chance.below(40);
        self.disk.fail_at(operation, Fault::Error(io::ErrorKind::Other));
    }

    /// Leaves little free space, and makes a few consecutive operations fail soon with a full disk, even in
    /// preallocated space.
    pub fn fill(&self, chance: &mut Chance) {
        self.disk.limit_free(Some(chance.below(64 << 10) as usize));
        let operation = self.disk.operations() + 1 + chance.below(40);
        self.disk.fail_at(operation, Fault::Full(1 + chance.below(4)));
    }

    pub fn empty(&self) {
        self.disk.limit_free(None);
    }

    /// Simulates a process crash. Everything that the process wrote survives.
    pub fn kill(&mut self) {
        self.disk = self.disk.after_kill();
    }

    /// A snapshot of the volume, as it is now.
    pub fn snapshot(&self) -> Self {
        Self { disk: self.disk.after_kill(), boots: self.boots }
    }

    /// The same files, copied to another volume.
    pub fn copied(&self) -> Self {
        Self { disk: self.disk.copied(), boots: self.boots }
    }

    /// Whether this disk remembers a start of `node` that is unknown to `other`, which is a disk of that node.
    pub fn remembers_start_beyond(&self, node: NodeId, other: &Self) -> bool {
        let starts = |log: &Self| Starts::read(log.disk(), Path::new(DIRECTORY)).expect("reading never fails").0;
        !starts(other).admit(starts(self).of_peer(node).remembered)
    }

    /// The LSN of the last batch that is written.
    pub fn last_lsn(&self) -> u64 {
        replay(&self.disk.after_kill(), Path::new(DIRECTORY), 0, &[]).expect("the log is sound").end.lsn
    }

    /// Changes one byte of each batch after `lsn`, while no process runs, as if the durable LSN had not been noted for
    /// them. Returns false, and changes nothing, if there is no such batch or recovery could tell that they were
    /// durable.
    pub fn damage_after(&mut self, lsn: u64, chance: &mut Chance) -> bool {
        let directory = Path::new(DIRECTORY);
        let mut end = replay(&self.disk.after_kill(), directory, 0, &[]).expect("the log is sound").end;
        let Some(segment) = end.segments.pop_back() else { return false };
        let damaged = self.disk.after_kill();
        let mut has_snapshot = false;
        damaged.damage(&segment.path, |bytes| {
            let mut offset = SEGMENT_HEADER_BYTES;
            while offset < segment.bytes as usize {
                let (header, _, body_bytes) = read_batch_header(&bytes[offset..]).expect("it was replayed");
                let batch = &mut bytes[offset..][..BATCH_HEADER_BYTES + body_bytes];
                if header.lsn > lsn {
                    let mut body = &batch[BATCH_HEADER_BYTES..];
                    while let Ok((_, record)) = take_record(&mut body) {
                        has_snapshot |= matches!(record, Record::Snapshot(_));
                    }
                    batch[chance.below(batch.len() as u64) as usize] ^= 1;
                }
                offset += batch.len();
            }
        });
        damaged.remove_durably(&directory.join(durable_lsn::FILE)).expect("this disk has no fault");
        let is_cut = replay(&damaged.after_kill(), directory, 0, &[]).is_ok_and(|left| left.end.lsn < end.lsn);
        if is_cut && !has_snapshot {
            self.disk = damaged;
        }
        is_cut && !has_snapshot
    }

    /// Simulates a power loss. A random part of the unsynced data survives.
    pub fn lose_power(&mut self, chance: &mut Chance) {
        self.disk = self.disk.after_power_loss(chance);
        self.boots += 1;
    }
}

impl SimulatedWriter {
    /// Writes one batch. Returns false once the log has ended.
    pub fn step(&mut self) -> bool {
        self.0.step()
    }
}
