//! The cluster key, with which members authenticate each other, and how an upgraded cluster gets a key.
//!
//! A cluster that is founded at feature level 2 has its key from the start. That key is kept only in the node files,
//! never in the topology, because the meta group's log is replicated unencrypted unless TLS is on.
//!
//! § An upgraded cluster logs a key after the level has risen ([`MetaOp::OfferKey`]), and demands it only once every
//! member has stored it ([`MetaOp::RequireKey`]). A member without the key could never connect again.
//!
//! [`MetaOp::OfferKey`]: super::MetaOp::OfferKey
//! [`MetaOp::RequireKey`]: super::MetaOp::RequireKey

use std::fmt;

use kvorum_runtime::feature::Formerly;
use serde::{Deserialize, Serialize};

use super::{Epoch, MetaError, MetaOutcome, Topology};

/// 256 random bits.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterKey(pub [u8; 32]);

/// What a node knows of its cluster's key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeyState {
    #[default]
    Missing,
    /// This node has the key, but other members may not have it yet.
    Stored(ClusterKey),
    /// Every member has the key.
    Required(ClusterKey),
}

/// The step that an upgraded cluster has reached in getting its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyRollout {
    Needed,
    Offered(ClusterKey),
}

impl KeyState {
    pub fn key(self) -> Option<ClusterKey> {
        match self {
            Self::Missing => None,
            Self::Stored(key) | Self::Required(key) => Some(key),
        }
    }

    pub fn is_required(self) -> bool {
        matches!(self, Self::Required(_))
    }
}

impl Topology {
    /// `None` at feature level 1, and once the key is required.
    pub fn key_rollout(&self) -> Option<KeyRollout> {
        self.key_rollout
    }

    pub fn offered_key(&self) -> Option<ClusterKey> {
        match self.key_rollout? {
            KeyRollout::Needed => None,
            KeyRollout::Offered(key) => Some(key),
        }
    }

    pub fn requires_key(&self) -> bool {
        !Formerly::NothingShared.holds_at(self.level) && self.key_rollout.is_none()
    }

    /// § The first offer wins, because members may have stored it already.
    pub(super) fn offer_key(&mut self, key: ClusterKey) -> MetaOutcome {
        if self.key_rollout != Some(KeyRollout::Needed) {
            return MetaOutcome::Unchanged;
        }
        self.key_rollout = Some(KeyRollout::Offered(key));
        MetaOutcome::Changed
    }

    pub(super) fn require_key(&mut self, epoch: Epoch) -> Result<MetaOutcome, MetaError> {
        if self.offered_key().is_none() {
            return Ok(MetaOutcome::Unchanged);
        }
        self.check_epoch(epoch)?;
        self.key_rollout = None;
        Ok(MetaOutcome::Changed)
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MetaOp, fixture_topology};

    #[test]
    fn an_upgraded_cluster_keeps_the_first_offer_and_requires_it_of_the_members_that_were_asked() {
        let mut topology = fixture_topology(3, 3, 3);
        let offer = |byte| MetaOp::OfferKey(ClusterKey([byte; 32]));
        assert_eq!(topology.apply(&offer(1)), Ok(MetaOutcome::Unchanged));
        topology.apply(&MetaOp::RaiseLevel { level: 2 }).unwrap();
        let before_offer = MetaOp::RequireKey { epoch: topology.epoch() };
        for op in [&before_offer, &offer(2), &offer(3)] {
            topology.apply(op).unwrap();
        }
        assert_eq!(Topology::decode(&topology.encode()).unwrap().offered_key(), Some(ClusterKey([2; 32])));
        assert!(topology.apply(&before_offer).is_err() && !topology.requires_key());
        for op in [MetaOp::RequireKey { epoch: topology.epoch() }, offer(4), MetaOp::RaiseLevel { level: 3 }] {
            topology.apply(&op).unwrap();
            assert!(topology.requires_key() && topology.offered_key().is_none());
        }
    }
}
