//! Measures this node's memory, and asks the peers for theirs; see `raft/headroom/`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::clock::until_tick;
use crate::cluster::NodeId;
use crate::command::Peak;
use crate::raft::{Ask, Claims, Figures};
use crate::replication::handle::Replication;

/// The feature level of the release that knows `Ask::Headroom`.
const LEVEL: u16 = 4;
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);
/// A container's limit can change while it runs, so that is read again at this interval too.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A large write waits at most this long for a peer that does not answer.
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(300);
/// How long a large request waits in its socket for memory to be freed.
const BUFFER_WAIT_MAX: Duration = Duration::from_secs(3);

/// Runs until it is aborted with its node.
pub(crate) async fn watch_headroom(replication: Arc<Replication>) {
    let memory = &replication.memory;
    // Without figures there is always room, so nobody waits for a poll.
    if !replication.parameters.knows_memory() {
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
            poll(&replication).await;
            memory.headroom.poll_due.notified().await;
        }
    };
    tokio::select! {
        () = measuring => (),
        () = polling => (),
    }
}

async fn poll(replication: &Replication) {
    let (topology, own, headroom) = (replication.topology(), replication.node(), &replication.memory.headroom);
    let body = &postcard::to_stdvec(&(own, headroom.begin_poll())).expect("numbers encode");
    let is_asked = |peer: &NodeId| {
        *peer != own
            && replication.transport.carries(*peer, LEVEL)
            && topology.replicas_on(*peer).any(|(group, _)| replication.group(group).is_some())
    };
    let ask = |peer| async move {
        let answer = replication.ask(peer, Ask::Headroom, body, ANSWER_WAIT_MAX).await.ok()?;
        Some((peer, postcard::from_bytes::<Option<Figures>>(&answer).ok()??))
    };
    let answers = join_all(topology.nodes().keys().copied().filter(is_asked).map(ask)).await;
    headroom.end_poll(answers.into_iter().flatten());
}

impl Replication {
    pub(super) fn answer_headroom(&self, body: &[u8]) -> Option<Figures> {
        let (peer, claims): (NodeId, Claims) = postcard::from_bytes(body).ok()?;
        self.memory.measure();
        Some(self.memory.headroom.answer_poll(peer, claims))
    }

    /// Whether this node can buffer a request of `bytes`, and then make an op of it. Waits a moment for memory that is
    /// being freed. Cancel-safe.
    pub(crate) async fn can_buffer(&self, bytes: usize) -> bool {
        let (peak, until) = (Peak::working(2 * bytes as u64), Instant::now() + BUFFER_WAIT_MAX);
        loop {
            self.memory.measure();
            let room = self.memory.headroom.local_room().for_freeing();
            if room.fits(peak) || !room.may_fit_soon(peak) || Instant::now() >= until {
                return room.fits(peak);
            }
            tokio::time::sleep(MEASURE_INTERVAL).await;
        }
    }

    /// Whether this node should return its free memory to the system without delay.
    pub(crate) fn is_memory_tight(&self) -> bool {
        self.memory.headroom.is_tight()
    }
}
