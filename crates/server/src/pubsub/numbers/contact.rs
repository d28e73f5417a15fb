//! When a node has been out of touch, so that a peer may have published without waiting for its receipt. Pure.
//!
//! The peer's numbers would show such a loss, but only if the peer lives to be heard again. It may even have started
//! and ended meanwhile. § So being out of touch is a gap by itself. A node that has stood still and has kept all its
//! links is spared that gap, since all its peers live to be heard again.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_topology::NodeId;

/// Peers drop the link to a node that is silent for this long.
pub(super) const STANDSTILL_MAX: Duration = Duration::from_secs(2);
/// After a standstill, the links that have not survived it are found within so many ticks.
const DOUBT_TICKS: u32 = 50;
/// A running node may be out of reach for so many ticks, as it is just after its start. While it stays out of reach,
/// the gap recurs at this interval, because new subscribers miss its messages too.
const APART_TICKS_MAX: u32 = 50;

/// What a node sees at one tick.
#[derive(Debug)]
pub(super) struct Sight<'a> {
    pub since_last_tick: Duration,
    /// All servers of the cluster.
    pub servers: BTreeSet<NodeId>,
    /// The node itself, and the servers and proxies that it can send records to.
    pub reachable: &'a BTreeSet<NodeId>,
    /// The peers reach a server or proxy that is not in `reachable`.
    pub misses_running_node: bool,
    /// Changes whenever a link is made, so that a link which has been replaced between two ticks is noticed.
    pub connect_count: u64,
}

#[derive(Debug, Default)]
pub(super) struct Contact {
    /// The servers that this node has reached at some time. The others are joining, or this node is starting.
    met: BTreeSet<NodeId>,
    /// `reachable` and `connect_count` at the last tick.
    links: (BTreeSet<NodeId>, u64),
    doubt_ticks: u32,
    is_cut_off: bool,
    apart_ticks: u32,
}

impl Contact {
    /// If the node has a gap, returns how long ago that ended, and its reason.
    pub fn tick(&mut self, sight: &Sight<'_>) -> Option<(Duration, &'static str)> {
        self.met.extend(sight.reachable);
        self.met.retain(|node| sight.servers.contains(node));
        // The servers that are lost may be serving clients on the other side of a partition.
        let is_cut_off = 2 * self.met.difference(sight.reachable).count() > sight.servers.len();
        let was_cut_off = std::mem::replace(&mut self.is_cut_off, is_cut_off);
        self.apart_ticks = if is_cut_off || sight.misses_running_node { self.apart_ticks + 1 } else { 0 };
        let is_overdue = self.apart_ticks > 0 && self.apart_ticks.is_multiple_of(APART_TICKS_MAX);
        let has_stood_still = sight.since_last_tick >= STANDSTILL_MAX;
        self.doubt_ticks = if has_stood_still { DOUBT_TICKS } else { self.doubt_ticks.saturating_sub(1) };
        let (reached, connect_count) =
            std::mem::replace(&mut self.links, (sight.reachable.clone(), sight.connect_count));
        let has_lost_link = !reached.is_subset(sight.reachable) || connect_count != sight.connect_count;
        if self.doubt_ticks > 0 && has_lost_link {
            self.doubt_ticks = 0;
            Some((Duration::ZERO, "this node has stood still, and has lost a link"))
        } else if is_cut_off && (is_overdue || !was_cut_off) {
            Some((Duration::ZERO, "this node has lost its links to most servers"))
        } else if is_overdue {
            Some((Duration::ZERO, "this node has no link to a node that is running"))
        } else if was_cut_off && !is_cut_off {
            // § Clients have subscribed meanwhile, and all servers that held a waiver may have restarted.
            Some((sight.since_last_tick, "this node was without its links to most servers"))
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A phase lasts so many ticks of so many milliseconds, with so many of three servers in reach, and with or
    /// without a running node out of reach.
    type Phase = (u32, u64, u8, bool);

    fn gap_count(phases: &[Phase]) -> usize {
        let nodes = |count: u8| (0..count).map(|number| NodeId([number; 20])).collect::<BTreeSet<_>>();
        let mut contact = Contact::default();
        let mut count = 0;
        for &(ticks, tick_ms, reached_count, misses_running_node) in phases {
            let sight = Sight {
                since_last_tick: Duration::from_millis(tick_ms),
                servers: nodes(3),
                reachable: &nodes(reached_count),
                misses_running_node,
                connect_count: 0,
            };
            count += (0..ticks).filter_map(|_| contact.tick(&sight)).count();
        }
        count
    }

    #[test]
    fn a_start_or_a_failover_is_no_gap_but_being_out_of_touch_is() {
        let calm = (10, 100, 3, false);
        for (case, phases, expected) in [
            ("a start", [(100, 100, 1, false), (5, 100, 2, true), calm], 0),
            ("a server dies and returns", [calm, (500, 100, 2, false), (10, 100, 2, true)], 0),
            ("a short pause and a failover", [calm, (1, 1900, 3, false), (10, 100, 2, false)], 0),
            ("a long pause that the links survive", [calm, (1, 8000, 3, false), calm], 0),
            ("a long pause that a link does not", [calm, (1, 8000, 3, false), (10, 100, 2, false)], 1),
            ("a short partition", [calm, (10, 100, 1, false), calm], 2),
            ("a long partition", [calm, (100, 100, 1, false), calm], 4),
            ("one broken link", [calm, (100, 100, 2, true), calm], 2),
        ] {
            assert_eq!(gap_count(&phases), expected, "{case}");
        }
    }
}
