//! The status of following in streams, put together from the nodes that hold the links and lead the groups.

use std::time::Duration;

use futures_util::future::join_all;
use kvorum_group::ResumePoint;
use kvorum_raft::Ask;
use kvorum_topology::{FollowStatus, GroupId, Halt, LinkState, LinkStatus, Stream, StreamStatus, Topology};
use serde::{Deserialize, Serialize};

use crate::plane::settings::cluster_config::ClusterSettings;

/// The survey of a Redis Cluster reports like a link, under this id.
pub const SURVEY_ID: u64 = 0;
const WAIT_MAX: Duration = Duration::from_millis(500);
const RESHARDING: &str = "the source is moving slots, and the shard is copied again when that has ended";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LinkReport {
    pub status: LinkStatus,
    /// What all groups have committed.
    pub point: Option<ResumePoint>,
}

/// The answer to [`Ask::StreamReport`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::plane) struct NodeReport {
    links: Vec<(u64, LinkReport)>,
    groups: Vec<GroupReport>,
}

#[derive(Debug, Serialize, Deserialize)]
struct GroupReport {
    group: GroupId,
    key_count: u64,
    /// The generation of which it has whole copies, if any.
    loaded: Option<u64>,
}

impl ClusterSettings {
    /// The whole, and each stream. § The whole is connected only if every link is, and every group has its keys.
    pub(in crate::plane) async fn streams_status(&self) -> Option<(FollowStatus, Vec<StreamStatus>)> {
        let topology = Some(self.replicas.newest_topology()).filter(|topology| topology.follows_streams())?;
        self.gather_stream_reports(&topology).await.status(&topology)
    }

    /// Like [`Self::streams_status`], but `None` unless the leaders of all groups have answered.
    pub(super) async fn complete_streams_status(
        &self,
        topology: &Topology,
    ) -> Option<(FollowStatus, Vec<StreamStatus>)> {
        let all = self.gather_stream_reports(topology).await;
        all.status(topology).filter(|_| all.groups.len() == topology.groups().len())
    }

    async fn gather_stream_reports(&self, topology: &Topology) -> NodeReport {
        let mut leaders: Vec<_> =
            topology.groups().keys().filter_map(|group| self.routes.leader_of_group(*group)).collect();
        leaders.sort_unstable();
        leaders.dedup();
        let answers =
            join_all(leaders.into_iter().map(|node| self.peers.ask(node, Ask::StreamReport, &[], WAIT_MAX))).await;
        let mut all = self.own_stream_report();
        for NodeReport { links, groups } in
            answers.iter().flatten().filter_map(|answer| postcard::from_bytes(answer).ok())
        {
            all.links.extend(links);
            all.groups.extend(groups);
        }
        all.groups.sort_unstable_by_key(|report| (report.group, report.loaded));
        all.groups.dedup_by_key(|report| report.group);
        all
    }

    /// The same for this node's own links, and for the streams that have none.
    pub(super) fn streams_status_here(&self) -> Option<FollowStatus> {
        let topology = Some(self.replicas.newest_topology()).filter(|topology| topology.follows_streams())?;
        let own = self.own_stream_report();
        let known =
            topology.followed().streams.iter().filter(|stream| stream.halt.is_some() || own.link(stream.id).is_some());
        own.sum(&topology, &known.map(|stream| own.status_of(stream)).collect::<Vec<_>>())
    }

    pub(in crate::plane) fn own_stream_report(&self) -> NodeReport {
        let links = self.links.lock().iter().map(|(id, report)| (*id, report.clone())).collect();
        let groups = self.replicas.led_groups().into_iter().map(|group| GroupReport {
            group: group.id(),
            key_count: group.keyspace().counters().keys,
            loaded: group.read_following(|state| (!state.cursors.is_loading).then_some(state.cursors.generation)),
        });
        NodeReport { links, groups: groups.collect() }
    }
}

impl NodeReport {
    fn status(&self, topology: &Topology) -> Option<(FollowStatus, Vec<StreamStatus>)> {
        let streams: Vec<_> = topology.followed().streams.iter().map(|stream| self.status_of(stream)).collect();
        let mut whole = self.sum(topology, &streams)?;
        if self.groups.len() != topology.groups().len() && whole.link.state == LinkState::Connected {
            whole.link.state = LinkState::Connecting;
        }
        Some((whole, streams))
    }

    fn link(&self, id: u64) -> Option<&LinkReport> {
        self.links.iter().find(|(own, _)| *own == id).map(|(_, report)| report)
    }

    fn status_of(&self, stream: &Stream) -> StreamStatus {
        let LinkReport { status, point } = self.link(stream.id).cloned().unwrap_or_default();
        let halted =
            |state, reason: &str| LinkStatus { state, trouble: Some(reason.to_owned()), ..LinkStatus::default() };
        let link = match &stream.halt {
            None => status,
            Some(Halt::Void) => halted(LinkState::Sync, RESHARDING),
            Some(Halt::Stopped(reason)) => halted(LinkState::Stopped, reason),
        };
        let (replication_id, offset) = point.map(|point| (point.replication_id, point.offset)).unwrap_or_default();
        let primary = stream.primary.to_string();
        let key_slots = stream.key_slots.to_string();
        StreamStatus { id: stream.id, primary, key_slots, replication_id, offset, link }
    }

    /// It has the state of the worst stream, the replication id of the first, and the sum of the offsets.
    fn sum(&self, topology: &Topology, streams: &[StreamStatus]) -> Option<FollowStatus> {
        let followed = topology.followed();
        let links = || streams.iter().map(|stream| &stream.link);
        let source = followed.source.as_ref()?;
        let is_loading = self.groups.iter().any(|report| report.loaded != Some(followed.generation));
        let worst_first = [LinkState::Stopped, LinkState::Connecting, LinkState::Sync, LinkState::Connected];
        let ordered = || worst_first.into_iter().flat_map(|state| links().filter(move |link| link.state == state));
        let state = ordered().next().map(|link| link.state).unwrap_or_default();
        // A failing survey explains why streams are missing, void or lack a primary.
        let is_waiting = matches!(state, LinkState::Connecting | LinkState::Sync);
        let survey = self.link(SURVEY_ID).filter(|_| is_waiting).map(|report| &report.status);
        let link = LinkStatus {
            state: if is_loading && state == LinkState::Connected { LinkState::Sync } else { state },
            lag_bytes: links().map(|link| link.lag_bytes).sum(),
            silent_seconds: links().map(|link| link.silent_seconds).max().unwrap_or(0),
            trouble: survey.into_iter().chain(ordered()).find_map(|link| link.trouble.clone()),
        };
        let first_id = streams.first().map_or("", |first| &first.replication_id);
        Some(FollowStatus {
            host: source.host.clone(),
            port: source.port,
            replication_id: if is_loading { String::new() } else { format!("{first_id:0>40}") },
            offset: streams.iter().map(|stream| stream.offset).fold(0, u64::saturating_add),
            key_count: self.groups.iter().map(|report| report.key_count).sum(),
            link,
        })
    }
}
