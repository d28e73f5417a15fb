//! Notices peers that are too far away for this node's election timeouts, and tells the log and the status.
//!
//! A leader has one heartbeat in flight to each follower, so its latest acknowledgement can be two round trips old. The
//! lease, which is half the longer timeout, has to outlast that. An election takes two round trips as well, for the
//! pre-vote and the vote, and has to end within the shorter timeout. Nothing here changes a timeout or a membership.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_group::Timers;
use kvorum_raft::Ask;
use kvorum_topology::{FAR_PEER_ADVICE, FarPeer, NodeId};
use tokio::time::Instant;

use crate::plane::reports::handle::Reports;

const ROUND_PAUSE: Duration = Duration::from_secs(5);
/// A peer is far only if so many probes in a row are slow, so that a busy moment does not count.
const PROBE_COUNT: usize = 5;
const PROBE_PAUSE: Duration = Duration::from_millis(250);
/// A peer that takes longer is hung, not far: it could not have completed a handshake.
const PROBE_WAIT_MAX: Duration = Duration::from_secs(2);

impl Reports {
    /// Runs until aborted.
    pub async fn watch_distances(self: Arc<Self>, timers: Timers) {
        let round_trip_max = (timers.election_max / 4).min(timers.election_min / 2);
        loop {
            tokio::time::sleep(ROUND_PAUSE).await;
            let topology = self.replicas.topology();
            let peers = topology.nodes().keys().filter(|node| **node != self.replicas.node());
            let measured = join_all(peers.map(|node| self.slow_round_trip(*node, round_trip_max))).await;
            let farthest = measured.into_iter().flatten().max().map(|(round_trip, node)| FarPeer {
                node: topology.name_of(self.replicas.node()),
                peer: topology.name_of(node),
                round_trip_ms: round_trip.as_millis() as u64,
                round_trip_ms_max: round_trip_max.as_millis() as u64,
            });
            let earlier = std::mem::replace(&mut *self.far_peer.lock(), farthest.clone());
            match (earlier, farthest) {
                (None, Some(far)) => tracing::warn!("{far}. {FAR_PEER_ADVICE}"),
                (Some(_), None) => tracing::info!("no peer is too far for the election timeouts any more"),
                (None, None) | (Some(_), Some(_)) => (),
            }
        }
    }

    pub(in crate::plane) fn own_far_peer(&self) -> Option<FarPeer> {
        self.far_peer.lock().clone()
    }

    /// The shortest of several round trips to `node`. `None` if one is within `round_trip_max`, or gets no answer.
    async fn slow_round_trip(&self, node: NodeId, round_trip_max: Duration) -> Option<(Duration, NodeId)> {
        let mut shortest = Duration::MAX;
        for _ in 0..PROBE_COUNT {
            let sent = Instant::now();
            // A node answers this question at once.
            self.peers.ask(node, Ask::HasKey, &[], PROBE_WAIT_MAX).await.ok()?;
            shortest = shortest.min(sent.elapsed());
            if shortest <= round_trip_max {
                return None;
            }
            tokio::time::sleep(PROBE_PAUSE).await;
        }
        Some((shortest, node))
    }
}
