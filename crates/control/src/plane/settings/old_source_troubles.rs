//! Why a promoted cluster has not stopped its old sources yet. Only the meta leader knows, because it makes the
//! attempts (`standby/old_sources.rs`). The other nodes ask it. Nothing is logged.

use std::time::Duration;

use kvorum_raft::Ask;
use kvorum_topology::{Address, ForcedPromotion, GroupId, OldSource, OldSourceStatus, Topology};

use crate::plane::settings::cluster_config::ClusterSettings;

const ANSWER_WAIT_MAX: Duration = Duration::from_millis(500);

/// Why an attempt has failed. Refusals sort before connection errors, because they are more informative.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OldSourceTrouble {
    pub is_unreachable: bool,
    pub text: String,
}

/// The last failure at one address of an old source.
pub(super) struct AddressTrouble {
    promotion: ForcedPromotion,
    address: Address,
    trouble: OldSourceTrouble,
}

impl ClusterSettings {
    /// Logs a warning if the trouble is new at this address.
    pub(crate) fn note_old_source_trouble(&self, old: &OldSource, address: &Address, trouble: OldSourceTrouble) {
        let mut troubles = self.old_source_troubles.lock();
        let is_here = |known: &AddressTrouble| known.promotion == old.promotion && known.address == *address;
        if !troubles.iter().any(|known| is_here(known) && known.trouble == trouble) {
            tracing::warn!(%address, reason = trouble.text, "the old source is not stopped yet");
            troubles.retain(|known| !is_here(known));
            troubles.push(AddressTrouble { promotion: old.promotion, address: address.clone(), trouble });
        }
    }

    pub(crate) fn clear_old_source_troubles(&self) {
        self.old_source_troubles.lock().clear();
    }

    /// The answer to [`Ask::OldSourceTroubles`]: the most informative trouble of each old source that has one.
    pub(in crate::plane) fn old_source_report(&self) -> Vec<(ForcedPromotion, String)> {
        let topology = self.replicas.newest_topology();
        let troubles = self.old_source_troubles.lock();
        let best = |old: &OldSource| {
            let own = troubles.iter().filter(|known| known.promotion == old.promotion);
            Some((old.promotion, own.map(|known| &known.trouble).min()?.text.clone()))
        };
        topology.old_sources().iter().filter_map(best).collect()
    }

    pub(super) async fn old_source_statuses(&self, topology: &Topology) -> Vec<OldSourceStatus> {
        if topology.old_sources().is_empty() {
            return Vec::new();
        }
        let report = match self.routes.hints().leader(GroupId::META).map(|leader| leader.node) {
            Some(leader) if leader != self.replicas.node() => {
                let answer = self.peers.ask(leader, Ask::OldSourceTroubles, &[], ANSWER_WAIT_MAX).await;
                answer.ok().and_then(|answer| postcard::from_bytes(&answer).ok()).unwrap_or_default()
            }
            Some(_) | None => self.old_source_report(),
        };
        let status = |old: &OldSource| OldSourceStatus {
            source: old.at.login.to_string(),
            trouble: report.iter().find(|(promotion, _)| *promotion == old.promotion).map(|(_, text)| text.clone()),
        };
        topology.old_sources().iter().map(status).collect()
    }
}
