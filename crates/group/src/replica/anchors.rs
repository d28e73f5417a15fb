//! Tells whether this replica's log is still the log that a standby has replicated from.
//!
//! § Index and term do not prove that, because a lone node that is restored from a copy of its directory repeats them.
//! So a standby also names an [`Anchor`], and stops if the entry there has another nonce. For an entry that
//! the log has purged, `state_machine/proposers.rs` answers instead.

use kvorum_raft::batch;
use kvorum_raft::log::READ_BYTES_MAX;
use kvorum_runtime::ledger::{Part, Reservation};
use openraft::EntryPayload;

use crate::replica::extract::SupplyError;
use crate::replica::handle::Group;
use crate::state_machine::Anchor;

/// The search for an anchor gives up after this many entries without a nonce. Elections and changes of membership log
/// such entries.
const SKIPPED_ENTRIES_MAX: usize = 16;

impl Group {
    /// Fails unless the log has the anchor's entry, or has purged it.
    pub async fn check_anchor(&self, anchor: Anchor) -> Result<(), SupplyError> {
        // Anchors are committed entries, so this process still has those that it has proposed or found.
        let found = *self.state.found_anchor.lock();
        if anchor.nonce == self.state.origin.nonce || (anchor.nonce == found.nonce && anchor.index <= found.index) {
            return Ok(());
        }
        let is_confirmed = self.leads() && self.confirms_leadership().await;
        match self.anchor_at(anchor.index).await {
            Ok(own) if own == Some(anchor) => *self.state.found_anchor.lock() = anchor,
            Ok(_) => return Err(if is_confirmed { SupplyError::Diverged } else { SupplyError::Unavailable }),
            Err(SupplyError::Purged) => (),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Fails unless the group has applied the anchor's entry, and that entry is of level 8 or later.
    pub async fn prove_anchor(&self, anchor: Anchor) -> Result<(), SupplyError> {
        self.read_index().await.map_err(|_| SupplyError::Unavailable)?;
        let _turn = self.state.apply_turn.acquire().await;
        let is_covered = self.state.progress.read_outside_installs(|| self.state.proposers.lock().covers(anchor));
        if is_covered.ok_or(SupplyError::Unavailable)? { Ok(()) } else { Err(SupplyError::Diverged) }
    }

    /// The last entry with a nonce, up to `index` and among the applied ones. `None` if it cannot be read.
    pub async fn anchor_up_to(&self, index: u64) -> Option<Anchor> {
        let last = index.min(self.applied_index()).min(self.log.last_log_id()?.index);
        for index in (0..=last).rev().take(SKIPPED_ENTRIES_MAX) {
            if let anchor @ Some(_) = self.anchor_at(index).await.ok()? {
                return anchor;
            }
        }
        None
    }

    /// `None` if the log ends before this index, or the entry has no nonce.
    async fn anchor_at(&self, index: u64) -> Result<Option<Anchor>, SupplyError> {
        let log = &self.log;
        let mut reservation = Reservation::new(&self.memory.ledger, Part::Transfers);
        if log.last_log_id().is_none_or(|last| last.index < index) {
            return Ok(None);
        } else if log.entry_bytes(index) > READ_BYTES_MAX && !reservation.try_resize(2 * log.entry_bytes(index)) {
            return Err(SupplyError::Memory);
        }
        match log.entries(index, index + 1).await.ok().and_then(|mut entries| entries.pop()).map(|entry| entry.payload)
        {
            Some(EntryPayload::Normal(batch)) => {
                let (header, _) = batch::decode(&batch).map_err(|_| SupplyError::Unavailable)?;
                Ok(Some(Anchor { index, nonce: header.origin.nonce }))
            }
            Some(EntryPayload::Blank | EntryPayload::Membership(_)) => Ok(None),
            None if log.purged_index() >= Some(index) => Err(SupplyError::Purged),
            None => Err(SupplyError::Unavailable),
        }
    }
}
