//! The *old sources* of a cluster that was promoted by force: the sources whose writes it has yet to stop.
//! `standby/old_sources.rs` makes the attempts.
//!
//! § The list is kept apart from the `Pairing`, so that it outlasts this cluster's later promotions and roles.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::meta::{MetaError, MetaOutcome};
use super::pairing::{Counterpart, ForcedPromotion, Pairing, Promotion};
use super::topology::Topology;

/// Each forced promotion adds one old source. Beyond this count, the oldest is forgotten.
const OLD_SOURCE_COUNT_MAX: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldSource {
    pub at: Counterpart,
    pub promotion: ForcedPromotion,
}

impl Topology {
    /// Oldest first.
    pub fn old_sources(&self) -> &[OldSource] {
        &self.old_sources
    }

    /// Like `pair`, for the record of a forced promotion. § The same entry notes the old source, so that no crash can
    /// leave a promoted cluster that has forgotten it.
    pub(super) fn supersede_source(&mut self, next: &Pairing) -> Result<MetaOutcome, MetaError> {
        let source = self.pairing.source().cloned();
        let id = Promotion { of: self.cluster_id, number: self.pairing.version };
        let outcome = self.pair(next)?;
        if let (MetaOutcome::Changed, Some(at)) = (&outcome, source) {
            let old_sources = Arc::make_mut(&mut self.old_sources);
            if old_sources.len() == OLD_SOURCE_COUNT_MAX {
                old_sources.remove(0);
            }
            old_sources.push(OldSource { at, promotion: ForcedPromotion { id, era: next.era } });
        }
        Ok(outcome)
    }

    pub(super) fn forget_old_sources(&mut self, is_forgotten: &dyn Fn(&OldSource) -> bool) -> MetaOutcome {
        if !self.old_sources.iter().any(is_forgotten) {
            return MetaOutcome::Unchanged;
        }
        Arc::make_mut(&mut self.old_sources).retain(|old| !is_forgotten(old));
        MetaOutcome::Changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Address, ClusterId, Lineage, Login, MetaOp, fixture_topology};

    fn follow(topology: &mut Topology, cluster: u8) {
        let addresses = vec![Address { host: "east".to_owned(), port: 6379 }];
        let login = Login { addresses, user: None, password: None, has_tls: false };
        let lineage = Lineage { cluster: ClusterId([cluster; 16]), ..topology.lineage() };
        let mut next = topology.pairing().clone();
        next.version += 1;
        next.copy(&Counterpart { login, lineage });
        topology.apply(&MetaOp::Pair(Box::new(next))).unwrap();
    }

    fn force(topology: &mut Topology) -> MetaOp {
        let mut next = topology.pairing().clone();
        next.version += 1;
        next.promote(next.era + 1);
        let op = MetaOp::SupersedeSource(Box::new(next));
        assert_eq!(topology.apply(&op), Ok(MetaOutcome::Changed));
        op
    }

    fn clusters(topology: &Topology) -> Vec<u8> {
        topology.old_sources().iter().map(|old| old.at.lineage.cluster.0[0]).collect()
    }

    #[test]
    fn an_old_source_is_kept_until_it_is_forgotten_or_followed() {
        let mut topology = fixture_topology(1, 1, 1);
        follow(&mut topology, 101);
        force(&mut topology);
        follow(&mut topology, 102);
        let duplicate = force(&mut topology);
        assert_eq!(clusters(&topology), [101, 102]);
        assert_eq!(Topology::decode(&topology.encode()).unwrap(), topology);

        let promotion = topology.old_sources()[1].promotion;
        assert_eq!(topology.apply(&MetaOp::ForgetOldSource { promotion }), Ok(MetaOutcome::Changed));
        assert_eq!(topology.apply(&duplicate), Ok(MetaOutcome::Unchanged));
        assert_eq!(clusters(&topology), [101]);
        follow(&mut topology, 101);
        assert!(topology.old_sources().is_empty());
    }

    #[test]
    fn only_the_latest_old_sources_are_kept() {
        let mut topology = fixture_topology(1, 1, 1);
        for cluster in 100..=100 + OLD_SOURCE_COUNT_MAX as u8 {
            follow(&mut topology, cluster);
            force(&mut topology);
        }
        assert_eq!((clusters(&topology)[0], clusters(&topology).len()), (101, OLD_SOURCE_COUNT_MAX));
    }
}
