//! The records of a feed. They share the link's stream with published messages, whose bodies begin with 0, 1 or 128.
//!
//! ```text
//! kind u8 (2 update, 3 report, 4 refusal) | sender's node id, 20 bytes | feed u64 | number u64 | items   little-endian
//! ```
//! The items are [`FeedItem`]s in postcard's encoding, one after the other.

use bytes::Buf;
use kvorum_control::plane::ControlPlane;
use kvorum_topology::NodeId;
use serde::{Deserialize, Serialize, Serializer};

use crate::pubsub::events::{EventFilter, Range};

/// A record takes no further counts or observations once they have this many bytes.
pub const RECORD_BYTES: usize = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordKind {
    /// From the origin. The first one opens the feed.
    Update = 2,
    /// From the peer.
    Report = 3,
    /// From the peer: it does not know the feed, or has missed an update.
    Refusal = 4,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeedHeader {
    pub kind: RecordKind,
    /// Chosen by the origin.
    pub feed: u64,
    /// Counts the feed's records of this kind, from 1.
    pub number: u64,
}

#[derive(Debug, PartialEq)]
pub struct FeedRecord<'a> {
    pub from: NodeId,
    pub header: FeedHeader,
    pub items: Vec<FeedItem<'a>>,
}

/// Which kinds of clients the origin has. Its subscribers are known from their counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interests {
    pub tracking: bool,
    pub monitors: bool,
}

/// The last item of every update. The peer sends it back once the update is in force.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The peer now knows all that the origin had to tell when this ticket was drawn.
    pub ticket: u64,
    /// By the origin's clock.
    pub sent_us: u64,
    pub interests: Interests,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum FeedItem<'a> {
    Probe(Probe),
    /// In updates: how many subscribers a name has now. `kind` is the index of a `SubscriptionKind`.
    Count {
        kind: u8,
        name: &'a [u8],
        count: u32,
    },
    /// In updates: a tracking client wants to redirect to the client with this id.
    Find(u64),
    /// In updates: a redirected invalidation, of all keys if it names none.
    Invalidate {
        target: u64,
        #[serde(borrow)]
        keys: Option<Vec<&'a [u8]>>,
    },
    /// In reports, as are all below: the answer to `Find` from the node that has the client.
    Found(u64),
    /// The target of a redirection has disconnected.
    Gone(u64),
    Read {
        client: u64,
        #[serde(serialize_with = "in_one_piece")]
        key: &'a [u8],
    },
    Changed {
        author: Option<u64>,
        #[serde(serialize_with = "in_one_piece")]
        key: &'a [u8],
    },
    /// Any key may have changed.
    Interrupted,
    Notification {
        #[serde(serialize_with = "in_one_piece")]
        channel: &'a [u8],
        #[serde(serialize_with = "in_one_piece")]
        message: &'a [u8],
    },
    MonitorLine(#[serde(serialize_with = "in_one_piece")] &'a [u8]),
    /// In a report, this asks for all counts again. In an update, it says that they follow.
    Recount,
    /// In every update, while the origin wants ranges of keyspace events.
    WantedEvents(EventFilter),
    /// In reports.
    Events(#[serde(borrow)] Range<'a>),
}

impl FeedHeader {
    /// Queues a record whose encoded items are `parts`. False if it is dropped.
    pub fn send(self, to: NodeId, parts: &[&[u8]], control: &ControlPlane) -> bool {
        let header = self.encode(control.replicas.node());
        control.peers.send_record(to, &[&[&header[..]], parts].concat())
    }

    fn encode(self, from: NodeId) -> Vec<u8> {
        [&[self.kind as u8][..], &from.0, &self.feed.to_le_bytes(), &self.number.to_le_bytes()].concat()
    }
}

impl FeedItem<'_> {
    pub fn append_to(&self, items: &mut Vec<u8>) {
        postcard::to_extend(self, items).expect("an item has serializable fields only");
    }
}

impl<'a> FeedRecord<'a> {
    /// `None` for anything but a sound record of a feed.
    pub fn decode(mut body: &'a [u8]) -> Option<Self> {
        let first = body.try_get_u8().ok()?;
        let kinds = [RecordKind::Update, RecordKind::Report, RecordKind::Refusal];
        let kind = kinds.into_iter().find(|kind| *kind as u8 == first)?;
        let (from, mut rest) = body.split_first_chunk()?;
        let header = FeedHeader { kind, feed: rest.try_get_u64_le().ok()?, number: rest.try_get_u64_le().ok()? };
        let mut items = Vec::new();
        while !rest.is_empty() {
            let (item, behind) = postcard::take_from_bytes(rest).ok()?;
            items.push(item);
            rest = behind;
        }
        Some(Self { from: NodeId(*from), header, items })
    }
}

/// Serde would write a slice byte by byte, which is slow for a large key. The encoding is the same.
pub fn in_one_piece<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_survives_encoding_and_a_cut_item_is_refused() {
        let from = NodeId([7; 20]);
        let header = FeedHeader { kind: RecordKind::Update, feed: u64::MAX, number: 2 };
        let items = vec![
            FeedItem::Count { kind: 1, name: b"news.*", count: 300 },
            FeedItem::Changed { author: Some(4), key: b"\0key" },
            FeedItem::Invalidate { target: 9, keys: None },
            FeedItem::Invalidate { target: 9, keys: Some(vec![b"", b"\xffkey"]) },
        ];
        let mut body = header.encode(from);
        items.iter().for_each(|item| item.append_to(&mut body));
        assert_eq!(FeedRecord::decode(&body), Some(FeedRecord { from, header, items }));
        for length in [0, 1, 30, body.len() - 1] {
            assert_eq!(FeedRecord::decode(&body[..length]), None, "{length}");
        }
    }
}
