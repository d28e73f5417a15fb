//! The other nodes' wall clocks, which they report with their hints (`News`).
//!
//! § A single clock must not decide the time. When all replicas of a group have restarted, none of them received a
//! stamp while it was current, so the group takes its time from the wall clock. If it trusted one machine whose clock
//! was an hour ahead after a power cut, it would expire an hour's worth of keys at once.

use std::time::Duration;

use kvorum_runtime::clock::{AtomicCalibration, Boottime, STAMP_LEAD_MS_MAX, STEP_MS_MIN, Timestamp};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::NodeId;
use parking_lot::Mutex;

/// How long a server's clock must look set back before a proxy believes it. Servers report twice a second.
const SETBACK_WAIT: Duration = Duration::from_secs(2);

/// For each connected node, its wall clock minus this node's boot time, in milliseconds. Network delay makes a clock
/// look slightly behind.
///
/// § The offsets are not relative to this node's wall clock. If that were stepped, every peer's clock would seem to
/// move with it until the peer's next report.
#[derive(Debug, Default)]
pub struct Walls {
    peers: Mutex<SortedMap<NodeId, i64>>,
    /// At a proxy: since when a server's reports have been behind its clock in `peers`.
    behind_since: Mutex<SortedMap<NodeId, Boottime>>,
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

    /// The one of the two clocks that is nearer to `time`.
    fn nearer(self, time: Timestamp) -> Timestamp {
        if time.0.abs_diff(self.earlier.0) <= time.0.abs_diff(self.later.0) { self.earlier } else { self.later }
    }

    /// `leads` are relative to the boot time. `None` if there are none.
    fn of_leads(mut leads: Vec<i64>, now: Boottime) -> Option<Self> {
        leads.sort_unstable();
        let clock = |rank: usize| Timestamp(now.as_ms().saturating_add(leads[rank]));
        Some(Self { earlier: clock(leads.len().checked_sub(1)? / 2), later: clock(leads.len() / 2) })
    }
}

impl Walls {
    pub fn learn(&self, peer: NodeId, wall: Timestamp) {
        self.peers.lock().insert(peer, wall.0.saturating_sub(Boottime::now().as_ms()));
    }

    /// Like [`Self::learn`], at a proxy. § After the proxy has stood still, the old reports of all servers arrive
    /// together, and would set its time back. So a clock that looks set back counts only if that lasts.
    pub fn learn_unless_late(&self, server: NodeId, wall: Timestamp, now: Boottime) {
        let lead = wall.0.saturating_sub(now.as_ms());
        let mut peers = self.peers.lock();
        let mut behind_since = self.behind_since.lock();
        let is_behind = peers.get(&server).is_some_and(|known| known.saturating_sub(lead) > STAMP_LEAD_MS_MAX);
        if !is_behind || now.saturating_since(*behind_since.entry(server).or_insert(now)) >= SETBACK_WAIT {
            behind_since.remove(&server);
            peers.insert(server, lead);
        }
    }

    pub fn forget(&self, peer: NodeId) {
        self.behind_since.lock().remove(&peer);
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

    /// How many milliseconds this server's wall clock is ahead of the agreed time, or 0 if the difference is no step.
    /// `group_time` is about what a group takes for the wall clock. It decides between two clocks that disagree.
    pub fn own_error_ms(&self, group_time: Option<Timestamp>) -> i64 {
        let wall = Timestamp::wall_now();
        step_ms(wall, self.agree(wall, Boottime::now()).nearer(group_time.unwrap_or(wall)))
    }

    /// The same for a proxy. § Its own clock has no vote, and only decides between two servers that disagree.
    pub fn proxy_error_ms(&self) -> i64 {
        let wall = Timestamp::wall_now();
        let leads = self.peers.lock().values().copied().collect();
        AgreedTime::of_leads(leads, Boottime::now()).map_or(0, |agreed| step_ms(wall, agreed.nearest(wall)))
    }

    fn agree(&self, wall: Timestamp, now: Boottime) -> AgreedTime {
        let own = wall.0.saturating_sub(now.as_ms());
        let leads = self.peers.lock().values().copied().chain([own]).collect();
        AgreedTime::of_leads(leads, now).expect("this node's own clock is among them")
    }
}

/// How far `wall` is ahead of `right`, or 0 if the difference is no step.
fn step_ms(wall: Timestamp, right: Timestamp) -> i64 {
    let error_ms = wall.0.saturating_sub(right.0);
    if error_ms.saturating_abs() > STEP_MS_MIN { error_ms } else { 0 }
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
    fn a_proxy_ignores_reports_that_were_held_up_and_follows_a_clock_that_stays_behind() {
        const NANOS_PER_MS: u64 = 1_000_000;
        let walls = Walls::default();
        let server = NodeId([1; 20]);
        // When a report arrives, its lead on the boot time, and the lead that counts afterwards.
        for (at_ms, lead_ms, expected_ms) in [
            (0, 0, 0),
            (8000, -7500, 0),
            (8001, -3000, 0),
            (8002, -400, -400),
            (9000, -60_000, -400),
            (10_999, -60_000, -400),
            (11_000, -60_000, -60_000),
            (11_500, 90_000, 90_000),
        ] {
            let now = Boottime(at_ms * NANOS_PER_MS);
            walls.learn_unless_late(server, Timestamp(now.as_ms() + lead_ms), now);
            assert_eq!(walls.peers.lock().get(&server), Some(&expected_ms), "at {at_ms} ms");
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
