//! Whether this node alone is ready: the check behind `/readyz/node`, which a rolling restart waits for.
//!
//! [`Replication::readiness`] is the stricter check, which also needs a leader for every group.

use std::time::Duration;

use crate::cluster::GroupId;
use crate::replication::handle::Replication;

impl Replication {
    /// Ok once every replica on this node has caught up with its leader, or has had no leader for `leader_wait`. Fails
    /// while the node is cut off or can serve no key at all. The first success has further conditions; see
    /// `first_readiness.rs`. The error gives the reason.
    pub fn node_readiness(&self, leader_wait: Duration) -> Result<(), String> {
        self.check_proxy_links()?;
        let topology = self.topology();
        // § This applies to a leaderless group too. It may still elect a leader, unless the next restart takes its
        // quorum.
        if let Some(group) = self.groups_being_refilled().first() {
            return Err(format!("the new replica of group {group} does not vote yet"));
        }
        let is_first = !self.first_readiness.has_passed();
        // This is read first, because a learner passes for caught up, and may be promoted at any moment.
        let unvoted = if is_first { self.groups_awaiting_vote() } else { Vec::new() };
        let mut behind = Vec::new();
        for (id, replica) in topology.replicas_on(self.node) {
            let group = self.group(id).ok_or_else(|| format!("the replica of group {id} is starting"))?;
            // A departing replica may never hear what is committed.
            let stays = topology.group(id).is_some_and(|info| info.replicas.contains_key(&replica));
            if stays && !(group.state().has_replayed() && group.has_caught_up()) {
                behind.push(id);
            }
        }
        if !self.has_meta_caught_up() || self.has_unlogged_flags() {
            behind.push(GroupId::META);
        }
        let matters = |group: &GroupId| !self.is_known_leaderless(*group, leader_wait);
        match behind.iter().chain(&unvoted).copied().find(matters) {
            Some(group) if !self.is_led(group) => {
                return Err(format!("the replica of group {group} is looking for its leader"));
            }
            Some(group) if unvoted.contains(&group) => {
                return Err(format!(
                    "the replica of group {group} is catching up with its leader, and does not vote yet"
                ));
            }
            Some(group) => return Err(format!("the replica of group {group} is catching up with its leader")),
            None => self.check_reaches_leaders(leader_wait)?,
        }
        if is_first {
            self.check_first_links()?;
            self.first_readiness.pass();
        }
        Ok(())
    }

    /// Whether `node_readiness` has succeeded since the start.
    pub(crate) fn has_been_ready(&self) -> bool {
        self.first_readiness.has_passed()
    }

    /// A proxy has no replica that would tell it when a leader has lost its quorum, so it goes by its own links.
    pub(super) fn check_proxy_links(&self) -> Result<(), String> {
        if self.is_proxy() && !self.is_joined() {
            return Err("this proxy is cut off from most of its cluster".to_owned());
        }
        Ok(())
    }

    /// Fails if this node is cut off or reaches no leader at all. An election does not fail this check, and neither
    /// does one group without a quorum, which no other node could serve either.
    fn check_reaches_leaders(&self, wait: Duration) -> Result<(), String> {
        let topology = self.topology();
        let is_down = |group| self.is_leaderless_for(group, wait);
        if topology.groups_in_use().any(is_down) && !self.reaches_half_for(Duration::ZERO) {
            Err("this node is cut off from most of its cluster".to_owned())
        } else if topology.groups_in_use().all(is_down) {
            Err("this node reaches no group's leader".to_owned())
        } else {
            Ok(())
        }
    }

    fn has_meta_caught_up(&self) -> bool {
        self.meta_group.as_ref().is_none_or(|meta| meta.has_caught_up())
    }

    /// § A node that has just started, or is cut off, knows of no leader even if there is one. Were it ready, a rolling
    /// restart would stop the next node and take the quorum away. So it must have been connected to half of the cluster
    /// for `wait` without hearing of a leader.
    fn is_known_leaderless(&self, group: GroupId, wait: Duration) -> bool {
        self.reaches_half_for(wait) && self.is_leaderless_for(group, wait)
    }

    fn reaches_half_for(&self, time: Duration) -> bool {
        let peer_count = self.peers().iter().filter(|peer| peer.connected_for >= Some(time)).count();
        2 * (peer_count + 1) >= self.topology().nodes().len()
    }

    fn is_leaderless_for(&self, group: GroupId, time: Duration) -> bool {
        self.leaderless.load().get(&group).is_some_and(|since| since.elapsed() >= time)
    }
}
