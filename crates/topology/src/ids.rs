//! Ids of nodes, groups, replicas and epochs. All are newtypes: none can be passed for another.

use std::fmt;

use kvorum_runtime::random;
use serde::{Deserialize, Serialize};

/// A node's incarnation: 160 random bits drawn when its data directory was created. It is printed as 40 hex digits, the
/// form that Redis Cluster clients expect of a node id. A wiped node draws a new id, so it can never be mistaken for
/// its previous incarnation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct NodeId(pub [u8; 20]);

/// A group. 0 is the meta group, data groups count from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct GroupId(pub u32);

/// One node's member of one group; this is openraft's node id. The meta group issues these ids and never reuses them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct ReplicaId(pub u64);

/// Rises with every change of the topology.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Epoch(pub u64);

/// 128 random bits that name a cluster for ever.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct ClusterId(pub [u8; 16]);

/// Identifies one move of a slot between groups. The meta group issues these ids in ascending order and never reuses
/// them, so a message that names an older move can be recognized as late.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct MoveId(pub u64);

impl GroupId {
    pub const META: Self = Self(0);
}

/// The prefix of every proxy's id. § A node of any release accepts a connection from a smaller id. With this prefix
/// that is always the proxy, so a proxy can be behind NAT. A server's random id is this small with a probability of
/// 2^-64.
const PROXY_PREFIX: [u8; 9] = *b"\0\0\0\0\0\0\0\0P";

impl NodeId {
    /// A proxy draws a new id at each start.
    pub fn random_proxy() -> Self {
        let mut id = Self::random();
        id.0[..PROXY_PREFIX.len()].copy_from_slice(&PROXY_PREFIX);
        id
    }

    pub fn is_proxy(self) -> bool {
        self.0.starts_with(&PROXY_PREFIX)
    }

    /// Draws a new id from the operating system's random source.
    pub fn random() -> Self {
        Self(random::draw())
    }

    /// `None` unless `text` is 40 hex digits.
    pub fn parse(text: &[u8]) -> Option<Self> {
        // The length rules out the prefix 0x, which the library would take.
        const_hex::decode_to_array(text).ok().filter(|_| text.len() == 40).map(Self)
    }
}

impl ClusterId {
    /// Draws a new id from the operating system's random source.
    pub fn random() -> Self {
        Self(random::draw())
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&const_hex::encode(self.0))
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&const_hex::encode(&self.0[..4]))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&const_hex::encode(self.0))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&const_hex::encode(&self.0[..4]))
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for MoveId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_id_is_forty_hex_digits_and_nothing_else() {
        assert_eq!(NodeId::parse("0f".repeat(20).as_bytes()), Some(NodeId([15; 20])));
        for text in ["+f".repeat(20), "-0".repeat(20), " f".repeat(20), "é".repeat(20), "0f".repeat(19)] {
            assert_eq!(NodeId::parse(text.as_bytes()), None, "{text}");
        }
    }
}
