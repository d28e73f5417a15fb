//! Fits a node's files into its memory, if its data directory is on tmpfs.
//!
//! The defaults suit a disk, and would let the log alone fill a small container. So they are lowered to a part of the
//! memory. That costs few further snapshots, because a group's log still grows with its data while there is free space.

use kvorum_config::{ByteSize, Config, ConfigTable, Storage};
use kvorum_runtime::ledger::Ledger;
use kvorum_runtime::platform;

const DEFAULT_PART: u64 = 128;
const DEFAULT_BYTES_MIN: u64 = 1 << 20;
/// A `memory-limit` up to this part of the host's memory leaves enough memory for the files outside the limit.
const SMALL_SHARE_PART: u64 = 4;

/// Lowers the defaults that apply before the node knows its cluster's storage.
pub(super) fn lower_defaults(config: &mut Config) {
    let Some(memory_bytes) = memory_for_files(config) else { return };
    config.log_segment_bytes = lowered(config, |config| config.log_segment_bytes, memory_bytes);
    config.disk_free_min = lowered(config, |config| config.disk_free_min, memory_bytes);
}

/// Has the ledger keep memory free for the files, if they count against the limit. Returns the `log-bytes-max` to use.
pub(super) fn keep_memory_free(config: &Config, storage: Storage, parameters: &ConfigTable, ledger: &Ledger) -> u64 {
    // A simulation must not depend on the machine that it runs on.
    let applies = storage == Storage::Disk && parameters.knows_memory();
    let Some(memory_bytes) = memory_for_files(config).filter(|_| applies) else {
        return config.log_bytes_max.0;
    };
    if ledger.limit_bytes() > memory_bytes / SMALL_SHARE_PART {
        tracing::warn!(
            "the data directory is in memory, so the log and the snapshots leave the data a quarter of its usual \
             capacity; --storage memory needs no such files"
        );
        ledger.note_files_in_memory();
    }
    lowered(config, |config| config.log_bytes_max, memory_bytes).0
}

/// The memory that the files are charged to; `None` if they are on a disk.
fn memory_for_files(config: &Config) -> Option<u64> {
    // The directory may not exist yet.
    let directory = std::path::absolute(&config.data_dir).ok().filter(|_| !config.is_proxy)?;
    platform::is_in_memory(directory.ancestors().find(|path| path.exists())?).then(platform::memory_bytes_max)?
}

fn lowered(config: &Config, setting: fn(&Config) -> ByteSize, memory_bytes: u64) -> ByteSize {
    let size = setting(config);
    let size_max = ByteSize((memory_bytes / DEFAULT_PART).max(DEFAULT_BYTES_MIN));
    if size == setting(&Config::default()) { size.min(size_max) } else { size }
}
