//! A replica's answers to a standby. The part of an answer that does not fit into one message is kept here as a
//! *download*, which the standby fetches piece by piece.
//!
//! § A download is dropped when nobody has fetched from it for `IDLE_MAX`, and sooner if writes need its memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kvorum_group::{Anchor, Extract, SlotImage, SupplyError};
use kvorum_protocol::slot::SlotSet;
use kvorum_raft::blocking;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::{Part, Patience, Reservation, STALL_POLL};
use kvorum_runtime::random;
use kvorum_topology::GroupId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::messages::{GroupCall, Label, Piece, Rest};
use crate::plane::peers::Peers;
use crate::plane::replicas::Replicas;
use crate::plane::routes::Routes;
use crate::plane::settings::ClusterSettings;

/// The largest payload of a piece. Small enough that the payload and its label fit into one answer to a peer.
const PIECE_BYTES_MAX: usize = 224 << 10;
const IDLE_MAX: Duration = Duration::from_secs(30);
/// Limit on the downloads that a node keeps. Further requests fail with `SupplyError::Memory`.
const DOWNLOAD_COUNT_MAX: usize = 1024;
/// Limit on concurrent copies. Each has a point-in-time image of its slots, and a write must keep the record that it
/// replaces for every image of that slot.
const IMAGE_COUNT_MAX: usize = 16;

/// Gives this cluster's entries and keys to a standby.
pub struct Supply {
    pub(super) replicas: Arc<Replicas>,
    pub(super) routes: Arc<Routes>,
    pub(super) peers: Arc<Peers>,
    pub(super) settings: Arc<ClusterSettings>,
    downloads: Mutex<SortedMap<u64, (Download, Instant)>>,
    parked: Notify,
}

/// The body of `Ask::Supply`. Its trailer is the standby's anchor, and that of the answer is the piece's anchor.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Order {
    Begin { group: GroupId, call: GroupCall, slots: SlotSet, bytes_max: usize },
    Continue { id: u64, bytes_max: usize },
}

struct Download {
    parts: VecDeque<Bytes>,
    /// For a copy: the image from which further parts are encoded once `parts` is empty.
    image: Option<Box<SlotImage>>,
    reservation: Reservation,
}

impl Supply {
    pub(in crate::plane) fn new(
        replicas: &Arc<Replicas>,
        routes: &Arc<Routes>,
        peers: &Arc<Peers>,
        settings: &Arc<ClusterSettings>,
    ) -> Self {
        let replicas = replicas.clone();
        let routes = routes.clone();
        let peers = peers.clone();
        let settings = settings.clone();
        Self { replicas, routes, peers, settings, downloads: Mutex::default(), parked: Notify::new() }
    }

    /// How many bytes of entries or pages this node should hold at once, for one request of a standby.
    pub(crate) fn budget_bytes(&self) -> usize {
        (self.replicas.ledger().balance().free_bytes / 16).clamp(64 << 10, 4 << 20) as usize
    }

    /// Drops the downloads that the standby has stopped fetching. Runs until aborted.
    pub async fn drop_idle_downloads(self: Arc<Self>) {
        loop {
            if self.downloads.lock().is_empty() {
                self.parked.notified().await;
            }
            tokio::time::sleep(STALL_POLL).await;
            let mut images = Vec::new();
            self.downloads.lock().retain(|_, (download, at)| {
                let stays = at.elapsed() < IDLE_MAX && !self.replicas.ledger().abandons(at.elapsed(), Patience::Step);
                images.extend(download.image.take_if(|_| !stays));
                stays
            });
            if !images.is_empty() {
                tracing::warn!("a standby's copy has stalled, and is abandoned");
                let _ = blocking(move || drop(images)).await;
            }
        }
    }

    pub(in crate::plane) async fn answer_peer(&self, body: &[u8]) -> (Result<Piece, SupplyError>, Option<Anchor>) {
        let Ok((order, known)) = postcard::from_bytes(body) else { return (Err(SupplyError::Unavailable), None) };
        let piece = self.fill(order, known).await;
        let anchor = piece.as_ref().ok().and_then(|piece| piece.anchor);
        (piece, anchor)
    }

    /// Returns the first or next piece for `order`, and keeps the remainder as a download. `known` is the standby's
    /// anchor for the group.
    pub(super) async fn fill(&self, order: Order, known: Option<Anchor>) -> Result<Piece, SupplyError> {
        let ((label, mut download, anchor), bytes_max) = match order {
            Order::Begin { group, call, slots, bytes_max } => {
                (self.begin(group, (call, known), slots, bytes_max.min(self.budget_bytes())).await?, bytes_max)
            }
            Order::Continue { id, bytes_max } => {
                let (download, _) = self.downloads.lock().remove(&id).ok_or(SupplyError::Dropped)?;
                ((Label::Continued, download, None), bytes_max)
            }
        };
        if let Some(mut image) = download.image.take_if(|_| download.parts.is_empty()) {
            let encode = move || {
                let frames = image.next_frames(PIECE_BYTES_MAX / 4 * 3)?;
                Some(((!frames.is_empty()).then_some(image), frames))
            };
            let (image, frames) = blocking(encode).await.ok().flatten().ok_or(SupplyError::Dropped)?;
            // The image keeps two buffers.
            download.reservation.record(2 * frames.len().max(PIECE_BYTES_MAX) as u64);
            (download.image, download.parts) = (image, [frames].into());
        }
        let mut bytes = BytesMut::new();
        let bytes_max = bytes_max.min(PIECE_BYTES_MAX);
        while let Some(part) = download.parts.front_mut().filter(|_| bytes.len() < bytes_max) {
            bytes.extend_from_slice(&part.split_to(part.len().min(bytes_max - bytes.len())));
            download.parts.pop_front_if(|part| part.is_empty());
        }
        let rest = (download.image.is_some() || !download.parts.is_empty()).then(|| {
            let id = random::draw_u64();
            self.downloads.lock().insert(id, (download, Instant::now()));
            self.parked.notify_one();
            Rest { node: self.replicas.node(), id }
        });
        Ok(Piece { label, bytes: bytes.freeze(), rest, anchor })
    }

    async fn begin(
        &self,
        group: GroupId,
        (call, known): (GroupCall, Option<Anchor>),
        slots: SlotSet,
        bytes_max: usize,
    ) -> Result<(Label, Download, Option<Anchor>), SupplyError> {
        let group = self.replicas.group(group).ok_or(SupplyError::Unavailable)?;
        if !self.has_capacity_for(call) {
            return Err(SupplyError::Memory);
        } else if let Some(known) = known {
            group.check_anchor(known).await?;
        }
        let empty = Download {
            parts: VecDeque::new(),
            image: None,
            reservation: Reservation::new(self.replicas.ledger(), Part::Transfers),
        };
        Ok(match call {
            GroupCall::Present => {
                (Label::Track(group.present_track().await?), empty, group.anchor_up_to(u64::MAX).await)
            }
            GroupCall::Origin => {
                // This fails until the group has logged its promotion. A group that was created later has no origin,
                // and is replicated from the start of its log.
                group.present_track().await?;
                (Label::Track(group.pair().origin.clone().unwrap_or_default()), empty, None)
            }
            GroupCall::Entries(after) => {
                let Extract { parts, commit_index, is_cut, mut anchor, reservation } =
                    group.extract(after, slots, bytes_max).await?;
                if anchor.or(known).is_none() {
                    anchor = group.anchor_up_to(after.index).await;
                }
                let total_bytes = parts.iter().map(Bytes::len).sum();
                (
                    Label::Entries { commit_index, is_cut, total_bytes },
                    Download { parts, image: None, reservation },
                    anchor,
                )
            }
            GroupCall::Copy => {
                let (head, image) = group.take_slot_image(slots).await.ok_or(SupplyError::Unavailable)?;
                (
                    Label::Copy(head),
                    Download { image: Some(Box::new(image)), ..empty },
                    group.anchor_up_to(u64::MAX).await,
                )
            }
            GroupCall::Clock => {
                group.read_index().await.map_err(|_| SupplyError::Unavailable)?;
                (Label::Clock(group.time().clock), empty, None)
            }
            GroupCall::Sizes => {
                (Label::Sizes(group.served_slot_sizes().await.ok_or(SupplyError::Unavailable)?), empty, None)
            }
            GroupCall::Prove => {
                group.prove_anchor(known.ok_or(SupplyError::Unavailable)?).await?;
                (Label::Proved, empty, None)
            }
        })
    }

    fn has_capacity_for(&self, call: GroupCall) -> bool {
        let balance = self.replicas.ledger().balance();
        let downloads = self.downloads.lock();
        let held_bytes: u64 = downloads.values().map(|(download, _)| download.reservation.bytes()).sum();
        let image_count = downloads.values().filter(|(download, _)| download.image.is_some()).count();
        downloads.len() < DOWNLOAD_COUNT_MAX
            && (held_bytes < balance.working_bytes / 16 || !balance.is_spent())
            && (!matches!(call, GroupCall::Copy) || image_count < if balance.is_spent() { 1 } else { IMAGE_COUNT_MAX })
    }
}
