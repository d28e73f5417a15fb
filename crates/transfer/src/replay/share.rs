//! What changes when commands are replayed into several groups, or come from one shard of a Redis Cluster.

use std::sync::Arc;

use kvorum_command::{Parts, Row};
use kvorum_protocol::slot::{KeySlot, KeySlotRanges};
use kvorum_protocol::{Args, OwnedArgs};
use kvorum_topology::Topology;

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

    /// The parts of a write, as its row splits it for a client. § Any other write across key slots fails, wherever they
    /// happen to lie, as it would for the application after the cut-over. That includes MSETEX with NX or XX.
    ///
    /// The parts are ordinary ops, so they need no higher feature level than the whole write.
    pub(super) fn divide(&self, row: &Row, args: &Args<'_>) -> Result<Vec<OwnedArgs>, ReplayError> {
        let Some(split) = row.split.filter(|split| split.allows(args)) else {
            let error =
                if self.topology.spread().is_empty() { ReplayError::AcrossSlots } else { ReplayError::KeysApart };
            return Err(error(row.name.to_uppercase()));
        };
        let part = |places: Vec<usize>| split.with_keys(args, places.into_iter(), |words| OwnedArgs::from_words(words));
        Ok(match split.parts {
            Parts::PerGroup(_) => {
                let group_of = |key_slot: KeySlot| self.topology.group_of(key_slot.slot());
                split.key_places_by(args, group_of).into_values().map(part).collect()
            }
            Parts::PerKeySlot => split.key_places_by(args, |key_slot| key_slot).into_values().map(part).collect(),
        })
    }
}
