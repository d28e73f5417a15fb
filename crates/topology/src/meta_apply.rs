//! The effect of the meta group's ops on the topology. Applying them is deterministic: every node applies the same
//! entries in the same order and must end with the same bytes.

use std::collections::BTreeMap;

use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::planted::{self, Bug};

use super::{
    Absence, Epoch, GroupId, GroupInfo, MetaError, MetaOp, MetaOutcome, NodeId, NodeInfo, ReplicaId, Topology,
    WantedSettings, move_jobs,
};
use crate::topology::NODE_COUNT_MAX;

/// Applies one entry to the meta group's state, which has no topology before the first entry, and records the entry's
/// event. `at` is the entry's time.
pub fn apply_meta(state: &mut Option<Topology>, op: &MetaOp, at: Timestamp) -> Result<MetaOutcome, MetaError> {
    let before = state.clone();
    let outcome = match (state.as_mut(), op) {
        (None, MetaOp::Found(plan)) => {
            *state = Some(plan.topology().clone());
            MetaOutcome::Founded
        }
        (None, _) => return Err(MetaError::NotFounded),
        (Some(topology), op) => {
            let outcome = topology.apply(op);
            let has_changed = outcome.as_ref().is_ok_and(|outcome| *outcome != MetaOutcome::Unchanged);
            debug_assert!(
                has_changed || before.as_ref() == Some(topology),
                "{outcome:?} must leave the topology as it was"
            );
            if let Some(before) = before.as_ref().filter(|_| has_changed) {
                topology.assert_follows(before, op);
            }
            outcome?
        }
    };
    if let Some(topology) = state.as_mut().filter(|_| outcome != MetaOutcome::Unchanged) {
        let before = before.as_ref().unwrap_or(topology);
        if let Some(event) = topology.event_of(before, op, &outcome, at) {
            // A proxy that crashes again and again must not crowd out the other events.
            if matches!(op, MetaOp::LoseProxies { .. }) {
                topology.limit_proxy_events();
            }
            move_jobs::note(&mut topology.events, event);
        }
    }
    Ok(outcome)
}

impl Topology {
    /// Applies one entry. Every change raises the epoch by one; an error or `Unchanged` leaves everything as it was.
    pub fn apply(&mut self, op: &MetaOp) -> Result<MetaOutcome, MetaError> {
        let outcome = match self.check_role(op)? {
            MetaOp::Follow(next) => self.follow(next)?,
            MetaOp::Pair(next) => self.pair(next)?,
            MetaOp::SupersedeSource(next) => self.supersede_source(next)?,
            MetaOp::ForgetOldSource { promotion } => self.forget_old_sources(&|old| old.promotion == *promotion),
            MetaOp::CopyDefinitions { generation, definitions } => self.copy_definitions(*generation, definitions),
            MetaOp::NoteSourceSettings { generation, values } => self.note_source_settings(*generation, values)?,
            MetaOp::Found(plan) if plan.topology().cluster_id == self.cluster_id => MetaOutcome::Unchanged,
            MetaOp::Found(_) => return Err(MetaError::AlreadyFounded(self.cluster_id)),
            MetaOp::Join { node, info, settings } => self.join(*node, info, *settings)?,
            MetaOp::UpdateAddress { node, info } => self.update_address(*node, info)?,
            MetaOp::Forget { node } => self.forget(*node)?,
            MetaOp::Place { epoch, group, remove, add, why: _ } => {
                self.check_epoch(*epoch).and_then(|()| self.place(*group, *remove, *add))?
            }
            MetaOp::Prefer { epoch, group, replica, why: _ } => {
                self.check_epoch(*epoch).and_then(|()| self.prefer(*group, *replica))?
            }
            MetaOp::Departed { group, replica } => self.departed(*group, *replica)?,
            MetaOp::Absent { node, counted_ms, given_up } => {
                self.note_absence(*node, Absence { counted_ms: *counted_ms, given_up: *given_up })?
            }
            MetaOp::Drain { node, successor, gone } => self.drain(*node, *successor, *gone)?,
            MetaOp::PauseRebalance => self.set_paused(true),
            MetaOp::ResumeRebalance => self.set_paused(false),
            MetaOp::StartMoves { first, to, slots, by_hand, .. } => self.start_moves(*first, *to, slots, *by_hand)?,
            MetaOp::CommitMove { id } => self.commit_move(*id)?,
            MetaOp::AbortMove { id, again } => self.abort_move(*id, *again)?,
            MetaOp::FinishMove { id, end } => self.finish_move(*id, *end)?,
            MetaOp::MakeGroup { epoch, homes, why: _ } => {
                self.check_epoch(*epoch).and_then(|()| self.add_group(homes))?
            }
            MetaOp::Dissolve { epoch, group, why: _ } => {
                self.check_epoch(*epoch).and_then(|()| self.dissolve(*group))?
            }
            MetaOp::EvenSlots => self.ask_for_evening(),
            MetaOp::ConfirmMove { id } => self.confirm_move(*id)?,
            MetaOp::RaiseLevel { level } => self.raise_level_without_fills(*level),
            MetaOp::RaiseLevelWithFills { level } => self.raise_level(*level),
            MetaOp::Led { epoch, node, groups } => {
                self.check_epoch(*epoch)?;
                self.node(*node).ok_or(MetaError::UnknownNode(*node))?;
                self.check_known(groups)?
            }
            MetaOp::Leaderless { epoch, groups } => self.check_epoch(*epoch).and_then(|()| self.check_known(groups))?,
            MetaOp::CutOnlyCopy { epoch, node: _ } | MetaOp::EndOutage { epoch, down: _ } => {
                self.check_epoch(*epoch).map(|()| MetaOutcome::Changed)?
            }
            MetaOp::Keep { epoch, group, replica, instead, why: _ } => {
                self.check_epoch(*epoch).and_then(|()| self.keep(*group, *replica, *instead))?
            }
            MetaOp::Stay { node } => self.stay(*node)?,
            MetaOp::Configure(change) => self.configure(change)?,
            MetaOp::ChangeLibraries(change) => self.change_libraries(change)?,
            MetaOp::ChangeIndexes(change) => self.change_indexes(change)?,
            MetaOp::ChangeUsers(change) => self.change_users(change)?,
            MetaOp::SetGroups { request, count } => self.set_groups(*request, *count)?,
            MetaOp::KeepOneGroup { epoch, why: _ } => self.check_epoch(*epoch).map(|()| self.keep_one_group())?,
            MetaOp::SetMode { node, is_plain } => self.set_mode(*node, *is_plain)?,
            MetaOp::OfferKey(key) => self.offer_key(*key),
            MetaOp::RequireKey { epoch } => self.require_key(*epoch)?,
            MetaOp::LoseReplicas { node, below } => self.lose_replicas(*node, *below)?,
            MetaOp::FenceGroup { epoch, group } => self.check_epoch(*epoch).and_then(|()| self.fence_group(*group))?,
            MetaOp::ResetGroup { group, homes } => self.reset_group(*group, homes)?,
            MetaOp::WriteOff { node } => self.write_off(*node)?,
            MetaOp::GiveUpGroups { groups, dead } => self.give_up_groups(groups, dead),
            MetaOp::AddProxy { node, address, tag } => self.add_proxy(*node, address, *tag)?,
            MetaOp::ForgetProxies { nodes } | MetaOp::LoseProxies { nodes } => self.forget_proxies(nodes),
            MetaOp::RecordBackup { at } => self.record_backup(*at),
            MetaOp::SetZone { node, zone } => self.set_zone(*node, zone)?,
            MetaOp::Order { request, order } => return self.carry_out(*request, *order),
        };
        Ok(self.conclude(outcome))
    }

    /// Refuses the ops that only a cluster may take which follows nothing.
    fn check_role<'a>(&self, op: &'a MetaOp) -> Result<&'a MetaOp, MetaError> {
        let reshapes = matches!(op, MetaOp::StartMoves { .. } | MetaOp::Follow(_));
        let defines = matches!(op, MetaOp::ChangeLibraries(_) | MetaOp::ChangeIndexes(_));
        if matches!(op, MetaOp::StartMoves { .. }) && self.follows_streams() {
            Err(MetaError::Following)
        } else if (reshapes && !self.is_primary()) || (defines && self.is_read_only()) {
            Err(MetaError::NotPrimary)
        } else {
            Ok(op)
        }
    }

    fn conclude(&mut self, outcome: MetaOutcome) -> MetaOutcome {
        if outcome != MetaOutcome::Unchanged {
            self.epoch = Epoch(self.epoch.0 + 1);
            assert_eq!(self.validate(), Ok(()), "a meta entry must leave a consistent topology");
        }
        outcome
    }

    /// Checks the rules that relate a topology to its predecessor, which `validate` cannot see.
    fn assert_follows(&self, before: &Self, op: &MetaOp) {
        assert_eq!(self.epoch.0, before.epoch.0 + 1, "a change must raise the epoch by one");
        assert!(self.level >= before.level, "the feature level must not fall");
        assert!(self.next_replica_id >= before.next_replica_id, "replica ids must not be reused");
        assert!(self.next_group >= before.next_group, "group ids must not be reused");
        assert!(self.next_move >= before.next_move, "move ids must not be reused");
        debug_assert!(self.forgotten.is_superset(&before.forgotten), "a forgotten node must stay forgotten");
        debug_assert!(
            self.groups.keys().all(|group| self.is_fenced(*group) || !before.is_fenced(*group)),
            "a fence must not be lifted"
        );
        debug_assert!(
            self.slots == before.slots || matches!(op, MetaOp::CommitMove { .. } | MetaOp::ResetGroup { .. }),
            "only a committed move or a reset may change a slot's owner"
        );
    }

    fn join(&mut self, node: NodeId, info: &NodeInfo, settings: WantedSettings) -> Result<MetaOutcome, MetaError> {
        if self.nodes.contains_key(&node) {
            // A late duplicate. Its address may be older than the registered address, so it is ignored.
            return Ok(MetaOutcome::Unchanged);
        }
        if self.forgotten.contains(&node) {
            return Err(MetaError::WasForgotten(node));
        }
        self.check_wanted(settings)?;
        let old = self.node_at(&info.address());
        if old.is_none() && self.nodes.len() == NODE_COUNT_MAX {
            return Err(MetaError::ClusterFull);
        }
        // § A wiped node joins as a new member, never as its previous incarnation. All its replicas get fresh ids,
        // because the votes and entries that belong to the old ids are gone.
        let replicas = old.map(|old| self.replace_replicas(old, node)).unwrap_or_default();
        self.pass_on_mode(node);
        if let Some(old) = old {
            self.remove_node(old);
        }
        let meta = self.draw_meta_replica_id();
        self.meta.insert(meta, node);
        self.nodes.insert(node, info.clone());
        Ok(match old {
            Some(old) => MetaOutcome::Replaced { old, meta, replicas },
            None => MetaOutcome::Joined { meta },
        })
    }

    /// Moves every data replica of `old` to a fresh id on `new`.
    pub(super) fn replace_replicas(&mut self, old: NodeId, new: NodeId) -> BTreeMap<GroupId, ReplicaId> {
        let replaced: Vec<(GroupId, ReplicaId)> = self.replicas_on(old).collect();
        let mut fresh_ids = BTreeMap::new();
        for (group, stale) in replaced {
            let fresh = self.draw_replica_id();
            let info = self.groups.get_mut(&group).expect("replicas_on lists groups that exist");
            // A departing replica is dropped and not replaced.
            if info.departing.remove(&stale).is_none() {
                info.replace_replica(stale, fresh, new);
                fresh_ids.insert(group, fresh);
            }
        }
        self.name_initializers();
        fresh_ids
    }

    fn update_address(&mut self, node: NodeId, info: &NodeInfo) -> Result<MetaOutcome, MetaError> {
        let registered = self.nodes.get(&node).ok_or(MetaError::UnknownNode(node))?;
        if registered == info {
            return Ok(MetaOutcome::Unchanged);
        }
        let holder = self.node_at(&info.address()).filter(|holder| *holder != node);
        let moved_on = holder.map(|holder| (holder, NodeInfo::unknown(holder, info)));
        // § Refuse to put two nodes at one address. The topology would be invalid, and no node could apply the entry.
        if let Some((holder, unknown)) = &moved_on
            && (unknown.address() == info.address() || self.node_at(&unknown.address()).is_some())
        {
            return Err(MetaError::AddressTaken { address: info.address(), holder: *holder });
        }
        self.nodes.insert(node, info.clone());
        self.nodes.extend(moved_on);
        Ok(MetaOutcome::AddressUpdated)
    }

    fn forget(&mut self, node: NodeId) -> Result<MetaOutcome, MetaError> {
        if self.forgotten.contains(&node) {
            return Ok(MetaOutcome::Unchanged);
        }
        if !self.nodes.contains_key(&node) {
            return Err(MetaError::UnknownNode(node));
        }
        let held = self.replicas_on(node).next().filter(|_| !planted::is(Bug::ForgottenWithReplicas));
        if let Some((group, _)) = held {
            return Err(MetaError::HoldsReplica { node, group });
        }
        // The node's removal was cancelled after this op was planned.
        if !self.draining.contains_key(&node) {
            return Err(MetaError::Stays(node));
        }
        if self.nodes.len() == 1 {
            return Err(MetaError::LastNode);
        }
        self.remove_node(node);
        Ok(MetaOutcome::Forgotten)
    }

    fn remove_node(&mut self, node: NodeId) {
        self.nodes.remove(&node);
        self.meta.retain(|_, home| *home != node);
        self.absent.remove(&node);
        self.draining.remove(&node);
        self.group_policy.plain_nodes.remove(&node);
        self.losses.written_off.remove(&node);
        self.zones.set(node, "");
        for draining in self.draining.values_mut() {
            draining.successor = draining.successor.filter(|new| *new != node);
        }
        self.forgotten.insert(node);
    }
}

impl GroupInfo {
    fn replace_replica(&mut self, stale: ReplicaId, fresh: ReplicaId, home: NodeId) {
        self.replicas.remove(&stale);
        self.replicas.insert(fresh, home);
        if self.preferred == stale {
            self.preferred = fresh;
        }
    }

    /// Passes the initializer's role to another founding replica if the current initializer is replaced or absent. This
    /// matters only if the group has not been initialized yet.
    ///
    /// § If no founding replica is left, the initializer stays as it was: the group's data is lost, and the group must
    /// not be initialized again as if it were new.
    pub(super) fn name_initializer(&mut self, is_away: impl Fn(NodeId) -> bool) {
        let left = self.founding.iter().filter(|(replica, _)| self.replicas.contains_key(replica));
        let best = left.min_by_key(|(replica, home)| (is_away(**home), **replica != self.initializer));
        self.initializer = best.map_or(self.initializer, |(replica, _)| *replica);
    }
}
