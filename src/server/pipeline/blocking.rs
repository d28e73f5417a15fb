//! Blocking commands: BLPOP and its kin, and XREAD and XREADGROUP with BLOCK.
//!
//! Such a command stands alone between two request batches. It waits among its group's waiters
//! (`raft/proposal/waiters.rs`), and is routed again when the leadership or the slot moves.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::time::Instant;

use crate::command::{Target, WireError};
use crate::protocol::{Args, OwnedArgs, Replies, Reply};
use crate::raft::{BlockingRequest, ChunkOutcome, Group, Route, Waiting};
use crate::server::client::{Output, Session};
use crate::server::pipeline::completion::compute;
use crate::server::state::{Routed, Shared, Signal, Unblocked, refusal_at, wait_for_route};

/// How often a waiter checks that its group still has a quorum.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The pause before a command is routed again, unless the routes change earlier.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// One blocking command of one connection.
pub struct BlockingCommand<'a, 'o> {
    pub shared: &'a Arc<Shared>,
    pub session: &'a mut Session,
    pub output: &'a mut Output<'o>,
}

/// Why a waiter stops waiting although it has got nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Interruption {
    TimedOut,
    /// By CLIENT UNBLOCK with ERROR.
    Refused,
    Rerouted,
    /// The client has gone, or is to be closed.
    Closed,
}

/// What one group has made of the command.
enum Visit {
    Answered(BytesMut),
    Failed(WireError),
    Again,
    /// § The connection is closed without a reply: the client has gone, or the outcome is unknown.
    Close,
}

impl BlockingCommand<'_, '_> {
    /// Returns the reply, or `None` if the connection must be closed. Earlier replies are sent meanwhile.
    pub async fn run(&mut self, target: Target, args: &Args<'_>) -> io::Result<Option<BytesMut>> {
        let (database, protocol) = (self.session.database, self.session.protocol);
        let mut request = BlockingRequest { target, args: OwnedArgs::copy(args), database, protocol };
        // Set by the first attempt that finds nothing. The inner `None` means no limit.
        let mut deadline: Option<Option<Instant>> = None;
        let mut give_up = Instant::now() + self.shared.config.park_time_max();
        let error = loop {
            let mut changes = self.shared.replication.changes();
            let group = match wait_for_route(target.key_slot, args.span(), self.shared, give_up).await {
                Routed::Local(group) if Instant::now() < give_up => group,
                Routed::Local(_) | Routed::Down => break WireError::ClusterDown,
                Routed::Elsewhere(error) => break error,
            };
            if let Some(error) = refusal_at(&group, target, args, self.shared) {
                break error;
            }
            let leadership = group.leadership();
            let mut waiting = match group.begin_waiting(request).await {
                Ok(waiting) => waiting,
                Err(error) => break error,
            };
            let visit = match waiting.timeout_ms {
                None => self.finish(&group, waiting.outcome().await, None).await,
                Some(timeout_ms) => {
                    let limit =
                        || Instant::now().checked_add(Duration::from_millis(timeout_ms)).filter(|_| timeout_ms > 0);
                    let deadline = *deadline.get_or_insert_with(limit);
                    let is_home = |shared: &Shared| is_still_home(&group, leadership, target, shared);
                    let (outcome, interruption) = self.wait(&mut waiting, deadline, is_home).await?;
                    give_up = Instant::now() + self.shared.config.park_time_max();
                    self.finish(&group, outcome, interruption).await
                }
            };
            match visit {
                Visit::Answered(reply) => return Ok(Some(reply)),
                Visit::Failed(error) => break error,
                Visit::Close => return Ok(None),
                Visit::Again => request = waiting.into_request(),
            }
            let _ = tokio::time::timeout(RETRY_PAUSE, changes.changed()).await;
        };
        let mut reply = Reply::new(protocol);
        error.reply(&mut reply);
        Ok(Some(reply.take()))
    }

    /// The client counts as blocked meanwhile.
    async fn wait(
        &mut self,
        waiting: &mut Waiting<'_>,
        deadline: Option<Instant>,
        is_home: impl Fn(&Shared) -> bool,
    ) -> io::Result<(ChunkOutcome, Option<Interruption>)> {
        let client = self.session.client.clone();
        let (blocked, mut changes) = (client.block(), self.shared.replication.changes());
        let interruption = loop {
            self.output.send()?;
            match blocked.unblocked() {
                _ if client.signal() >= Signal::Drain => break Interruption::Closed,
                Some(Unblocked::TimedOut) => break Interruption::TimedOut,
                Some(Unblocked::Refused) => break Interruption::Refused,
                None if deadline.is_some_and(|deadline| Instant::now() >= deadline) => break Interruption::TimedOut,
                None if !is_home(self.shared) => break Interruption::Rerouted,
                None => (),
            }
            let check = Instant::now() + QUORUM_CHECK_INTERVAL;
            tokio::select! {
                biased;
                outcome = waiting.outcome() => return Ok((outcome, None)),
                () = self.output.send_until_closed(&client) => break Interruption::Closed,
                () = client.interrupted() => (),
                Ok(()) = changes.changed() => (),
                () = tokio::time::sleep_until(deadline.map_or(check, |deadline| deadline.min(check))) => (),
            }
        };
        Ok((waiting.withdraw().await, Some(interruption)))
    }

    async fn finish(&mut self, group: &Group, outcome: ChunkOutcome, interruption: Option<Interruption>) -> Visit {
        match (outcome, interruption) {
            (ChunkOutcome::Replied { jobs, .. }, _) if !jobs.is_empty() => {
                let mut reply = Reply::new(self.session.protocol);
                let computed = compute(&self.shared.computing, move || {
                    jobs.into_iter().for_each(|job| job.job.run(&mut reply));
                    reply.take()
                });
                computed.await.map_or(Visit::Close, Visit::Answered)
            }
            (ChunkOutcome::Replied { entry, replies, .. }, _) if !replies.is_empty() => {
                self.session.note_answer(group.id(), entry);
                Visit::Answered(whole(&replies))
            }
            (ChunkOutcome::Unknown, _) => {
                self.shared.stats.node.unknown_outcomes.increment(1);
                Visit::Close
            }
            // From here on nothing was taken.
            (_, Some(Interruption::Closed)) => Visit::Close,
            (_, Some(Interruption::Refused)) => Visit::Failed(WireError::Unblocked),
            (ChunkOutcome::FoundNothing { timeout_reply }, Some(Interruption::TimedOut)) => {
                Visit::Answered(timeout_reply)
            }
            (ChunkOutcome::FoundNothing { .. } | ChunkOutcome::Replied { .. } | ChunkOutcome::Reroute, _) => {
                Visit::Again
            }
        }
    }
}

/// Whether the group in which the waiter was registered still serves its keys, under the same leadership.
fn is_still_home(group: &Arc<Group>, leadership: Option<(u64, u64)>, target: Target, shared: &Shared) -> bool {
    matches!(shared.replication.route(target.key_slot), Route::Local(routed) if Arc::ptr_eq(&routed, group))
        && group.leadership() == leadership
        && shared.replication.is_led(group.id())
        && (!target.is_joint || shared.has_single_group())
}

fn whole(replies: &Replies) -> BytesMut {
    let mut bytes = BytesMut::new();
    replies.append_to(&mut bytes, 0..replies.bytes().len());
    bytes
}
