//! The other nodes' wall clocks, which they report with their hints (`News`).
//!
//! § A single clock must not decide the time. When all replicas of a group have restarted, none of them received a
//! stamp while it was current, so the group takes its time from the wall clock. If it trusted one machine whose clock
//! was an hour ahead after a power cut, it would expire an hour's worth of keys at once.

use kvorum_runtime::clock::{AtomicCalibration, Boottime, STEP_MS_MIN, Timestamp};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::NodeId;
use parking_lot::Mutex;

/// For each connected node, its wall clock minus this node's boot time, in milliseconds. Network delay makes a clock
/// look slightly behind.
///
/// § The offsets are not relative to this node's wall clock. If that were stepped, every peer's clock would seem to
/// move with it until the peer's next report.
#[derive(Debug, Default)]
pub struct Walls {
    peers: Mutex<SortedMap<NodeId, i64>>,
    /// That of any data group on this node. A new group begins with it, so that a cluster's groups keep one time.
    pub usual_calibration: AtomicCalibration,
}

/// The two middle wall clocks, which are the same if the number of clocks is odd. Unless half of the clocks are wrong
/// in one direction, both are right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AgreedTime {
    pub earlier: Timestamp,
    pub later: Timestamp,
}

impl AgreedTime {
    /// The time in this range that is nearest to `time`. § A group's running clock thus decides between two wall clocks
    /// that disagree.
    pub fn nearest(self, time: Timestamp) -> Timestamp {
        time.clamp(self.earlier, self.later)
    }
}

impl Walls {
    pub fn learn(&self, peer: NodeId, wall: Timestamp) {
        self.peers.lock().insert(peer, wall.0.saturating_sub(Boottime::now().as_ms()));
    }

    pub fn forget(&self, peer: NodeId) {
        self.peers.lock().remove(&peer);
    }

    /// Whether the clocks of at least `count` of these nodes are known. This node's own clock does not count.
    pub fn are_known(&self, mut nodes: impl Iterator<Item = NodeId>, count: usize) -> bool {
        let known = self.peers.lock();
        count == 0 || nodes.by_ref().filter(|node| known.contains_key(node)).nth(count - 1).is_some()
    }

    /// The median of all known wall clocks, including this node's.
    pub fn agreed(&self) -> AgreedTime {
        self.agree(Timestamp::wall_now(), Boottime::now())
    }

    /// How many milliseconds this node's wall clock is ahead of the agreed time, or 0 if the difference is no step.
    pub fn own_error_ms(&self) -> i64 {
        let wall = Timestamp::wall_now();
        let error_ms = wall.0.saturating_sub(self.agree(wall, Boottime::now()).nearest(wall).0);
        if error_ms.saturating_abs() > STEP_MS_MIN { error_ms } else { 0 }
    }

    fn agree(&self, wall: Timestamp, now: Boottime) -> AgreedTime {
        let own = wall.0.saturating_sub(now.as_ms());
        let mut leads: Vec<i64> = self.peers.lock().values().copied().chain([own]).collect();
        leads.sort_unstable();
        let clock = |rank: usize| Timestamp(now.as_ms().saturating_add(leads[rank]));
        AgreedTime { earlier: clock((leads.len() - 1) / 2), later: clock(leads.len() / 2) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_clock_among_three_decides_nothing_and_of_two_the_earlier_does() {
        const HOUR_MS: i64 = 3_600_000;
        let ahead_ms = |leads: &[i64]| {
            let walls = Walls::default();
            for (peer, lead) in (1..).zip(leads) {
                walls.learn(NodeId([peer; 20]), Timestamp(Timestamp::wall_now().0 + lead));
            }
            // To the nearest hour.
            (walls.agreed().earlier.0 - Timestamp::wall_now().0 + HOUR_MS / 2).div_euclid(HOUR_MS)
        };
        for (leads, agreed) in [
            (&[][..], 0),
            (&[0, 0], 0),
            (&[0, HOUR_MS], 0),
            (&[0, -HOUR_MS], 0),
            // This node's own clock is the wrong one.
            (&[HOUR_MS, HOUR_MS], 1),
            (&[-HOUR_MS, -HOUR_MS], -1),
            (&[HOUR_MS], 0),
            (&[-HOUR_MS], -1),
            (&[i64::MIN / 2, i64::MAX / 2], 0),
        ] {
            assert_eq!(ahead_ms(leads), agreed, "{leads:?}");
        }
    }

    #[test]
    fn a_clock_that_is_turned_here_takes_the_others_not_along() {
        let walls = Walls::default();
        let wall = Timestamp::wall_now();
        let now = Boottime::now();
        [1, 2].into_iter().for_each(|peer| walls.learn(NodeId([peer; 20]), wall));
        for turned_ms in [-3_600_000, 3_600_000] {
            let agreed = walls.agree(Timestamp(wall.0 + turned_ms), now).earlier;
            assert!((agreed.0 - wall.0).abs() < 10_000, "{agreed:?} {wall:?}");
        }
    }

    #[test]
    fn a_node_that_is_gone_has_no_say() {
        let walls = Walls::default();
        let peer = NodeId([1; 20]);
        let are_known = |count| walls.are_known([1, 3].map(|number| NodeId([number; 20])).into_iter(), count);
        assert_eq!([are_known(0), are_known(1)], [true, false]);
        walls.learn(peer, Timestamp(0));
        assert_eq!([are_known(1), are_known(2)], [true, false]);
        assert!(walls.agreed().earlier.0 < 1_000_000);
        walls.forget(peer);
        assert!(walls.agreed().earlier.0 > 1_000_000);
    }
}
