//! Tracks how long nodes have been absent. Pure: it takes the set of connected nodes and returns ops for the meta
//! group.
//!
//! § A node is given up only after it has been observed absent for the whole time limit, never earlier. Only time that
//! a meta leader has observed counts. A *note* in the topology (`Absence`) passes the count on to the next leader, and
//! a leader that has seen the node return since that note starts from zero. A restart of the leader therefore never
//! shortens the wait. It lengthens the wait by the time not yet noted, which is at most an eighth of the limit.
//!
//! A node counts as back only after it has stayed connected for a while. A node in a crash loop never does, so its
//! absences add up, less half of the time for which it is connected.

use std::collections::BTreeSet;
use std::time::Duration;

use kvorum_runtime::collections::SortedMap;
use kvorum_topology::{Absence, MetaOp, NodeId, Topology};

/// How many notes are logged before an absence reaches the time limit. Each note is an entry of the meta group.
const NOTES: u32 = 8;
/// The longest delay before the first note, which operators see as an event. Other nodes take equally long to show a
/// node as failed.
const FIRST_NOTE_MS_MAX: u64 = 3000;
/// A node counts as back after staying connected for an eighth of the time limit, or for this long if that is shorter.
const STAY_MS_MAX: u64 = 30_000;
/// While a node is connected but does not yet count as back, the elapsed time divided by this is subtracted from its
/// absence.
const PARTS_TAKEN_OFF: u64 = 2;

#[derive(Debug)]
pub struct Watch {
    limit_ms: u64,
    /// The counts of nodes that are absent or have only just reconnected. Kept only while this node leads the meta
    /// group.
    away: SortedMap<NodeId, Count>,
    /// Nodes that have reconnected, each with the note that it had at the time (if any) and the milliseconds for which
    /// it has stayed connected.
    seen: SortedMap<NodeId, (Option<Absence>, u64)>,
}

#[derive(Debug)]
struct Count {
    counted_ms: u64,
    noted_ms: u64,
    /// The node was absent in the previous round too, so the time since then counts as absence.
    is_away: bool,
}

impl Watch {
    pub fn new(limit: Duration) -> Self {
        let limit_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
        Self { limit_ms, away: SortedMap::new(), seen: SortedMap::new() }
    }

    /// Updates the counts, and returns the ops that the meta leader should propose. `passed` is the time since the
    /// previous call, without any time for which this process was stalled.
    pub fn look(
        &mut self,
        topology: &Topology,
        connected: &BTreeSet<NodeId>,
        leads: bool,
        passed: Duration,
    ) -> Vec<MetaOp> {
        let passed_ms = u64::try_from(passed.as_millis()).unwrap_or(u64::MAX);
        let stay_ms = self.stay_ms();
        self.seen.retain(|node, (note, stayed_ms)| {
            let is_there = connected.contains(node) || *stayed_ms >= stay_ms;
            is_there && topology.absence_of(*node) == *note
        });
        self.away.retain(|node, _| leads && topology.node(*node).is_some());
        let mut ops = Vec::new();
        for node in topology.nodes().keys().copied() {
            let note = topology.absence_of(node);
            if connected.contains(&node) {
                ops.extend(self.stays(node, note, passed_ms));
            } else if leads && note.is_none_or(|note| !note.given_up) {
                ops.extend(self.count(node, note, passed_ms));
            }
        }
        if leads { ops } else { Vec::new() }
    }

    fn stays(&mut self, node: NodeId, note: Option<Absence>, passed_ms: u64) -> Option<MetaOp> {
        if note.is_none() && !self.away.contains_key(&node) {
            return None;
        }
        let stayed_ms = self.seen.get(&node).map_or(0, |(_, stayed_ms)| stayed_ms.saturating_add(passed_ms));
        if let Some(count) = self.away.get_mut(&node) {
            count.is_away = false;
            count.counted_ms = count.counted_ms.saturating_sub(passed_ms / PARTS_TAKEN_OFF);
        }
        let is_back = stayed_ms >= self.stay_ms();
        if is_back {
            self.away.remove(&node);
        }
        if is_back && note.is_none() {
            self.seen.remove(&node);
        } else {
            self.seen.insert(node, (note, stayed_ms));
        }
        note.filter(|_| is_back).map(|_| MetaOp::Absent { node, counted_ms: 0, given_up: false })
    }

    fn stay_ms(&self) -> u64 {
        (self.limit_ms / u64::from(NOTES)).min(STAY_MS_MAX)
    }

    fn count(&mut self, node: NodeId, note: Option<Absence>, passed_ms: u64) -> Option<MetaOp> {
        let begin = if self.seen.contains_key(&node) { 0 } else { note.map_or(0, |note| note.counted_ms) };
        let new = Count { counted_ms: begin, noted_ms: begin, is_away: false };
        let Count { counted_ms, noted_ms, is_away } = self.away.entry(node).or_insert(new);
        if !std::mem::replace(is_away, true) {
            return None;
        }
        *counted_ms = counted_ms.saturating_add(passed_ms);
        let given_up = *counted_ms >= self.limit_ms;
        let interval_ms = (self.limit_ms / u64::from(NOTES)).max(1);
        let wait_ms = if note.is_none() { interval_ms.min(FIRST_NOTE_MS_MAX) } else { interval_ms };
        if !given_up && counted_ms.saturating_sub(*noted_ms) < wait_ms {
            return None;
        }
        *noted_ms = *counted_ms;
        Some(MetaOp::Absent { node, counted_ms: *counted_ms, given_up })
    }
}

#[cfg(test)]
mod tests {
    use kvorum_topology::{fixture_node as node, fixture_topology};

    use super::*;

    const STEP: Duration = Duration::from_millis(500);

    struct Leaders {
        topology: Topology,
        watches: Vec<Watch>,
    }

    impl Leaders {
        fn new(count: usize) -> Self {
            let watches = (0..count).map(|_| Watch::new(Duration::from_secs(20))).collect();
            Self { topology: fixture_topology(3, 3, 3), watches }
        }

        /// Runs up to `steps` rounds in which `leader` leads and the others follow. Returns the milliseconds until node
        /// 3 is given up, if it is.
        fn pass(&mut self, leader: Option<usize>, away: bool, steps: u64) -> Option<u64> {
            let connected: BTreeSet<NodeId> =
                if away { [node(1), node(2)].into() } else { (1..=3).map(node).collect() };
            for step in 1..=steps {
                for (index, watch) in self.watches.iter_mut().enumerate() {
                    let ops = watch.look(&self.topology.clone(), &connected, leader == Some(index), STEP);
                    assert!(leader == Some(index) || ops.is_empty(), "only a leader says something");
                    ops.iter().for_each(|op| drop(self.topology.apply(op).expect("applies")));
                }
                if self.topology.is_given_up(node(3)) {
                    return Some(step * 500);
                }
            }
            None
        }
    }

    #[test]
    fn a_node_is_given_up_after_the_time_and_not_before_and_forgiven_when_it_is_back() {
        let mut leaders = Leaders::new(1);
        assert_eq!(leaders.pass(Some(0), true, 60), Some(20_500), "the first look only begins to count");
        let epoch = leaders.topology.epoch();
        assert!(epoch.0 < 12, "few notes: {epoch:?}");
        leaders.pass(Some(0), true, 20);
        assert_eq!(leaders.topology.epoch(), epoch, "all is said");
        for looks in 0..6 {
            assert!(leaders.topology.is_given_up(node(3)), "it must stay: {looks} looks");
            leaders.pass(Some(0), false, 1);
        }
        assert_eq!(leaders.topology.absence_of(node(3)), None);
    }

    #[test]
    fn a_new_leader_goes_on_with_what_was_noted_and_never_counts_more_than_was_watched() {
        let mut leaders = Leaders::new(2);
        assert_eq!(leaders.pass(Some(0), true, 30), None, "15 s");
        let more = leaders.pass(Some(1), true, 60).expect("given up");
        assert!((5_000..=8_500).contains(&more), "{more} ms more");
    }

    #[test]
    fn a_leader_that_has_seen_the_node_since_the_note_begins_anew() {
        let mut leaders = Leaders::new(2);
        leaders.pass(Some(0), true, 30);
        // There is no leader, so the node's return is not recorded.
        leaders.pass(None, false, 6);
        assert_eq!(leaders.pass(Some(1), true, 60), Some(20_500));
    }

    /// The number of cycles after which node 3 is given up, if in each cycle it is absent for `away` rounds and
    /// connected for `there` rounds.
    fn times(away: u64, there: u64) -> Option<usize> {
        let mut leaders = Leaders::new(1);
        (1..=200).find(|_| {
            let given_up = leaders.pass(Some(0), true, away);
            leaders.pass(Some(0), false, there);
            given_up.is_some()
        })
    }

    #[test]
    fn a_node_that_crashes_whenever_it_has_come_up_is_given_up() {
        // Each cycle adds 4 s of absence and subtracts half of the 2 s for which the node is connected.
        assert_eq!(times(9, 4), Some(7));
        // Absences add up even if each is too short for a note.
        assert_eq!(times(4, 2), Some(20));
        assert_eq!(times(3, 5), None, "it is there for most of the time");
        assert_eq!(times(4, 6), None, "it stays");
        assert_eq!(times(30, 6), None, "it stays");
    }

    #[test]
    fn a_leader_whose_word_that_a_node_is_back_was_lost_begins_anew_too() {
        let mut leaders = Leaders::new(1);
        leaders.pass(Some(0), true, 30);
        let connected: BTreeSet<NodeId> = (1..=3).map(node).collect();
        for _ in 0..6 {
            leaders.watches[0].look(&leaders.topology.clone(), &connected, true, STEP);
        }
        assert_eq!(leaders.pass(Some(0), true, 60), Some(20_500));
    }
}
