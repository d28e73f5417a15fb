//! Starts, ends and reports the following of a Redis from any node, by asking the leader of the cluster's only group.
//! With several groups or `--spread`, or for a Redis Cluster, `streams.rs` takes over.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use kvorum_group::{FollowFence, FollowOp, Group};
use kvorum_protocol::slot::KeySlot;
use kvorum_raft::{Ask, failpoints};
use kvorum_runtime::feature::{FLOOR_LEVEL, Feature};
use kvorum_topology::{FollowSource, FollowStatus, GroupId, Topology};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::plane::failure::Failure;
use crate::plane::polling::{CHANGE_WAIT_MAX, wait_until};
use crate::plane::routes::Route;
use crate::plane::settings::cluster_config::ClusterSettings;
use crate::plane::settings::source_load::fence_against_load;

pub(in crate::plane) const AWAITS_SOURCE: &str =
    "the cluster has not loaded the snapshot of the source that it follows";
pub(super) const STATUS_WAIT_MAX: Duration = Duration::from_millis(500);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A change to the following of a Redis. Each change is idempotent.
#[derive(Clone, Serialize, Deserialize)]
pub enum FollowChange {
    Start(FollowSource),
    /// Like `Start`, but ignored if the cluster has ever followed. § A line left in redis.conf must not undo the
    /// cut-over.
    StartOnce(FollowSource),
    End,
    /// The source is any node of a Redis Cluster.
    StartCluster(FollowSource),
    /// Like `End`, but not logged while a snapshot is being loaded.
    EndUnlessLoading,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum FollowError {
    #[error("this setting is for a cluster with one group and without spread; remove it, and run `kvorum migrate`")]
    SeveralGroups,
    #[error("this cluster has keys or functions, which following would delete; run FLUSHALL and FUNCTION FLUSH first")]
    NotEmpty,
    /// Never sent. It keeps the places of the variants.
    #[error("the cluster's feature level is too low")]
    Level,
    #[error("no leader has confirmed the change, so it may or may not happen; try again")]
    Unknown,
}

/// Also has the reasons that the asked node finds by itself, and never sends.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FollowRefusal {
    #[error(transparent)]
    Follow(#[from] FollowError),
    #[error("this cluster follows another kind of source; send it REPLICAOF NO ONE, FLUSHALL and FUNCTION FLUSH first")]
    OtherKind,
    #[error("this cluster is moving slots or changing its number of groups; try again when that has ended")]
    Reshaping,
    #[error("this cluster is a standby or is sealed; see `kvorum cluster promote`")]
    NotPrimary,
    #[error("a snapshot of the source is being loaded")]
    Loading,
    #[error(
        "the source's snapshot is loaded only in part, and the load cannot finish: {0}. Remove the cause, or drop that \
         part with REPLICAOF NO ONE DISCARD"
    )]
    Unfinished(String),
}

/// What [`FollowChange::End`] does while a snapshot is not loaded whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartialLoad {
    Refuse,
    Discard,
}

impl FollowChange {
    fn level(&self) -> u16 {
        if matches!(self, Self::EndUnlessLoading) { Feature::GuardedCutOver.level() } else { FLOOR_LEVEL }
    }
}

impl ClusterSettings {
    pub async fn change_following(&self, change: &FollowChange, partial: PartialLoad) -> Result<(), FollowRefusal> {
        if !self.replicas.newest_topology().is_primary() {
            return if matches!(change, FollowChange::StartOnce(_)) { Ok(()) } else { Err(FollowRefusal::NotPrimary) };
        }
        let deadline = Instant::now() + CHANGE_WAIT_MAX;
        let is_guarded = matches!(change, FollowChange::End) && partial == PartialLoad::Refuse;
        let guarded = FollowChange::EndUnlessLoading;
        let leader_guards = is_guarded && self.replicas.topology().level() >= guarded.level();
        let body = postcard::to_vec(if leader_guards { &guarded } else { change }).expect("texts encode");
        let generation = loop {
            let topology = self.replicas.newest_topology();
            let has_followed = topology.followed().generation > 0;
            let needs_streams = match change {
                FollowChange::StartCluster(_) => true,
                FollowChange::StartOnce(_) => has_followed,
                FollowChange::Start(_) | FollowChange::End | FollowChange::EndUnlessLoading => {
                    topology.follows_streams() || (is_sharded(&topology) && self.follow_status().await.is_none())
                }
            };
            let checked = if is_guarded { self.check_no_load().await } else { Ok(()) };
            failpoints::before("follow", GroupId::META.0).await;
            let outcome = if let Err(refusal) = checked {
                Err(refusal)
            } else if needs_streams {
                self.change_streams(&topology, change).await.map(|()| 0)
            } else {
                let outcome = match self.ask_leader(Ask::ChangeFollowing, &body, CHANGE_WAIT_MAX).await {
                    Some(outcome) => outcome,
                    None => self.change_following_here(&body).await,
                };
                outcome.map_err(FollowRefusal::from)
            };
            if outcome != Err(FollowError::Unknown.into()) || Instant::now() > deadline {
                break outcome?;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        // Wait for the local replica, because the next ROLE on this node reads from it.
        let is_known = |group: Arc<Group>| group.read_following(|following| following.generation) >= generation;
        wait_until(STATUS_WAIT_MAX, || self.first_replica().is_none_or(is_known)).await;
        Ok(())
    }

    /// `None` if the cluster follows nothing. A node whose replica has replayed its log knows that without asking.
    pub async fn follow_status(&self) -> Option<FollowStatus> {
        if let Some((status, _)) = self.streams_status().await {
            return Some(status);
        } else if let status @ Some(_) = Box::pin(self.standby_as_replica()).await {
            return status;
        }
        let informed = self.first_replica().filter(|group| group.state().has_replayed());
        let may_follow = informed.map_or(self.replicas.topology().groups().len() == 1, |group| group.is_following());
        if !may_follow {
            return None;
        }
        self.ask_leader(Ask::FollowStatus, &[], STATUS_WAIT_MAX).await.unwrap_or_else(|| self.follow_status_here())
    }

    /// Fails while reads get `LOADING` because the source's snapshot is missing. It works on a node without a replica
    /// too, which asks the leader.
    pub async fn check_source_loaded(&self) -> Result<(), Failure> {
        let lacks_snapshot = match self.first_replica().filter(|_| !self.replicas.newest_topology().keeps_shape()) {
            Some(group) => group.lacks_snapshot(),
            None => self.follow_status().await.is_some_and(|status| status.replication_id.is_empty()),
        };
        if lacks_snapshot { Err(Failure(AWAITS_SOURCE.to_owned())) } else { Ok(()) }
    }

    pub fn follow_status_here(&self) -> Option<FollowStatus> {
        self.streams_status_here()
            .or_else(|| self.standby_as_replica_here())
            .or_else(|| self.first_replica()?.follow_status())
    }

    /// Makes the change as the group's leader. Returns the generation that includes it.
    pub(in crate::plane) async fn change_following_here(&self, body: &[u8]) -> Result<u64, FollowError> {
        let (Route::Local(group), Ok(change)) = (self.routes.route(first_key_slot()), postcard::from_bytes(body))
        else {
            return Err(FollowError::Unknown);
        };
        group.read_index().await.map_err(|_| FollowError::Unknown)?;
        let known = group.read_following(Clone::clone);
        // The asking node, or this group, is behind the meta group.
        if known.cursors.is_following {
            return Err(FollowError::Unknown);
        }
        let fence = if matches!(change, FollowChange::EndUnlessLoading) {
            // The asking node checks again, and finds the reason.
            fence_against_load(&group, &known).ok_or(FollowError::Unknown)?
        } else {
            FollowFence::Operator { generation: known.generation }
        };
        let op = match change {
            FollowChange::StartCluster(_) => return Err(FollowError::Unknown),
            FollowChange::End | FollowChange::EndUnlessLoading if known.source.is_some() => FollowOp::End,
            FollowChange::StartOnce(source) if known.generation == 0 => FollowOp::Start(source),
            FollowChange::Start(source) if known.source.as_ref() != Some(&source) || known.failure.is_some() => {
                FollowOp::Start(source)
            }
            FollowChange::Start(_)
            | FollowChange::StartOnce(_)
            | FollowChange::End
            | FollowChange::EndUnlessLoading => return Ok(known.generation),
        };
        if known.source.is_none() {
            self.check_vacant(&group)?;
        }
        failpoints::before("log-follow", group.id().0).await;
        let is_applied = group.submit_following(BytesMut::new(), op, fence).await;
        is_applied.then(|| group.read_following(|following| following.generation)).ok_or(FollowError::Unknown)
    }

    fn check_vacant(&self, group: &Group) -> Result<(), FollowError> {
        let topology = self.replicas.newest_topology();
        if is_sharded(&topology) {
            Err(FollowError::SeveralGroups)
        } else if group.keyspace().counters().keys > 0 || topology.libraries().iter().next().is_some() {
            Err(FollowError::NotEmpty)
        } else {
            Ok(())
        }
    }

    /// This node's replica of the group that would follow.
    pub(super) fn first_replica(&self) -> Option<Arc<Group>> {
        self.replicas.group(self.routes.group_of(first_key_slot())?)
    }

    /// Asks the leader of the group that would follow. `None` unless another node leads it and answers.
    pub(super) async fn ask_leader<T: serde::de::DeserializeOwned>(
        &self,
        kind: Ask,
        body: &[u8],
        wait: Duration,
    ) -> Option<T> {
        let leader = self.routes.leader_of(first_key_slot())?;
        postcard::from_bytes(&self.peers.ask(leader, kind, body, wait).await.ok()?).ok()
    }
}

/// § With `--spread`, a single group has the rules of several, because a node that joins brings another group.
fn is_sharded(topology: &Topology) -> bool {
    topology.groups().len().max(topology.target_group_count()) > 1 || !topology.spread().is_empty()
}

fn first_key_slot() -> KeySlot {
    KeySlot::new(0).expect("0 is a key slot")
}
