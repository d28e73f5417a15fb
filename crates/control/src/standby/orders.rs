//! Operator commands for a source and its standby. Each changes only the meta group's records, and is safe to repeat.

use kvorum_runtime::feature::Feature;
use kvorum_topology::{
    Counterpart, LinkState, Login, MetaOp, Pairing, Promotion, RemoteTask, Role, StandbyStatus, Task, Topology,
};

use super::error::OrderError;
use super::source::{Site, introduce};

/// A promotion begins only below this lag, since the source refuses writes until the standby has caught up.
const LAG_MS_MAX: u64 = 5000;

/// What a forced promotion does about slots whose copy is unfinished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingSlots {
    /// The promotion is refused.
    Refused,
    /// Each group empties its missing slots when it logs its new role.
    Emptied,
}

/// What a forced promotion does about the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceFate {
    /// The promoted cluster stops the source's writes when it reaches it (`old_sources.rs`).
    Stopped,
    /// The promotion is a drill.
    LeftAlone,
}

impl Site {
    /// Makes a new cluster a standby. § It does nothing once the cluster has been in a pair, so a flag that is left in
    /// place cannot undo a promotion.
    pub async fn begin_once(&self, login: Login) -> Result<(), OrderError> {
        let topology = self.topology();
        if topology.pairing().version > 0 {
            return Ok(());
        }
        let source = self.meet(&topology, login).await?;
        let groups = self.control.replicas.groups();
        // § A replica that has not replayed its log looks empty.
        if groups.iter().any(|group| !group.state().has_replayed()) {
            return Err(OrderError::Unsettled);
        } else if groups.iter().any(|group| !group.is_following() && !group.state().is_vacant()) {
            return Err(OrderError::NotEmpty);
        }
        self.record(&topology, &|next| next.copy(&source)).await
    }

    /// Replaces this cluster's data by a copy of another's, and makes it that cluster's standby.
    pub async fn follow_anew(&self, login: Login) -> Result<(), OrderError> {
        let topology = self.topology();
        if topology.pairing().source().is_some() && topology.pairing().remote_task.is_some() {
            return Err(OrderError::Promoting);
        } else if topology.is_primary() && self.control.settings.follow_status().await.is_some() {
            return Err(OrderError::Migrating);
        }
        let source = self.meet(&topology, login).await?;
        self.record(&topology, &|next| next.copy(&source)).await
    }

    /// Gives a standby other addresses or another login for its source.
    pub async fn change_login(&self, login: Login) -> Result<(), OrderError> {
        let topology = self.topology();
        let lineage = topology.pairing().source().ok_or(OrderError::NoStandby)?.lineage;
        introduce(&self.dial, &login, Some(lineage)).await?;
        self.record(&topology, &|next| next.role = Role::Standby(Counterpart { login: login.clone(), lineage })).await
    }

    /// Stops keeping log for a standby, until a standby polls this cluster again.
    pub async fn forget_standby(&self) -> Result<(), OrderError> {
        let topology = self.topology();
        if matches!(topology.pairing().role, Role::Sealed(_)) {
            return Err(OrderError::Sealed);
        } else if !topology.is_primary() || topology.pairing().version == 0 {
            return Ok(());
        }
        self.record(&topology, &|next| (next.has_standby, next.remote_task) = (false, None)).await
    }

    /// Begins a planned promotion, after which the source becomes this cluster's standby and connects with the login
    /// `back`.
    pub async fn promote(&self, back: Option<Login>) -> Result<(), OrderError> {
        let topology = self.topology();
        let pairing = topology.pairing();
        let (Some(source), None, Some(back)) = (pairing.source(), pairing.open_promotion(), back) else {
            return self.confirm_promoted(&topology).await;
        };
        let StandbyStatus { state, lag_ms, trouble, .. } = self.whole_link().await?;
        if state != LinkState::Connected || lag_ms > LAG_MS_MAX {
            return Err(OrderError::Behind(trouble.unwrap_or_else(|| format!("it is {lag_ms} ms behind"))));
        }
        let promotion = Promotion { of: topology.cluster_id(), number: pairing.version };
        let remote_task = RemoteTask { at: source.clone(), promotion, task: Task::Seal(back) };
        self.record(&topology, &|next| next.remote_task = Some(remote_task.clone())).await
    }

    /// Makes this cluster the primary without waiting for the other cluster, which the operator knows to be lost.
    pub async fn promote_by_force(&self, missing: MissingSlots, fate: SourceFate) -> Result<(), OrderError> {
        let topology = self.topology();
        let pairing = topology.pairing();
        let last_era = match pairing.role {
            Role::Primary => return self.confirm_promoted(&topology).await,
            // The lost standby may have committed its promotion and begun the next era, so skip that era.
            Role::Sealed(_) => pairing.era.saturating_add(1),
            Role::Superseded(promotion) => promotion.era,
            Role::Standby(_) => {
                match missing {
                    MissingSlots::Refused => self.whole_link().await?,
                    MissingSlots::Emptied => self.settled_link().await?,
                };
                pairing.era
            }
        };
        let supersedes = fate == SourceFate::Stopped && topology.level() >= Feature::Supersession.level();
        let op = if supersedes { MetaOp::SupersedeSource } else { MetaOp::Pair };
        let promote = |next: &mut Pairing| next.promote(last_era.saturating_add(1));
        Ok(self.control.settings.change_pairing_by(op, pairing, &promote).await?)
    }

    /// Ends the attempts to stop the writes of this cluster's old sources.
    pub async fn forget_old_sources(&self) -> Result<(), OrderError> {
        // § This node may not have heard of the promotion yet, and would then find nothing to forget.
        self.record(&self.topology(), &|_| ()).await?;
        for old in self.topology().old_sources() {
            self.control.meta.propose_anywhere(&MetaOp::ForgetOldSource { promotion: old.promotion }).await?;
        }
        Ok(())
    }

    pub async fn cancel_promotion(&self) -> Result<(), OrderError> {
        let topology = self.topology();
        topology.pairing().source().ok_or(OrderError::NoStandby)?;
        Ok(self.cancel(topology.pairing()).await?)
    }

    /// Succeeds if a promotion is under way or done.
    async fn confirm_promoted(&self, topology: &Topology) -> Result<(), OrderError> {
        let pairing = topology.pairing();
        match pairing.role {
            Role::Primary if pairing.era == 0 => Err(OrderError::NoStandby),
            Role::Sealed(_) => Err(OrderError::Sealed),
            Role::Superseded(_) => Err(OrderError::Superseded),
            Role::Standby(_) if pairing.open_promotion().is_none() => Err(OrderError::NoWayBack),
            Role::Primary | Role::Standby(_) => self.record(topology, &|_| ()).await,
        }
    }

    /// Returns the standby's status. § Fails unless every group is known to have the complete data of its slots, and is
    /// not about to replace that data by a copy.
    async fn whole_link(&self) -> Result<StandbyStatus, OrderError> {
        let link = self.settled_link().await?;
        match (link.state == LinkState::Sync, link.missing_slots.is_empty()) {
            (false, true) if link.is_whole => Ok(link),
            (false, false) => Err(OrderError::Missing(link.missing_slots)),
            (true, false) => Err(OrderError::Copying(format!("slots {} are missing", link.missing_slots))),
            (_, true) => Err(OrderError::Copying("slots may be missing at any moment".to_owned())),
        }
    }

    async fn settled_link(&self) -> Result<StandbyStatus, OrderError> {
        let status = self.control.settings.pair_status().await.filter(|status| status.is_settled);
        status.and_then(|status| status.link).ok_or(OrderError::Unsettled)
    }

    async fn meet(&self, topology: &Topology, login: Login) -> Result<Counterpart, OrderError> {
        let answer = introduce(&self.dial, &login, None).await?;
        let own = topology.lineage();
        if answer.lineage.cluster == own.cluster {
            Err(OrderError::Itself)
        } else if answer.hashing != Some(topology.key_hashing()) {
            Err(OrderError::Unrelated)
        } else if answer.lineage.era < own.era {
            Err(OrderError::LowerEra { own: own.era, theirs: answer.lineage.era })
        } else if answer.needs_one_group() && topology.groups().len() > 1 {
            Err(OrderError::SeveralGroups)
        } else {
            Ok(Counterpart { login, lineage: answer.lineage })
        }
    }

    async fn record(&self, known: &Topology, change: &(dyn Fn(&mut Pairing) + Sync)) -> Result<(), OrderError> {
        Ok(self.control.settings.change_pairing(known.pairing(), change).await?)
    }
}
