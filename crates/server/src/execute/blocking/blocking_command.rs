//! Blocking commands: BLPOP and its kin, and XREAD and XREADGROUP with BLOCK.
//!
//! Such a command stands alone between two request batches. It waits among its group's waiters (`waiter.rs`), and is
//! routed again when the leadership or the slot moves. Its timeout is kept here, on the client's node, and counts
//! from its arrival.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt;
use kvorum_command::{AclError, Row, Target, WireError};
use kvorum_group::BlockingRequest;
use kvorum_protocol::{Args, OwnedArgs, Reply};
use tokio::time::Instant;

use crate::clients::{Signal, Unblocked};
use crate::execute::blocking::deadline::BlockingDeadline;
use crate::execute::blocking::waiter::{Ending, Waited, Waiter};
use crate::forward::{Attempt, Leader, Retry};
use crate::session::{Output, Session};
use crate::shared::Shared;

/// How often a waiter checks that its group still has a quorum.
pub const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// One blocking command of one connection.
pub struct BlockingCommand<'a, 'o> {
    pub shared: &'a Arc<Shared>,
    pub session: &'a mut Session,
    pub output: &'a mut Output<'o>,
    /// Set if the user has lost the permission while the command waited.
    pub denial: Option<WireError>,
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

impl BlockingCommand<'_, '_> {
    /// Returns the reply, or `None` if the connection must be closed. Earlier replies are sent meanwhile.
    pub async fn run(&mut self, target: Target, args: &Args<'_>) -> Option<BytesMut> {
        let shared = self.shared;
        let database = self.session.database;
        let protocol = self.session.protocol;
        let mut request = BlockingRequest { target, args: OwnedArgs::copy(args), database, protocol };
        let deadline = BlockingDeadline::new(target.row, args);
        let mut timeout_at = deadline.timeout_at();
        let mut retry = Retry::new(&shared.local);
        let forwarder = shared.forwarder();
        let mut has_tried = false;
        // The timeout runs on during CLIENT PAUSE once the command has found nothing to take.
        let mut paused_until = None;
        let error = loop {
            let detour = self.session.detour(target.row, target.key_slot, &shared.local);
            let next_leader = async {
                if has_tried && target.code().is_some() {
                    let pause = retry.outlast_client_pause(&forwarder);
                    match paused_until {
                        Some(timeout_at) => tokio::time::timeout_at(timeout_at, pause).await.ok()?,
                        None => pause.await,
                    }
                }
                Some(retry.next_leader(target.key_slot, detour, args.span(), &forwarder).await)
            };
            // § A client that has gone gets no delayed attempt, which could take an element that was pushed since.
            let leader = tokio::select! {
                biased;
                leader = next_leader => leader,
                () = self.output.closed() => return None,
            };
            let Some(leader) = leader else {
                let mut reply = Reply::new(protocol);
                reply.null_array();
                return Some(reply.take());
            };
            if std::mem::replace(&mut has_tried, true) && self.output.closed().now_or_never().is_some() {
                return None;
            }
            if let Err(error) = self.check_permission(target.row, args) {
                break self.denial.insert(error.into()).clone();
            }
            let begun = match &leader {
                Ok(Leader::Local(group)) => {
                    let closed = self.output.closed();
                    Waiter::begin_here(group, &mut request, deadline, &shared.executor(), self.session, closed).await
                }
                Ok(Leader::Remote(node)) => {
                    Waiter::begin_at(*node, &mut request, &shared.executor(), self.session, self.output).await
                }
                Err(error) => {
                    self.session.note_redirect();
                    break error.clone();
                }
            };
            let (attempt, interruption) = match begun {
                Err(attempt) => (attempt, None),
                Ok(mut waiter) => {
                    let (ending, interruption) = self.wait(&mut waiter, timeout_at, target.row, args).await;
                    retry.note_progress();
                    paused_until = timeout_at;
                    (waiter.finish(ending, &shared.executor(), self.session).await, interruption)
                }
            };
            let is_late = timeout_at.is_some_and(|timeout_at| Instant::now() >= timeout_at);
            match (attempt, interruption.or(is_late.then_some(Interruption::TimedOut))) {
                (Attempt::Done(Waited::Served(reply)), _)
                | (Attempt::Done(Waited::InVain(reply)), Some(Interruption::TimedOut)) => {
                    return Some(reply);
                }
                (Attempt::Unknown, _) => {
                    shared.stats.node.unknown_outcomes.increment(1);
                    return None;
                }
                // From here on nothing was taken.
                (_, Some(Interruption::Closed)) => return None,
                (_, Some(Interruption::Refused)) => break WireError::Unblocked,
                (_, Some(Interruption::TimedOut)) => timeout_at = Some(Instant::now()),
                (_, Some(Interruption::Rerouted) | None) => (),
            }
        };
        let mut reply = Reply::new(protocol);
        error.reply(&mut reply);
        Some(reply.take())
    }

    fn check_permission(&mut self, row: &Row, args: &Args<'_>) -> Result<(), AclError> {
        self.session.refresh_permissions(&self.shared.users);
        self.session.permissions.check_in(self.session.database, row, args)
    }

    /// The client counts as blocked meanwhile.
    async fn wait(
        &mut self,
        waiter: &mut Waiter<'_>,
        timeout_at: Option<Instant>,
        row: &Row,
        args: &Args<'_>,
    ) -> (Ending, Option<Interruption>) {
        let client = self.session.client.clone();
        let forwarder = self.shared.forwarder();
        let blocked = client.block();
        let mut changes = self.shared.local.control.routes.changes();
        let interruption = loop {
            if self.output.send().is_err() {
                break Interruption::Closed;
            }
            match blocked.unblocked() {
                _ if client.signal() >= Signal::Drain => break Interruption::Closed,
                Some(Unblocked::TimedOut) => break Interruption::TimedOut,
                Some(Unblocked::Refused) => break Interruption::Refused,
                None if timeout_at.is_some_and(|timeout_at| Instant::now() >= timeout_at) => {
                    break Interruption::TimedOut;
                }
                None if !waiter.is_home(forwarder.local) => break Interruption::Rerouted,
                // The next attempt answers with the refusal.
                None if self.check_permission(row, args).is_err() => break Interruption::Rerouted,
                None => (),
            }
            let check = Instant::now() + QUORUM_CHECK_INTERVAL;
            tokio::select! {
                biased;
                ending = waiter.ending(&forwarder) => return (ending, None),
                () = self.output.send_until_closed(&client) => break Interruption::Closed,
                () = client.interrupted() => (),
                Ok(()) = changes.changed() => (),
                () = tokio::time::sleep_until(timeout_at.map_or(check, |timeout_at| timeout_at.min(check))) => (),
            }
        };
        if interruption == Interruption::Closed {
            waiter.note_gone(&forwarder);
        }
        (waiter.withdraw(&forwarder).await, Some(interruption))
    }
}
