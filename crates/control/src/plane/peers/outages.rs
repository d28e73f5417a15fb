//! How long a node that crashed or was cut off has to be up before leaderships are handed back to it.
//!
//! Clients such as Lettuce double the pause between their attempts to reconnect to a node, up to 30 s. Their next
//! attempt can therefore be as far ahead as the outage was long. If the node led before then, their requests for its
//! slots would stall, although the node is up.
//!
//! Each node goes by the outages that it has seen itself. An outage that began before this node started causes no wait,
//! because this node cannot tell it from a planned restart. `rebalance/driver.rs` says which hand-overs wait.

use std::time::Duration;

use kvorum_topology::NodeId;
use tokio::time::Instant;

use crate::plane::peers::handle::Peers;

/// The longest wait: Lettuce's longest pause between two attempts, and two seconds for the attempt itself.
const WAIT_MAX: Duration = Duration::from_secs(32);

/// What this node has seen of one server's coming and going. Pure.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attendance {
    /// When the server's latest news arrived. An outage counts from then, because a silent link is closed only later.
    heard_at: Instant,
    /// The latest news said that the server is about to stop.
    is_leaving: bool,
    /// The connection was lost after the latest news.
    is_lost: bool,
    wait_ends_at: Instant,
}

impl Attendance {
    fn new(now: Instant) -> Self {
        Self { heard_at: now, is_leaving: false, is_lost: false, wait_ends_at: now }
    }

    fn note_news(&mut self, is_leaving: bool, now: Instant) {
        // § A server that has announced its stop was restarted on purpose, and does not wait.
        if self.is_lost && !self.is_leaving {
            // The rest of an earlier wait is added, because clients may not have reconnected between the two outages.
            let rest = self.wait_ends_at.saturating_duration_since(self.heard_at);
            self.wait_ends_at = now + WAIT_MAX.min(rest + (now - self.heard_at));
        }
        *self = Self { heard_at: now, is_leaving, is_lost: false, ..*self };
    }

    fn waits(&self, now: Instant) -> bool {
        now < self.wait_ends_at
    }
}

impl Peers {
    /// Whether `server` is back from a crash or a partition so recently that clients may not have reconnected to it.
    pub(crate) fn awaits_clients(&self, server: NodeId) -> bool {
        self.attendances.lock().get(&server).is_some_and(|attendance| attendance.waits(Instant::now()))
    }

    /// Records that news of `node` has arrived. `is_leaving` is the field of that news.
    pub(in crate::plane) fn note_attendance(&self, node: NodeId, is_leaving: bool) {
        if !node.is_proxy() {
            let now = Instant::now();
            self.attendances.lock().entry(node).or_insert_with(|| Attendance::new(now)).note_news(is_leaving, now);
        }
    }

    /// Records that the connection to `server` is lost, and drops the records of removed servers.
    pub(in crate::plane) fn note_outage(&self, server: NodeId) {
        let topology = self.replicas.newest_topology();
        let mut attendances = self.attendances.lock();
        attendances.retain(|node, _| topology.node(*node).is_some());
        if let Some(attendance) = attendances.get_mut(&server) {
            attendance.is_lost = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each lasts for so many seconds, and ends with news of the server.
    #[derive(Clone, Copy)]
    enum Span {
        Up(u64),
        Outage(u64),
        PlannedRestart(u64),
    }

    /// For how many seconds the server waits after these spans.
    fn wait_seconds(spans: &[Span]) -> u64 {
        let mut now = Instant::now();
        let mut attendance = Attendance::new(now);
        for span in spans {
            let (Span::Up(seconds) | Span::Outage(seconds) | Span::PlannedRestart(seconds)) = *span;
            attendance.note_news(matches!(span, Span::PlannedRestart(_)), now);
            attendance.is_lost = !matches!(span, Span::Up(_));
            now += Duration::from_secs(seconds);
            attendance.note_news(false, now);
        }
        (0..).find(|seconds| !attendance.waits(now + Duration::from_secs(*seconds))).expect("the wait ends")
    }

    #[test]
    fn a_server_waits_for_as_long_as_it_was_away_unless_it_announced_its_stop() {
        use Span::{Outage, PlannedRestart, Up};

        for (case, spans, expected) in [
            ("a server that is new to this node", &[][..], 0),
            ("late news on a link that has stayed open", &[Up(20)], 0),
            ("a short outage", &[Outage(1)], 1),
            ("a longer outage", &[Outage(18)], 18),
            ("a very long outage", &[Outage(3600)], 32),
            ("a part of the wait has passed", &[Outage(18), Up(11)], 7),
            ("a planned restart", &[PlannedRestart(18)], 0),
            ("a crash after a planned restart", &[PlannedRestart(18), Outage(5)], 5),
            ("a planned restart adds nothing to a wait", &[Outage(18), PlannedRestart(10)], 8),
            ("a crash during the wait", &[Outage(18), Up(3), Outage(2)], 17),
            ("a crash after the wait", &[Outage(18), Up(60), Outage(2)], 2),
            ("a crash loop", &[Outage(20), Up(1), Outage(20), Up(1), Outage(20)], 32),
        ] {
            assert_eq!(wait_seconds(spans), expected, "{case}");
        }
    }
}
