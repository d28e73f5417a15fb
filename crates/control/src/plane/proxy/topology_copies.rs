//! Carries the topology from a server to a proxy, or to a lagging server, in pieces that fit into one answer each.
//!
//! Users, function libraries and index definitions can take megabytes, so they are left out if the proxy has their
//! current version.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kvorum_raft::Ask;
use kvorum_topology::{ClusterConfig, Epoch, NodeId, Topology};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::plane::long_messages::part_at;
use crate::plane::proxy::handle::Proxy;

/// Encodings of each form that a server keeps, so that a proxy can finish its copy while the topology changes.
const COPIES_KEPT: usize = 2;

const PIECE_WAIT_MAX: Duration = Duration::from_secs(1);

/// A server's latest encodings, the short ones first and then the whole ones.
#[derive(Debug, Default)]
pub(crate) struct TopologyCopies(Mutex<[VecDeque<(Epoch, Bytes)>; 2]>);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct CopyId {
    epoch: Epoch,
    /// Whether the copy includes the users, the libraries and the index definitions.
    is_whole: bool,
}

#[derive(Debug, Serialize, Deserialize)]
enum PieceRequest {
    First { config_version: Option<u64> },
    Next { copy: CopyId, offset: usize },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    copy: CopyId,
    is_last: bool,
    bytes: Bytes,
}

impl TopologyCopies {
    /// The answer to [`Ask::Topology`]. `None` if the copy is no longer kept, and the proxy has to begin again.
    pub fn answer(&self, body: &[u8], topology: &Topology) -> Option<Piece> {
        let (copy, offset) = match postcard::from_bytes(body).ok()? {
            PieceRequest::First { config_version } => {
                let is_whole = config_version.is_none() || config_version != config_version_of(topology);
                (CopyId { epoch: topology.epoch(), is_whole }, 0)
            }
            PieceRequest::Next { copy, offset } => (copy, offset),
        };
        let kept = &mut self.0.lock()[usize::from(copy.is_whole)];
        if copy.epoch == topology.epoch() && kept.iter().all(|(epoch, _)| *epoch != copy.epoch) {
            let bytes = if copy.is_whole { topology.encode() } else { topology.without_large_parts().encode() };
            kept.push_front((copy.epoch, bytes.into()));
            kept.truncate(COPIES_KEPT);
        }
        let (_, all) = kept.iter().find(|(epoch, all)| *epoch == copy.epoch && offset < all.len())?;
        let part = part_at(all, offset);
        Some(Piece { copy, is_last: offset + part.len() == all.len(), bytes: all.slice_ref(part) })
    }
}

impl Proxy {
    /// The server's newest topology. `None` if it does not arrive whole.
    pub(in crate::plane) async fn copy_topology(&self, server: NodeId) -> Option<Topology> {
        let known = self.replicas.newest_topology();
        let mut offset = 0;
        let mut request = PieceRequest::First { config_version: config_version_of(&known) };
        loop {
            let body = postcard::to_vec(&request).expect("numbers encode");
            let answer = self.peers.ask(server, Ask::Topology, &body, PIECE_WAIT_MAX).await.ok()?;
            let piece = postcard::from_bytes::<Option<Piece>>(&answer).ok()??;
            self.long_topology.add((), offset, &piece.bytes, Instant::now()).ok()?;
            offset += piece.bytes.len();
            if piece.is_last {
                let topology = Topology::decode(&self.long_topology.take((), offset).ok()?).ok()?;
                return Some(if piece.copy.is_whole { topology } else { topology.with_large_parts_of(&known) });
            }
            request = PieceRequest::Next { copy: piece.copy, offset };
        }
    }

    pub(in crate::plane) fn answer_topology(&self, body: &[u8]) -> Option<Piece> {
        self.topology_copies.answer(body, &self.replicas.newest_topology())
    }
}

fn config_version_of(topology: &Topology) -> Option<u64> {
    topology.config().map(ClusterConfig::version)
}
