//! Measures this node's memory, and asks the peers for theirs; see `raft/headroom/`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::clock::until_tick;
use crate::cluster::{GroupId, NodeId};
use crate::raft::{Ask, Claims, Figures};
use crate::replication::replicas::MEASURE_INTERVAL;
use crate::replication::reports::handle::Reports;

/// The feature level of the release that knows `Ask::Headroom`.
const LEVEL: u16 = 4;
/// A container's limit can change while it runs, so that is read again at this interval too.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A large write waits at most this long for a peer that does not answer.
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(300);

impl Reports {
    /// Runs until it is aborted with its node.
    pub async fn watch_headroom(self: Arc<Self>) {
        let memory = self.replicas.accounts();
        // Without figures there is always room, so nobody waits for a poll.
        if !self.replicas.parameters().knows_memory() {
            return std::future::pending().await;
        }
        let measuring = async {
            for tick in 1_u128.. {
                tokio::time::sleep(until_tick(MEASURE_INTERVAL)).await;
                if tick.is_multiple_of(POLL_INTERVAL.as_millis() / MEASURE_INTERVAL.as_millis()) {
                    memory.read_process_limit();
                    memory.headroom.poll_due.notify_one();
                }
                memory.measure();
            }
        };
        let polling = async {
            loop {
                poll(&self).await;
                memory.headroom.poll_due.notified().await;
            }
        };
        tokio::select! {
            () = measuring => (),
            () = polling => (),
        }
    }

    pub(in crate::replication) fn answer_headroom(&self, body: &[u8]) -> Option<Figures> {
        let (peer, claims): (NodeId, Claims) = postcard::from_bytes(body).ok()?;
        self.replicas.accounts().measure();
        Some(self.replicas.accounts().headroom.answer_poll(peer, claims))
    }
}

async fn poll(reports: &Reports) {
    let (topology, own, headroom) =
        (reports.replicas.topology(), reports.replicas.node(), &reports.replicas.accounts().headroom);
    let body = &postcard::to_stdvec(&(own, headroom.begin_poll())).expect("numbers encode");
    let mut expected: BTreeMap<GroupId, Vec<NodeId>> =
        reports.replicas.running().keys().map(|group| (*group, Vec::new())).collect();
    for peer in topology.nodes().keys().filter(|peer| **peer != own) {
        for (group, _) in topology.replicas_on(*peer) {
            expected.entry(group).and_modify(|peers| peers.push(*peer));
        }
    }
    let asked: BTreeSet<NodeId> =
        expected.values().flatten().copied().filter(|peer| reports.peers.transport().carries(*peer, LEVEL)).collect();
    let ask = |peer| async move {
        let answer = reports.peers.ask(peer, Ask::Headroom, body, ANSWER_WAIT_MAX).await.ok()?;
        Some((peer, postcard::from_bytes::<Option<Figures>>(&answer).ok()??))
    };
    let answers = join_all(asked.into_iter().map(ask)).await;
    headroom.end_poll(answers.into_iter().flatten().collect(), &expected);
}
