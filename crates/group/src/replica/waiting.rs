//! A connection's side of a blocking command. `group/proposal/waiters.rs` has the group's side, and the rules.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::FutureExt;
use kvorum_command::WireError;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::outcomes::CallTicket;
use crate::proposal::{AwaitedKeys, BlockingRequest, Chunk, ChunkOutcome, WaiterId};
use crate::replica::handle::Group;

/// A client's place among a group's waiters. Dropping it gives the place up.
#[derive(Debug)]
pub struct Waiting<'g> {
    group: &'g Group,
    id: WaiterId,
    outcome: Option<oneshot::Receiver<ChunkOutcome>>,
    /// The timeout that the command asked for, 0 for none. `None` if the first attempt has ended the command.
    pub timeout_ms: Option<u64>,
    /// The outcome of the first attempt, if it ended the command.
    first_outcome: Option<ChunkOutcome>,
}

impl Group {
    pub fn awaited_keys(&self) -> AwaitedKeys {
        self.state.waiters.awaited_keys()
    }

    pub fn has_waiters(&self) -> bool {
        self.state.waiters.is_in_use()
    }

    pub fn is_awaited(&self, key: &[u8]) -> bool {
        self.state.waiters.is_awaited(key)
    }

    /// Makes the first attempt, and returns when it has an outcome or has registered the waiter.
    /// The command may have been forwarded with a ticket.
    ///
    /// § If `gone` ends before the first attempt does, that attempt is the last one. The next entry may follow at once,
    /// and must not serve a client that has gone. An attempt that is waiting for memory then does not run, and ends as
    /// `FoundNothing` without a reply.
    pub async fn begin_waiting_for(
        &self,
        request: BlockingRequest,
        ticket: Option<CallTicket>,
        gone: impl Future<Output = ()>,
    ) -> Result<Waiting<'_>, WireError> {
        let (id, registered) = self.state.waiters.add(request.clone(), ticket);
        let mut waiting = Waiting { group: self, id, outcome: None, timeout_ms: None, first_outcome: None };
        let mut chunk =
            Chunk::of_attempt(id, &request, self.state.level.load(Ordering::Relaxed), self.time().moment())?;
        chunk.mark(ticket, Bytes::new);
        let since = Instant::now();
        let mut gone = std::pin::pin!(gone.fuse());
        // § The caller may have no memory for the queues, which the attempt could join before the next look at `gone`.
        if gone.as_mut().now_or_never().is_some() {
            self.state.waiters.withdraw(id);
        }
        waiting.outcome = self.liveness.in_time(since, self.queue.enqueue(chunk)).await.flatten();
        let outage = self.liveness.in_time(since, async {
            gone.await;
            self.state.waiters.withdraw(id);
            std::future::pending::<()>().await;
        });
        tokio::select! {
            biased;
            Ok(timeout_ms) = registered => waiting.timeout_ms = Some(timeout_ms),
            outcome = waiting.outcome() => waiting.first_outcome = Some(outcome),
            _ = outage => waiting.first_outcome = Some(ChunkOutcome::Unknown),
        }
        Ok(waiting)
    }
}

impl Waiting<'_> {
    /// Waits, without a limit, until an attempt has found something or has failed. Cancel-safe; it returns only once.
    pub async fn outcome(&mut self) -> ChunkOutcome {
        match (self.first_outcome.take(), &mut self.outcome) {
            (Some(outcome), _) => outcome,
            (None, Some(outcome)) => outcome.await.unwrap_or(ChunkOutcome::Unknown),
            // The first attempt found no space in the proposer's queue.
            (None, None) => ChunkOutcome::Reroute,
        }
    }

    /// Stops waiting. § An attempt that is under way is waited for, since it may have taken something.
    pub async fn withdraw(&mut self) -> ChunkOutcome {
        self.group.state.waiters.withdraw(self.id);
        self.group.liveness.in_time(Instant::now(), self.outcome()).await.unwrap_or(ChunkOutcome::Unknown)
    }

    /// The request in the form in which it would be retried on another leader.
    pub fn request(&self) -> BlockingRequest {
        self.group.state.waiters.request(self.id).expect("only its owner removes a waiter")
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.group.state.waiters.remove(self.id);
    }
}
