//! Stamps, tallies and receipts. They share the link's stream with the records of feeds. Hot path.
//!
//! ```text
//! stamp      sequence u64 | number u64 | idle ms u32                                          little-endian
//! message    129 u8 | stamp | the message, as in `server/pubsub/messages.rs`
//! tally      5 u8 | stamp | previous u64 | sender's node id, 20 bytes
//! receipt    6 u8 | sequence u64 | number u64 | sender's node id, 20 bytes
//! waiver     7 u8 | stamp | version u64 | sender's node id | the ids of the spared nodes        from level 9 on
//! its receipt: as above, but with 8 u8, and the waiver's version as the number
//! ```

use std::collections::BTreeSet;

use bytes::{Buf, BufMut};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::NodeId;

const STAMPED: u8 = 129;
const TALLY: u8 = 5;
const RECEIPT: u8 = 6;
const WAIVER: u8 = 7;
const WAIVER_RECEIPT: u8 = 8;
const TAGGED_STAMP_BYTES: usize = 21;

/// A place among the messages that one process has published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// Drawn at random by each process.
    pub sequence: u64,
    /// Counts the messages from 1.
    pub number: u64,
    /// For how long the process had published nothing before it sent this record.
    pub idle_ms: u32,
}

/// Says how far a sequence has come, and asks for a receipt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tally {
    pub from: NodeId,
    pub stamp: Stamp,
    /// The last number that was meant for the receiver. The later ones were for shard channels that it does not serve.
    pub previous: u64,
}

/// A node has delivered a sequence's messages up to `number`, or has had a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    pub from: NodeId,
    pub sequence: u64,
    pub number: u64,
}

/// The publishers of the messages up to the stamp's are answered, although those may have reached only the `spared`
/// nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiver {
    pub from: NodeId,
    pub stamp: Stamp,
    pub version: u64,
    pub spared: BTreeSet<NodeId>,
}

impl Stamp {
    /// The start of a numbered message.
    pub fn encode(self) -> [u8; TAGGED_STAMP_BYTES] {
        self.encode_behind(STAMPED)
    }

    /// The stamp at the start of a record's body, if there is one, and the rest.
    pub fn split_off(body: &[u8]) -> (Option<Self>, &[u8]) {
        Self::decode_behind(STAMPED, body).map_or((None, body), |(stamp, rest)| (Some(stamp), rest))
    }

    fn encode_behind(self, tag: u8) -> [u8; TAGGED_STAMP_BYTES] {
        let mut bytes = [0; TAGGED_STAMP_BYTES];
        let mut rest = &mut bytes[..];
        rest.put_u8(tag);
        rest.put_u64_le(self.sequence);
        rest.put_u64_le(self.number);
        rest.put_u32_le(self.idle_ms);
        bytes
    }

    fn decode_behind(tag: u8, body: &[u8]) -> Option<(Self, &[u8])> {
        let mut rest = body.strip_prefix(&[tag])?;
        let sequence = rest.try_get_u64_le().ok()?;
        let number = rest.try_get_u64_le().ok()?;
        let idle_ms = rest.try_get_u32_le().ok()?;
        Some((Self { sequence, number, idle_ms }, rest))
    }
}

impl Tally {
    pub fn encode(self) -> Vec<u8> {
        [&self.stamp.encode_behind(TALLY)[..], &self.previous.to_le_bytes(), &self.from.0].concat()
    }

    /// `None` for anything but a sound tally.
    pub fn decode(body: &[u8]) -> Option<Self> {
        let (stamp, mut rest) = Stamp::decode_behind(TALLY, body)?;
        let previous = rest.try_get_u64_le().ok()?;
        Some(Self { from: NodeId(rest.try_into().ok()?), stamp, previous })
    }
}

impl Receipt {
    pub fn encode(self) -> Vec<u8> {
        self.encode_behind(RECEIPT)
    }

    /// Says instead that the sender keeps the waiver whose version is `number`.
    pub fn encode_for_waiver(self) -> Vec<u8> {
        self.encode_behind(WAIVER_RECEIPT)
    }

    /// `None` for anything but a sound receipt.
    pub fn decode(body: &[u8]) -> Option<Self> {
        Self::decode_behind(RECEIPT, body)
    }

    pub fn decode_for_waiver(body: &[u8]) -> Option<Self> {
        Self::decode_behind(WAIVER_RECEIPT, body)
    }

    fn encode_behind(self, tag: u8) -> Vec<u8> {
        [&[tag][..], &self.sequence.to_le_bytes(), &self.number.to_le_bytes(), &self.from.0].concat()
    }

    fn decode_behind(tag: u8, body: &[u8]) -> Option<Self> {
        let mut rest = body.strip_prefix(&[tag])?;
        let sequence = rest.try_get_u64_le().ok()?;
        let number = rest.try_get_u64_le().ok()?;
        Some(Self { from: NodeId(rest.try_into().ok()?), sequence, number })
    }
}

impl Waiver {
    pub fn encode(&self) -> Vec<u8> {
        let ids = [&self.from].into_iter().chain(&self.spared).flat_map(|node| node.0);
        self.stamp.encode_behind(WAIVER).into_iter().chain(self.version.to_le_bytes()).chain(ids).collect()
    }

    /// `None` for anything but a sound waiver.
    pub fn decode(body: &[u8]) -> Option<Self> {
        let (stamp, mut rest) = Stamp::decode_behind(WAIVER, body)?;
        let version = rest.try_get_u64_le().ok()?;
        let ([from, spared @ ..], []) = rest.as_chunks() else { return None };
        Some(Self { from: NodeId(*from), stamp, version, spared: spared.iter().copied().map(NodeId).collect_tree() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_survive_encoding_and_cut_ones_are_refused() {
        let stamp = Stamp { sequence: u64::MAX, number: 7, idle_ms: 300 };
        let tally = Tally { from: NodeId([1; 20]), stamp, previous: 5 };
        let receipt = Receipt { from: NodeId([2; 20]), sequence: 9, number: 7 };
        assert_eq!(Stamp::split_off(&[&stamp.encode()[..], b"rest"].concat()), (Some(stamp), &b"rest"[..]));
        assert_eq!(Tally::decode(&tally.encode()), Some(tally));
        assert_eq!(Receipt::decode(&receipt.encode()), Some(receipt));
        assert_eq!(Receipt::decode_for_waiver(&receipt.encode_for_waiver()), Some(receipt));
        assert_eq!(Receipt::decode(&receipt.encode_for_waiver()), None);
        let waiver = Waiver { from: tally.from, stamp, version: 3, spared: [receipt.from].into() };
        assert_eq!(Waiver::decode(waiver.encode().split_last().unwrap().1), None);
        assert_eq!(Waiver::decode(&waiver.encode()), Some(waiver));
        for body in [stamp.encode().to_vec(), tally.encode(), receipt.encode()] {
            for cut in (0..body.len()).map(|length| &body[..length]) {
                assert_eq!((Stamp::split_off(cut).0, Tally::decode(cut), Receipt::decode(cut)), (None, None, None));
            }
        }
    }
}
