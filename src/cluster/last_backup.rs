//! When a backup was last verified and stored. The meta group holds the time, so every node reports it, also after a
//! restart or the loss of the node that sent the backup.

use super::{MetaOutcome, Topology};
use crate::clock::Timestamp;

/// The feature level from which the time is recorded.
pub(crate) const LAST_BACKUP_LEVEL: u16 = 3;

impl Topology {
    pub(crate) fn last_backup(&self) -> Option<Timestamp> {
        self.last_backup
    }

    /// § The latest record wins, and not the latest time: a clock that was once ahead must not silence the alert.
    pub(super) fn record_backup(&mut self, at: Timestamp) -> MetaOutcome {
        if self.last_backup.replace(at) == Some(at) { MetaOutcome::Unchanged } else { MetaOutcome::Changed }
    }
}
