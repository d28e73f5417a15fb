//! The messages that a node publishes just after it has stood still.
//!
//! Its peers may have dropped its links, which it does not know yet. A message that went into such a link would close
//! the subscribers of the whole cluster. So the messages and their publishers wait until the links are back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::ledger::{Ledger, Part, Reservation};
use kvorum_topology::NodeId;

use crate::pubsub::numbers::sender::Addressees;

/// A standstill of this length may have cost a link, because the link's silence can have begun earlier.
pub(super) const HOLDING_STANDSTILL: Duration = Duration::from_millis(1500);
/// The dead links have been noticed after so many ticks.
const TICKS_MIN: u32 = 3;
/// A peer that is still out of reach after so many ticks has probably ended.
const TICKS_MAX: u32 = 30;
/// Beyond this, or without memory, the messages are sent at once.
const BYTES_MAX: usize = 16 << 20;
/// About what a message takes beside its bytes.
const ENTRY_BYTES: usize = 256;
/// The memory is reserved in steps of this size. Less than one step needs no reservation.
const RESERVED_BYTES_STEP: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct HeldMessages {
    /// The peers that were reachable before the standstill.
    peers: BTreeSet<NodeId>,
    ticks: u32,
    pub messages: Vec<(Vec<u8>, Addressees)>,
    bytes: usize,
    reservation: Reservation,
}

impl HeldMessages {
    pub fn new(peers: BTreeSet<NodeId>, ledger: &Arc<Ledger>) -> Self {
        Self { peers, ticks: 0, messages: Vec::new(), bytes: 0, reservation: Reservation::new(ledger, Part::Clients) }
    }

    /// Adds the concatenation of `parts`. False if that does not fit.
    pub fn add(&mut self, parts: &[&[u8]], addressees: &Addressees) -> bool {
        self.bytes += ENTRY_BYTES + parts.iter().map(|part| part.len()).sum::<usize>();
        let reserved_bytes = (self.bytes - self.bytes % RESERVED_BYTES_STEP) as u64;
        let fits = self.bytes <= BYTES_MAX && self.reservation.try_resize(reserved_bytes);
        if fits {
            self.messages.push((parts.concat(), addressees.clone()));
        }
        fits
    }

    /// Returns whether the messages are to be sent now.
    pub fn tick(&mut self, reachable: &BTreeSet<NodeId>) -> bool {
        self.ticks += 1;
        self.ticks > TICKS_MAX || (self.ticks > TICKS_MIN && self.peers.is_subset(reachable))
    }
}
