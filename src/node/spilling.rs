//! Starts the sweep, if `spill-max` is set.

use kvorum_config::{Config, Storage};
use kvorum_group::{MemoryAccounts, Sweep, SweepSettings};
use kvorum_keyspace::spill::{Directory, SpillError};

use crate::node::NodeError;

/// Also called before the node joins a cluster, where it would become a member that cannot start.
pub(super) fn open_directory(config: &Config) -> Result<Option<Directory>, SpillError> {
    (config.spill_max.0 > 0).then(|| Directory::open(config.spill_directory())).transpose()
}

pub(super) fn start_sweep(memory: &MemoryAccounts, config: &Config, storage: Storage) -> Result<(), NodeError> {
    let Some(directory) = open_directory(config)? else { return Ok(()) };
    let is_beside_log = storage == Storage::Disk && directory.shares_disk_with(&config.data_dir);
    let settings = SweepSettings {
        bytes_max: config.spill_max.0,
        // Twice as much, so that spilling never makes the log short of space.
        free_bytes_min: 2 * config.disk_free_min.0,
        log_bytes_max: is_beside_log.then_some(config.log_bytes_max.0),
    };
    let sweep = Sweep::start(directory, settings, memory.ledger.clone())?;
    memory.sweep.get_or_init(|| sweep);
    Ok(())
}
