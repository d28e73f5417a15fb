//! Whether this node alone is ready: the check behind `/readyz/node`, which a rolling restart waits for.
//!
//! `cluster_readiness.rs`  has the stricter check, which also needs a leader for every group.

use std::time::Duration;

use kvorum_topology::GroupId;

use crate::plane::readiness::cluster_readiness::Readiness;
use crate::plane::readiness::not_ready::NotReady;
use crate::plane::reports::Unity;

impl Readiness {
    /// Ok once every replica on this node has caught up with its leader, or has had no leader for `leader_wait`. Fails
    /// while the node is cut off or can serve no key at all. The first success has further conditions; see
    /// `first_readiness.rs`. The error gives the reason.
    pub fn node_readiness(&self, leader_wait: Duration) -> Result<(), NotReady> {
        self.check_unity()?;
        self.check_proxy_links()?;
        self.check_files()?;
        self.check_memory()?;
        let topology = self.replicas.stored_topology();
        // § This applies to a leaderless group too. It may still elect a leader, unless the next restart takes its
        // quorum.
        if let Some(group) = self.members.groups_being_refilled().first() {
            return Err(NotReady::NoVote(*group));
        }
        let is_first = !self.first_readiness.has_passed();
        // This is read first, because a learner passes for caught up, and may be promoted at any moment.
        let unvoted = if is_first { self.groups_awaiting_vote() } else { Vec::new() };
        let mut behind = Vec::new();
        for (id, replica) in topology.replicas_on(self.replicas.node()) {
            let group = self.replicas.group(id).ok_or(NotReady::Starting(id))?;
            // A departing replica may never hear what is committed.
            let stays = topology.group(id).is_some_and(|info| info.replicas.contains_key(&replica));
            if stays && !(group.state().has_replayed() && group.has_caught_up()) {
                behind.push(id);
            }
        }
        if !self.has_meta_caught_up() || self.settings.has_unlogged_flags() {
            behind.push(GroupId::META);
        }
        let matters = |group: &GroupId| !self.is_known_leaderless(*group, leader_wait);
        match behind.iter().chain(&unvoted).copied().find(matters) {
            Some(group) if !self.routes.is_led(group) => {
                return Err(NotReady::SeeksLeader(group));
            }
            Some(group) if unvoted.contains(&group) => {
                return Err(NotReady::CatchingUpWithoutVote(group));
            }
            Some(group) => return Err(NotReady::CatchingUp(group)),
            None => self.check_reaches_leaders(leader_wait)?,
        }
        if is_first {
            self.check_first_links()?;
            self.check_first_indexes()?;
            self.first_readiness.pass();
        }
        Ok(())
    }

    /// Whether `node_readiness` has succeeded since the start.
    pub fn has_been_ready(&self) -> bool {
        self.first_readiness.has_passed()
    }

    /// The error says why this node serves no data, and what to do.
    pub fn check_unity(&self) -> Result<(), NotReady> {
        match self.reports.unity() {
            Unity::Whole => Ok(()),
            Unity::Unknown => Err(NotReady::AsksListed),
            Unity::SplitFrom(address) => Err(NotReady::Split(address)),
            Unity::ClaimedBy(address) => Err(NotReady::Claimed(address)),
        }
    }

    pub(super) fn check_files(&self) -> Result<(), NotReady> {
        self.replicas.space().room().lost_file().map_or(Ok(()), |lost| Err(NotReady::LostFile(lost)))
    }

    pub(super) fn check_memory(&self) -> Result<(), NotReady> {
        let needed = self.replicas.accounts().catch_up.needed_limit();
        needed.map_or(Ok(()), |(group, bytes)| Err(NotReady::AwaitsMemory { group, bytes }))
    }

    /// A proxy has no replica that would tell it when a leader has lost its quorum, so it goes by its own links.
    pub(super) fn check_proxy_links(&self) -> Result<(), NotReady> {
        if self.replicas.is_proxy() && !self.peers.is_joined() {
            return Err(NotReady::ProxyCutOff);
        }
        Ok(())
    }

    /// Fails if this node is cut off or reaches no leader at all. An election does not fail this check, and neither
    /// does one group without a quorum, which no other node could serve either.
    fn check_reaches_leaders(&self, wait: Duration) -> Result<(), NotReady> {
        let topology = self.replicas.topology();
        let is_down = |group| self.is_leaderless_for(group, wait);
        if topology.groups_in_use().any(is_down) && !self.reaches_half_for(Duration::ZERO) {
            Err(NotReady::CutOff)
        } else if topology.groups_in_use().all(is_down) {
            Err(NotReady::NoLeaderAtAll)
        } else {
            Ok(())
        }
    }

    fn has_meta_caught_up(&self) -> bool {
        self.meta.group().is_none_or(|meta| meta.has_caught_up())
    }

    /// § A node that has just started, or is cut off, knows of no leader even if there is one. Were it ready, a rolling
    /// restart would stop the next node and take the quorum away. So it must have been connected to half of the cluster
    /// for `wait` without hearing of a leader.
    fn is_known_leaderless(&self, group: GroupId, wait: Duration) -> bool {
        self.reaches_half_for(wait) && self.is_leaderless_for(group, wait)
    }

    fn reaches_half_for(&self, time: Duration) -> bool {
        let peer_count = self.peers.states().iter().filter(|peer| peer.connected_for >= Some(time)).count();
        2 * (peer_count + 1) >= self.replicas.topology().nodes().len()
    }

    fn is_leaderless_for(&self, group: GroupId, time: Duration) -> bool {
        self.routes.leaderless().get(&group).is_some_and(|since| since.elapsed() >= time)
    }
}
