//! What a standby and its source tell each other, as the argument and the reply of `STANDBY CALL`.
//!
//! Each message is a CRC-32 followed by postcard. A request begins with the standby's feature level, so that a later
//! release can refuse it without decoding the rest. Requests and answers both end with a trailer, and the master
//! of the source's Sentinel port follows that of an answer.

use bytes::Bytes;
use kvorum_group::{Anchor, CopyHead, LogPlace, SupplyError, Track};
use kvorum_protocol::slot::{Slot, SlotSet};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::feature::{FLOOR_LEVEL, Feature};
use kvorum_topology::{
    ClusterId, ConfigValues, Counterpart, Definitions, ForcedPromotion, GroupId, KeyHashing, Lineage, Login, NodeId,
    Promotion,
};
use serde::{Deserialize, Serialize};

use crate::plane::settings::SentinelMaster;

/// The largest answer that a standby accepts. It exceeds the maximum of `Supply::budget_bytes`, and the size of the
/// definitions or of all groups' tracks.
pub(crate) const ANSWER_BYTES_MAX: usize = 32 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub level: u16,
    /// The lineage that the standby expects its source to have. `None` only for the first `Hello`.
    pub expected: Option<Lineage>,
    pub call: Call,
    #[serde(skip)]
    pub trailer: RequestTrailer,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct RequestTrailer {
    /// For `Groups`. A group answers only if its log has the anchor.
    pub anchors: Vec<(GroupId, Anchor)>,
    /// The standby's lag, which it reports once a second.
    pub lag_ms: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Call {
    Hello,
    /// Asks for the definitions if they are newer than this version.
    Definitions(u64),
    /// Asks for one piece per element of `calls`. The pieces total about `bytes_max`.
    Groups {
        calls: Vec<(GroupId, GroupCall)>,
        slots: SlotSet,
        bytes_max: usize,
    },
    Fetch {
        rest: Rest,
        bytes_max: usize,
    },
    Seal(Promotion),
    Lift(Promotion),
    GiveWay(Promotion, Counterpart),
    /// Makes the source try to connect to the standby with this login, as it would after a promotion. The lineage is
    /// the standby's.
    TryWayBack(Login, Lineage),
    /// Makes the source refuse writes, if it is in an earlier era than the promotion.
    Supersede(ForcedPromotion),
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum GroupCall {
    /// The track as of now.
    Present,
    /// The track as of the group's promotion.
    Origin,
    Entries(LogPlace),
    Copy,
    Sizes,
    /// Fails unless the group's history has the request's anchor, even if its log has purged that entry.
    Prove,
    /// The time on the group's clock.
    Clock,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Answer {
    pub lineage: Lineage,
    /// The source's groups. A group that is not listed and has an id below `next_group` has been dissolved.
    pub groups: Vec<GroupId>,
    pub next_group: GroupId,
    /// The promotion for which the source refuses writes. Its functions and indexes are final then.
    pub seal: Option<Promotion>,
    /// The promotion for which the source is sealed or superseded, or will be once its slot moves have ended.
    pub promised_seal: Option<Promotion>,
    pub definitions_version: u64,
    /// Set only in the answer to `Hello`.
    pub hashing: Option<KeyHashing>,
    pub definitions: Option<Box<Definitions>>,
    pub pieces: Vec<Result<Piece, SupplyError>>,
    #[serde(skip)]
    pub trailer: AnswerTrailer,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct AnswerTrailer {
    /// The source's feature level. See [`Answer::level`].
    pub(super) level: u16,
    /// The anchor of each piece, in the order of `Answer::pieces`.
    pub(super) anchors: Vec<Option<Anchor>>,
    /// The cluster-wide settings, for `Definitions`.
    pub settings: Option<ConfigValues>,
    /// Why `TryWayBack` has failed.
    pub way_back_trouble: Option<String>,
    /// The master that the answering node's Sentinel port names, for `Definitions`. It is sent behind the trailer.
    #[serde(skip)]
    pub sentinel_master: Option<SentinelMaster>,
}

/// The beginning, or a further part, of a replica's answer.
#[derive(Debug, Serialize, Deserialize)]
pub struct Piece {
    pub label: Label,
    pub bytes: Bytes,
    pub rest: Option<Rest>,
    /// The replica's answer depends on no log entry after this anchor. It is sent in the trailer.
    #[serde(skip)]
    pub anchor: Option<Anchor>,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Label {
    Track(Track),
    Entries {
        commit_index: Option<u64>,
        is_cut: bool,
        total_bytes: usize,
    },
    Copy(CopyHead),
    Continued,
    /// The memory of each slot that the group serves.
    Sizes(Vec<(Slot, u64)>),
    Proved,
    Clock(Timestamp),
}

/// Identifies the download that a node keeps for the next `Fetch`. § It is valid for only one `Fetch`, so a lost piece
/// ends the transfer.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Rest {
    pub(super) node: NodeId,
    pub(super) id: u64,
}

/// The source sends these as error replies.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SourceRefusal {
    #[error("the request is damaged")]
    Damaged,
    #[error("the source is at feature level {own} and the standby at {theirs}; upgrade the standby")]
    OlderStandby { own: u16, theirs: u16 },
    #[error("this is cluster {own}, and the standby's source is cluster {expected}; see `kvorum cluster follow`")]
    OtherCluster { own: ClusterId, expected: ClusterId },
    #[error("this cluster is in era {own}, and a promotion has begun era {expected} since")]
    LowerEra { own: u64, expected: u64 },
    #[error(
        "a group of the source was reset and has lost its keys, which the standby still has; run `kvorum cluster \
         promote --force` to keep them, or `kvorum cluster follow --discard` to copy the source again"
    )]
    Reset,
    #[error("this cluster is a standby itself; see `kvorum cluster follow`")]
    Standby,
    #[error(
        "this cluster was promoted by force and takes writes too; run `kvorum cluster follow --discard` at one side"
    )]
    Forced,
    #[error("the source's meta group has not confirmed the change ({0})")]
    Unconfirmed(String),
}

impl Request {
    pub fn encode(&self) -> Vec<u8> {
        encode(&(self, &self.trailer), 0)
    }

    pub(super) fn decode(bytes: &[u8], own: u16) -> Result<Self, SourceRefusal> {
        let message = verified(bytes).ok_or(SourceRefusal::Damaged)?;
        if let Some(theirs) = postcard::from_bytes(message).ok().filter(|theirs| *theirs < own) {
            return Err(SourceRefusal::OlderStandby { own, theirs });
        }
        let (request, trailer) = postcard::from_bytes(message).map_err(|_| SourceRefusal::Damaged)?;
        Ok(Self { trailer, ..request })
    }
}

impl Call {
    /// The level that the source must have.
    pub(crate) fn level(&self) -> u16 {
        if matches!(self, Self::Supersede(_)) { Feature::Supersession.level() } else { FLOOR_LEVEL }
    }
}

impl Answer {
    /// After `Hello`: whether the source's ops may span arbitrary key slots. A standby cannot divide such ops among
    /// groups.
    pub fn needs_one_group(&self) -> bool {
        self.groups.len() == 1 && self.hashing.as_ref().is_none_or(|hashing| hashing.spread.is_empty())
    }

    /// The source's feature level. It is 0 for a source of release 0.5, which does not send it.
    pub(crate) fn level(&self) -> u16 {
        self.trailer.level
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let piece_bytes = self.pieces.iter().flatten().map(|piece| piece.bytes.len()).sum();
        encode(&(self, &self.trailer, &self.trailer.sentinel_master), piece_bytes)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut answer, rest) = postcard::take_from_bytes::<Self>(verified(bytes)?).ok()?;
        // A source below the floor sends less. Its answer is read far enough to be refused for its level.
        let (trailer, rest) = postcard::take_from_bytes::<AnswerTrailer>(rest).unwrap_or_default();
        let sentinel_master = postcard::from_bytes(rest).unwrap_or_default();
        for (piece, anchor) in answer.pieces.iter_mut().zip(&trailer.anchors) {
            piece.iter_mut().for_each(|piece| piece.anchor = *anchor);
        }
        Some(Self { trailer: AnswerTrailer { sentinel_master, ..trailer }, ..answer })
    }
}

/// Encodes a message with its checksum. The buffer gets capacity for the labels in addition to `piece_bytes`, so that a
/// large buffer does not have to grow and double its size.
fn encode(message: &impl Serialize, piece_bytes: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(piece_bytes + piece_bytes / 32 + 512);
    postcard::to_extend(&([0_u8; 4], message), &mut bytes).expect("numbers and texts encode");
    let checksum = crc32fast::hash(&bytes[4..]);
    bytes[..4].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

/// The message that follows the checksum. `None` if the checksum does not match.
fn verified(bytes: &[u8]) -> Option<&[u8]> {
    let (checksum, message) = bytes.split_first_chunk()?;
    (crc32fast::hash(message) == u32::from_le_bytes(*checksum)).then_some(message)
}

#[cfg(test)]
mod tests {
    use kvorum_topology::{Address, fixture_node, fixture_topology};

    use super::*;

    #[test]
    fn answers_with_and_without_a_sentinel_master_are_read_across_releases() {
        let address = Address { host: "east".to_owned(), port: 6379 };
        let master = SentinelMaster { name: "mymaster".to_owned(), node: fixture_node(1), address, epoch: 1 };
        let answer = Answer {
            lineage: fixture_topology(1, 1, 1).lineage(),
            groups: vec![GroupId(1)],
            next_group: GroupId(2),
            seal: None,
            promised_seal: None,
            definitions_version: 1,
            hashing: None,
            definitions: None,
            pieces: Vec::new(),
            trailer: AnswerTrailer { level: 6, sentinel_master: Some(master.clone()), ..AnswerTrailer::default() },
        };
        for (release, bytes, expected) in [
            ("0.5", encode(&answer, 0), (0, None)),
            ("0.6", encode(&(&answer, &answer.trailer), 0), (6, None)),
            ("0.7", answer.encode(), (6, Some(master))),
        ] {
            let decoded = Answer::decode(&bytes).expect(release);
            assert_eq!((decoded.level(), decoded.trailer.sentinel_master), expected, "{release}");
        }
    }
}
