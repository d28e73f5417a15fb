//! The prefixes of `--spread` in a topology, and which nodes fit them.
//!
//! § A node needs the prefixes before it loads any key, so they are not in the trailer, which a founding plan lacks.
//! They follow the serialized fields directly, if `Settings::hash_check` announces them. Any other topology keeps the
//! bytes that earlier releases read.

use std::fmt;

use kvorum_protocol::slot::{KeySlot, Spread};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{GroupId, Topology, WantedSettings};

/// What a node was started with. Without prefixes, it takes those of its cluster.
#[derive(Debug, Clone, Default)]
pub struct WantedSpread {
    pub spread: Spread,
    /// `None` if the node takes the mode of its cluster.
    pub cluster_enabled: Option<bool>,
    /// The node has `--cache`, and must not join a store.
    pub expects_cache: bool,
}

/// § What a standby must share with its source. Ops carry their key slot, and the order of a large set, and so SPOP,
/// depends on the secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyHashing {
    pub secret: [u64; 4],
    pub spread: Spread,
}

#[derive(Serialize)]
struct Written<'a>(#[serde(with = "Topology")] &'a Topology, &'a Spread);

#[derive(Deserialize)]
struct Fields(#[serde(with = "Topology")] Topology);

struct TopologyVisitor;

impl WantedSpread {
    /// `whose` names the cluster that has the prefixes `fixed`.
    pub fn check(&self, fixed: &Spread, whose: &str) -> Result<(), String> {
        if !self.spread.is_empty() && self.spread != *fixed {
            Err(format!(
                "spread is {} here and {fixed} in {whose}, where it was fixed at founding; to change it, import a backup \
                 into a new cluster",
                self.spread
            ))
        } else if self.cluster_enabled == Some(true) && !fixed.is_empty() {
            Err(format!("{whose} has spread {fixed}, so cluster clients would not find keys; give cluster-enabled no"))
        } else {
            Ok(())
        }
    }
}

impl Topology {
    pub fn spread(&self) -> &Spread {
        &self.spread
    }

    pub fn key_hashing(&self) -> KeyHashing {
        KeyHashing { secret: self.hash_secret, spread: self.spread.clone() }
    }

    /// `None` without `--spread`.
    pub fn home_group(&self) -> Option<GroupId> {
        (!self.spread.is_empty()).then(|| self.group_of(KeySlot::HOME.slot()))
    }
}

impl Serialize for Topology {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if WantedSettings::from(self.settings).has_spread() {
            Written(self, &self.spread).serialize(serializer)
        } else {
            Self::serialize(self, serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Topology {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // In postcard a tuple has no length, so its second element may be missing.
        if deserializer.is_human_readable() {
            Self::deserialize(deserializer)
        } else {
            deserializer.deserialize_tuple(2, TopologyVisitor)
        }
    }
}

impl<'de> Visitor<'de> for TopologyVisitor {
    type Value = Topology;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a topology")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Topology, A::Error> {
        let Fields(mut topology) = parts.next_element()?.ok_or_else(|| Error::invalid_length(0, &self))?;
        if WantedSettings::from(topology.settings).has_spread() {
            topology.spread = parts.next_element()?.ok_or_else(|| Error::invalid_length(1, &self))?;
        }
        Ok(topology)
    }
}
