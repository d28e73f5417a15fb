//! When a backup was last verified and stored. The meta group holds the time, so every node reports it, also after a
//! restart or the loss of the node that sent the backup.

use kvorum_runtime::clock::Timestamp;

use super::{MetaOutcome, Topology};

impl Topology {
    pub fn last_backup(&self) -> Option<Timestamp> {
        self.last_backup
    }

    /// § The most recently logged record wins, even if its time is earlier. Otherwise a clock that was once ahead would
    /// silence the alert about missing backups.
    pub(super) fn record_backup(&mut self, at: Timestamp) -> MetaOutcome {
        if self.last_backup.replace(at) == Some(at) { MetaOutcome::Unchanged } else { MetaOutcome::Changed }
    }
}
