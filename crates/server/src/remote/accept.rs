//! Starts remote sessions, and ends them in order when the node stops.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kvorum_raft::Channel;
use kvorum_runtime::task::Spawn;
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::remote::session;
use crate::shared::Shared;

/// How long each step of an orderly end may take. A peer that is paused never confirms anything.
const STEP_WAIT_MAX: Duration = Duration::from_secs(1);

/// Serves the clients of other nodes, until `stop`. A session runs on the worker of its side link, and otherwise on
/// `runtimes` in turn.
///
/// § At the end every call that a reachable origin has sent gets its response before the links close. Otherwise a
/// planned restart would leave writes with an unknown outcome.
pub async fn serve_peers(shared: Arc<Shared>, runtimes: Vec<Handle>, stop: impl Future<Output = ()>) {
    let control = &shared.local.control;
    let mut sessions = JoinSet::new();
    let mut turns = runtimes.iter().cycle();
    let mut start = |channel: Channel, sessions: &mut JoinSet<()>| {
        let runtime = channel.worker().and_then(|worker| runtimes.get(worker)).or_else(|| turns.next());
        sessions.start_on(session::serve(channel, shared.clone()), runtime.expect("there is a worker"));
    };
    let mut retired = std::pin::pin!(async {
        stop.await;
        let _ = tokio::time::timeout(STEP_WAIT_MAX, control.peers.retire_channels()).await;
    });
    loop {
        tokio::select! {
            biased;
            () = &mut retired => break,
            Some(_) = sessions.join_next() => (),
            channel = control.peers.accept_channel() => start(channel, &mut sessions),
        }
    }
    while let Some(channel) = tokio::task::unconstrained(control.peers.accept_channel()).now_or_never() {
        start(channel, &mut sessions);
    }
    let _ = tokio::time::timeout(STEP_WAIT_MAX, async { while sessions.join_next().await.is_some() {} }).await;
    sessions.shutdown().await;
    // The second confirmation means that the responses have arrived.
    let _ = tokio::time::timeout(STEP_WAIT_MAX, control.peers.retire_channels()).await;
}
