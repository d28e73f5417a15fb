//! Whether this node and its whole cluster are ready: the check behind `/readyz`.

use std::sync::Arc;

use kvorum_group::Group;

use crate::plane::members::Members;
use crate::plane::meta::Meta;
use crate::plane::peers::Peers;
use crate::plane::readiness::first_readiness::FirstReadiness;
use crate::plane::readiness::not_ready::NotReady;
use crate::plane::replicas::Replicas;
use crate::plane::reports::Reports;
use crate::plane::routes::Routes;
use crate::plane::settings::ClusterSettings;

/// Tells whether this node is ready, from what the other parts know.
pub struct Readiness {
    pub(super) replicas: Arc<Replicas>,
    pub(super) routes: Arc<Routes>,
    pub(super) peers: Arc<Peers>,
    pub(super) meta: Arc<Meta>,
    pub(super) settings: Arc<ClusterSettings>,
    pub(super) reports: Arc<Reports>,
    pub(super) members: Arc<Members>,
    pub(super) first_readiness: FirstReadiness,
}

impl Readiness {
    pub(in crate::plane) fn new(
        replicas: &Arc<Replicas>,
        routes: &Arc<Routes>,
        peers: &Arc<Peers>,
        meta: &Arc<Meta>,
        settings: &Arc<ClusterSettings>,
        reports: &Arc<Reports>,
        members: &Arc<Members>,
    ) -> Self {
        Self {
            first_readiness: FirstReadiness::new(&replicas.topology()),
            replicas: replicas.clone(),
            routes: routes.clone(),
            peers: peers.clone(),
            meta: meta.clone(),
            settings: settings.clone(),
            reports: reports.clone(),
            members: members.clone(),
        }
    }

    /// Ok if this node and its whole cluster are ready.
    ///
    /// A rolling restart waits for this, because the next node's leaderships move here, and nothing commits without
    /// this node while the next one is down.
    pub fn cluster_readiness(&self) -> Result<(), NotReady> {
        self.check_unity()?;
        self.check_proxy_links()?;
        self.check_files()?;
        self.check_memory()?;
        // This is read first, because a learner passes for caught up, and may be promoted at any moment.
        let unvoted = self.groups_awaiting_vote().into_iter().find(|group| self.routes.is_led(*group));
        let topology = self.replicas.topology();
        for (group, _) in self.replicas.stored_topology().replicas_on(self.replicas.node()) {
            if self.replicas.group(group).is_none() {
                return Err(NotReady::Starting(group));
            }
        }
        if let Some(group) = topology.groups_in_use().find(|group| !self.routes.is_led(*group)) {
            return Err(NotReady::Leaderless(group));
        }
        if let Some(group) = self.members.groups_being_refilled().first() {
            return Err(NotReady::NoVote(*group));
        }
        // A group that is short of disk space is not stuck: it answers reads, and refuses writes with an error.
        let is_stuck = |group: &&Arc<Group>| !group.refuses_writes() && self.reports.is_stuck(group.id());
        if let Some(group) = self.replicas.led_groups().iter().find(is_stuck) {
            return Err(NotReady::Stuck(group.id()));
        }
        // A group serves its first slots only after it has logged them. Only founding replicas are checked, since later
        // ones copy a group that has done so.
        let lacks_slots = |group: &&Arc<Group>| {
            let is_founder =
                topology.group(group.id()).is_some_and(|info| info.founding.contains_key(&group.replica()));
            is_founder && !group.is_founded() && topology.slots_of(group.id()).next().is_some()
        };
        if let Some(group) = self.replicas.groups().iter().find(lacks_slots) {
            return Err(NotReady::NoSlots(group.id()));
        }
        // This check ensures that a ready node's CLUSTER INFO never says "fail" because the cluster is not formed.
        if !self.routes.is_formed() {
            return Err(NotReady::Founding);
        }
        if self.settings.has_unlogged_flags() {
            return Err(NotReady::UnloggedFlags);
        }
        if self.replicas.groups().iter().any(|group| group.lacks_snapshot()) {
            return Err(NotReady::AwaitsSource);
        }
        // Skip departing replicas, which may never learn the commit index.
        let stays =
            |group: &Group| topology.group(group.id()).is_some_and(|info| info.replicas.contains_key(&group.replica()));
        let is_able = |group: &Group| group.state().has_replayed() && group.has_caught_up();
        match self.replicas.groups().into_iter().find(|group| !is_able(group) && stays(group)) {
            Some(group) if self.replicas.space().refuses(group.id()) => Err(NotReady::AwaitsSpace(group.id())),
            Some(group) if group.state().has_replayed() => Err(NotReady::CatchingUp(group.id())),
            Some(group) => Err(NotReady::Replaying(group.id())),
            None => unvoted.map_or_else(|| self.check_first_indexes(), |group| Err(NotReady::NoVote(group))),
        }
    }
}
