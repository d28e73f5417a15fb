//! What changes when commands are replayed into several groups, or come from one shard of a Redis Cluster.

use std::sync::Arc;

use kvorum_command::Row;
use kvorum_protocol::slot::{KeySlot, KeySlotRanges};
use kvorum_protocol::{Args, OwnedArgs};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{GroupId, Topology};

use super::error::ReplayError;

/// The key slots of a stream, and their groups.
pub struct Share {
    pub key_slots: KeySlotRanges,
    pub topology: Arc<Topology>,
}

impl Share {
    pub fn is_of_cluster(&self) -> bool {
        self.topology.followed().is_cluster
    }

    /// Functions and search indexes come from the shard with the first key slot.
    pub fn has_definitions(&self) -> bool {
        self.key_slots.iter().next() == KeySlot::new(0)
    }

    /// Whether a shard sends this only while it gives or takes slots.
    pub(super) fn is_move(&self, args: &Args<'_>) -> bool {
        self.is_of_cluster()
            && ["restore-asking", "cluster", "trimslots"]
                .iter()
                .any(|name| args[0].eq_ignore_ascii_case(name.as_bytes()))
    }

    /// One command for each group, for a write whose keys are independent. § Any other write across key slots fails,
    /// wherever they happen to lie, as it would for the application after the cut-over.
    pub(super) fn divide(&self, row: &Row, args: &Args<'_>) -> Result<Vec<OwnedArgs>, ReplayError> {
        if !matches!(row.name, "del" | "unlink" | "mset" | "json.mset" | "ts.madd") {
            let error =
                if self.topology.spread().is_empty() { ReplayError::AcrossSlots } else { ReplayError::KeysApart };
            return Err(error(row.name.to_uppercase()));
        }
        let (words, mut parts) = (args.iter().collect::<Vec<_>>(), SortedMap::<GroupId, Vec<&[u8]>>::new());
        for of_key in words[1..].chunks(row.keys.step as usize) {
            let group = self.topology.group_of(KeySlot::of_key(of_key[0]).slot());
            parts.entry(group).or_insert_with(|| vec![words[0]]).extend(of_key);
        }
        Ok(parts.values().map(|words| OwnedArgs::from_words(words)).collect())
    }
}
