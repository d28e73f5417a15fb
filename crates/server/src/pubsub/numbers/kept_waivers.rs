//! The waivers that a server keeps for its peers, in case they end before they can send their next tally.
//!
//! While this server has its link to a waiver's author, it does nothing. § Once that link is lost, it sends a tally in
//! the author's place to every node that the waiver does not spare, until that node answers. Only a node that really
//! lacks a message then has a gap.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_control::plane::ControlPlane;
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::NodeId;

use crate::pubsub::numbers::records::{Receipt, Stamp, Tally, Waiver};

/// How long a waiver is passed on. A node that is out of this server's reach for so long has noticed that by itself.
const PASSING_TIME: Duration = Duration::from_secs(60);
/// Each process has at most one waiver here. A further one is not confirmed.
const WAIVERS_MAX: usize = 4096;

/// By sequence.
#[derive(Debug, Default)]
pub(super) struct KeptWaivers(SortedMap<u64, Kept>);

#[derive(Debug)]
struct Kept {
    /// A node that has answered joins those that are spared.
    waiver: Waiver,
    arrived_at: Boottime,
    /// The link on which it came; see `Peers::link_number`.
    link: Option<u64>,
    link_lost_at: Option<Boottime>,
}

impl KeptWaivers {
    /// Replaces the process's earlier waiver, and confirms the new one.
    pub fn keep(&mut self, waiver: Waiver, control: &ControlPlane) {
        let Waiver { from, stamp: Stamp { sequence, .. }, version, .. } = waiver;
        if self.0.len() < WAIVERS_MAX || self.0.contains_key(&sequence) {
            let link = control.peers.link_number(from);
            self.0.insert(sequence, Kept { waiver, arrived_at: Boottime::now(), link, link_lost_at: None });
            let receipt = Receipt { from: control.replicas.node(), sequence, number: version };
            // If this is dropped, the peer sends its waiver again.
            control.peers.send_record(from, &[&receipt.encode_for_waiver()]);
        }
    }

    pub fn take_receipt(&mut self, receipt: Receipt) {
        if let Some(Kept { waiver, .. }) = self.0.get_mut(&receipt.sequence)
            && receipt.number >= waiver.stamp.number
        {
            waiver.spared.insert(receipt.from);
        }
    }

    /// Sends the tallies that are due. Returns those that are for this node itself.
    pub fn pass_on(&mut self, reachable: &BTreeSet<NodeId>, control: &ControlPlane) -> Vec<Tally> {
        let now = Boottime::now();
        let own = control.replicas.node();
        let mut own_tallies = Vec::new();
        self.0.retain(|_, kept| kept.link_lost_at.is_none_or(|at| now.saturating_since(at) < PASSING_TIME));
        for kept in self.0.values_mut() {
            if kept.link.is_some() && kept.link == control.peers.link_number(kept.waiver.from) {
                continue;
            }
            kept.link_lost_at.get_or_insert(now);
            let Waiver { stamp, spared, .. } = &mut kept.waiver;
            let age_ms = now.saturating_since(kept.arrived_at).as_millis().try_into().unwrap_or(u32::MAX);
            let stamp = Stamp { idle_ms: stamp.idle_ms.saturating_add(age_ms), ..*stamp };
            let tally = Tally { from: own, stamp, previous: stamp.number };
            if spared.insert(own) {
                own_tallies.push(tally);
            }
            for node in reachable.difference(spared) {
                control.peers.send_record(*node, &[&tally.encode()]);
            }
        }
        own_tallies
    }
}
