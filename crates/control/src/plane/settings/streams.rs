//! Starts and ends following in streams. The meta group decides, and then each group logs that for itself.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_group::StreamStep;
use kvorum_topology::{FollowSource, Followed, MetaOp, Topology};

use crate::plane::polling::{CHANGE_WAIT_MAX, wait_until};
use crate::plane::settings::cluster_config::ClusterSettings;
use crate::plane::settings::following::{FollowChange, FollowError, FollowRefusal};
use crate::plane::settings::stream_calls::{StreamAnswer, StreamCall};

const INTERVAL: Duration = Duration::from_millis(100);

impl ClusterSettings {
    /// Makes one attempt. `FollowError::Unknown` asks for another.
    pub(super) async fn change_streams(&self, topology: &Topology, change: &FollowChange) -> Result<(), FollowRefusal> {
        match change {
            FollowChange::End | FollowChange::EndUnlessLoading => self.end_streams(topology).await,
            // It comes here only if the cluster has followed before.
            FollowChange::StartOnce(_) => Ok(()),
            FollowChange::Start(source) => self.start_streams(topology, source, false).await,
            FollowChange::StartCluster(source) => self.start_streams(topology, source, true).await,
        }
    }

    /// Fails if another record has replaced the predecessor of `next` first.
    pub async fn record_followed(&self, next: &Followed) -> Result<(), FollowRefusal> {
        self.meta.propose_anywhere(&MetaOp::Follow(Box::new(next.clone()))).await.map_err(|_| FollowError::Unknown)?;
        wait_until(CHANGE_WAIT_MAX, || self.replicas.newest_topology().followed().version >= next.version).await;
        Ok(())
    }

    /// Keeps the groups that this node leads in line with the meta group's record, whatever has become of the node that
    /// changed it. Runs until aborted.
    pub async fn keep_cursors(self: Arc<Self>) {
        let mut changes = self.routes.changes();
        loop {
            let topology = self.replicas.newest_topology();
            let followed = topology.followed();
            let mut is_busy = self.drop_stale_ops() || topology.follows_streams();
            for group in self.replicas.led_groups() {
                let mut steps: Vec<_> = group.read_following(|state| {
                    let void =
                        state.cursors.all.iter().map(|(cursor, _)| cursor.stream).filter(|id| followed.has_voided(*id));
                    let turn = (state.cursors.is_following || topology.follows_streams()).then(|| turn_of(followed));
                    turn.into_iter()
                        .chain(void.filter(|_| topology.follows_streams()).map(|stream| StreamStep::Void { stream }))
                        .collect()
                });
                steps.retain(|step| group.state().admits(step));
                for step in steps {
                    is_busy = true;
                    // The next round looks again.
                    let _ = self.call_group(&StreamCall::new(group.id(), Some(step)), &[]).await;
                }
            }
            tokio::select! {
                _ = changes.changed() => (),
                () = tokio::time::sleep(INTERVAL), if is_busy => (),
            }
        }
    }

    async fn start_streams(
        &self,
        topology: &Topology,
        source: &FollowSource,
        is_cluster: bool,
    ) -> Result<(), FollowRefusal> {
        let known = topology.followed();
        let is_new = !topology.follows_streams();
        if (is_new && self.follow_status().await.is_some()) || (!is_new && known.is_cluster != is_cluster) {
            return Err(FollowRefusal::OtherKind);
        } else if is_new && topology.is_reshaping() {
            return Err(FollowRefusal::Reshaping);
        } else if is_new {
            let is_vacant = self.tell_groups(topology, known).await?.iter().all(|answer| answer.is_vacant);
            if !is_vacant || topology.libraries().iter().next().is_some() {
                return Err(FollowError::NotEmpty.into());
            }
        }
        let next = known.with(&|next| next.start(source, is_cluster));
        self.record_followed(&next).await?;
        if self.tell_groups(topology, &next).await?.iter().all(|answer| answer.generation >= next.generation) {
            return Ok(());
        }
        // § A client has written meanwhile, and its group has not begun.
        if is_new {
            self.end_streams(&self.replicas.newest_topology()).await?;
        }
        Err(FollowError::NotEmpty.into())
    }

    /// § This is logged even if nothing seems to be followed, because this node's topology may be outdated.
    async fn end_streams(&self, topology: &Topology) -> Result<(), FollowRefusal> {
        let next = topology.followed().with(&Followed::end);
        self.record_followed(&next).await?;
        Ok(self.tell_groups(topology, &next).await.map(drop)?)
    }

    async fn tell_groups(&self, topology: &Topology, followed: &Followed) -> Result<Vec<StreamAnswer>, FollowError> {
        let calls: Vec<_> =
            topology.groups().keys().map(|group| StreamCall::new(*group, Some(turn_of(followed)))).collect();
        let answers = join_all(calls.iter().map(|call| self.call_group(call, &[]))).await;
        answers.into_iter().map(|answer| answer.map_err(|_| FollowError::Unknown)).collect()
    }
}

fn turn_of(Followed { generation, source, .. }: &Followed) -> StreamStep {
    let generation = *generation;
    if source.is_some() { StreamStep::Begin { generation } } else { StreamStep::End { generation } }
}
