//! A blocking command's place among the waiters of its group, on this node or on the leader that it was forwarded to.

use std::sync::Arc;

use bytes::BytesMut;
use kvorum_command::{WireError, is_listed_closely, keys_of, listed_bytes};
use kvorum_control::plane::Route;
use kvorum_group::{BlockingRequest, ChunkOutcome, Group, NoLeader, Waiting};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{OwnedArgs, Reply, Requests};
use kvorum_runtime::ledger::{ASKED_BYTES_MIN, Reservation};
use kvorum_topology::{GroupId, NodeId};

use crate::clients::{Account, Registration};
use crate::execute::blocking::deadline::{BlockingDeadline, may_find};
use crate::forward::{
    Attempt, Call, CallWriter, Departure, Exchange, Forwarder, Purpose, Received, Response, Subject, read_commands,
    refusal_at,
};
use crate::local_node::LocalNode;
use crate::per_group::{Executor, read_leading};
use crate::session::{Output, Session, compute_reply};

/// What the queues of a key take if nobody else awaits it.
const AWAITED_KEY_BYTES: usize = 2200;
/// What a key takes in an attempt that joins no queue.
const TRIED_KEY_BYTES: usize = 128;

/// A command whose first attempt has found nothing.
#[derive(Debug)]
pub struct Waiter<'g> {
    /// As the command asked for it; 0 for none.
    pub timeout_ms: u64,
    place: WaiterPlace<'g>,
    key_slot: KeySlot,
    is_joint: bool,
}

#[derive(Debug)]
enum WaiterPlace<'g> {
    Here { group: &'g Arc<Group>, leadership: Option<(u64, u64)>, is_write: bool, waiting: Waiting<'g> },
    Remote(Box<Exchange>, Claim),
}

/// A forwarded command's claim on elements at a leader.
#[derive(Debug)]
struct Claim {
    /// `None` for a command that only reads.
    group: Option<GroupId>,
    leader: NodeId,
    /// Set from when the client has gone until the command ends.
    departure: Option<Departure>,
}

/// How a wait has ended, before [`Waiter::finish`] has looked at it.
#[derive(Debug)]
pub enum Ending {
    Here(ChunkOutcome),
    Remote(Option<Received>),
}

#[derive(Debug)]
pub enum Waited {
    Served(BytesMut),
    /// The command has waited and taken nothing. This is its reply for a timeout.
    InVain(BytesMut),
}

impl<'g> Waiter<'g> {
    /// Makes the first attempt on this node. If the command has to wait, `request` is updated to the form in which it
    /// would be retried on another leader. `gone` ends when the client no longer waits.
    pub async fn begin_here(
        group: &'g Arc<Group>,
        request: &mut BlockingRequest,
        deadline: BlockingDeadline,
        executor: &Executor<'_>,
        session: &mut Session,
        gone: impl Future<Output = ()>,
    ) -> Result<Self, Attempt<Waited>> {
        let target = request.target;
        let leadership = group.leadership();
        let refused = |error: WireError| {
            let mut reply = Reply::new(request.protocol);
            error.reply(&mut reply);
            Attempt::Done(Waited::Served(reply.take()))
        };
        refusal_at(group, target, &request.args.args(), executor.local).map_or(Ok(()), Err).map_err(refused)?;
        executor.local.control.routes.slot_requests().note(target.key_slot.slot(), 1);
        let mut gone = std::pin::pin!(gone);
        let asked = &*request;
        // § A client that has gone gets no delayed attempt, which could take an element that was pushed since.
        let (_reservations, may_wait) = tokio::select! {
            biased;
            admitted = admit(group, asked, deadline, &session.client.account) => admitted.map_err(refused)?,
            () = &mut gone => return Err(refused(WireError::NoMemoryLeft)),
        };
        let is_over = async {
            if may_wait {
                tokio::select! {
                    biased;
                    () = gone => (),
                    () = deadline.ends(group, asked) => (),
                }
            }
        };
        let mut waiting = group.begin_waiting_for(asked.clone(), session.ticket, is_over).await.map_err(refused)?;
        let Some(timeout_ms) = waiting.timeout_ms else {
            return Err(match waiting.outcome().await {
                // The attempt was still waiting for memory, and has not run.
                ChunkOutcome::FoundNothing { timeout_reply } if timeout_reply.is_empty() => {
                    let mut reply = Reply::new(asked.protocol);
                    reply.null_array();
                    match Box::pin(read_leading(group, |group| may_find(group, asked))).await {
                        Ok(false) => Attempt::Done(Waited::InVain(reply.take())),
                        Ok(true) => refused(WireError::NoMemoryLeft),
                        Err(NoLeader) => Attempt::NotDone,
                    }
                }
                outcome => attempt_of_outcome(outcome, group, executor, session).await,
            });
        };
        debug_assert_eq!(timeout_ms, deadline.timeout_ms, "{}", target.row.name);
        *request = waiting.request();
        let place = WaiterPlace::Here { group, leadership, is_write: target.code().is_some(), waiting };
        Ok(Self { timeout_ms, place, key_slot: target.key_slot, is_joint: target.is_joint })
    }

    /// The same on another node.
    pub async fn begin_at(
        node: NodeId,
        request: &mut BlockingRequest,
        executor: &Executor<'_>,
        session: &mut Session,
        output: &mut Output<'_>,
    ) -> Result<Self, Attempt<Waited>> {
        let target = request.target;
        let command = CallWriter::of([request.args.args()].into_iter());
        let group = executor.local.control.replicas.topology().group_of(target.key_slot.slot());
        let mut claim = Claim { group: target.code().map(|_| group), leader: node, departure: None };
        if claim.group.is_some() && executor.forwarder.departures.is_in_use() {
            // A client that has gone does not wait, or many such clients would take one commit each.
            tokio::select! {
                biased;
                () = executor.forwarder.departures.wait(group, node) => (),
                () = output.closed() => (),
            }
        }
        let purpose = claim.group.map_or(Purpose::Read, Purpose::Write);
        let exchange = async {
            let exchange = Exchange::begin_at_once(node, purpose, &executor.forwarder, session).await?;
            exchange.offer(Call::Block, command, Subject::KeySlot(target.key_slot), &executor.forwarder, session).await
        };
        let mut exchange =
            noting_close(exchange, output, || claim.note_gone(&executor.forwarder)).await.ok_or(Attempt::NotDone)?;
        executor.forwarder.stats.node.forwarded_requests.increment(1);
        let sender = exchange.sender().clone();
        let withdraw = || {
            claim.note_gone(&executor.forwarder);
            sender.send(Call::Withdraw.alone());
        };
        let received = exchange.receive([Subject::KeySlot(target.key_slot)].into_iter(), &executor.forwarder);
        match noting_close(received, output, withdraw).await {
            Some((data, Response::Waiting { timeout_ms })) => {
                // § XREAD's `$` now names an id, so that no entry is missed if the command has to move.
                let mut commands = Requests::default();
                read_commands(&data, &mut commands).filter(|()| commands.len() == 1).ok_or(Attempt::Unknown)?;
                request.args = OwnedArgs::copy(&commands.get(0, &data));
                let place = WaiterPlace::Remote(Box::new(exchange), claim);
                Ok(Self { timeout_ms, place, key_slot: target.key_slot, is_joint: target.is_joint })
            }
            received => Err(attempt_of_response(exchange.end(received, session))),
        }
    }

    /// Whether the leader with which it waits still serves its keys.
    pub fn is_home(&self, local: &LocalNode) -> bool {
        match &self.place {
            WaiterPlace::Here { group, leadership, is_write, .. } => {
                matches!(local.control.routes.route(self.key_slot), Route::Local(routed) if Arc::ptr_eq(&routed, group))
                    && group.leadership() == *leadership
                    // As when a Redis becomes a replica, a worker has to learn that no job will come.
                    && !(*is_write && group.is_following())
                    && local.control.routes.is_led(group.id())
                    && (!self.is_joint || local.has_single_group())
            }
            WaiterPlace::Remote(exchange, _) => !exchange.is_superseded(Subject::KeySlot(self.key_slot), local),
        }
    }

    /// Waits until an attempt has found something or has failed. Cancel-safe; it returns only once.
    pub async fn ending(&mut self, forwarder: &Forwarder<'_>) -> Ending {
        match &mut self.place {
            WaiterPlace::Here { waiting, .. } => Ending::Here(waiting.outcome().await),
            WaiterPlace::Remote(exchange, _) => {
                Ending::Remote(exchange.receive([Subject::KeySlot(self.key_slot)].into_iter(), forwarder).await)
            }
        }
    }

    /// § Call this before withdrawing the command of a client that has gone, so that later writes wait for its end.
    pub fn note_gone(&mut self, forwarder: &Forwarder<'_>) {
        match &mut self.place {
            WaiterPlace::Here { .. } => (),
            WaiterPlace::Remote(_, claim) => claim.note_gone(forwarder),
        }
    }

    /// Stops waiting. § An attempt that is under way is waited for, since it may have taken something.
    pub async fn withdraw(&mut self, forwarder: &Forwarder<'_>) -> Ending {
        match &mut self.place {
            WaiterPlace::Here { waiting, .. } => Ending::Here(waiting.withdraw().await),
            WaiterPlace::Remote(exchange, _) => {
                exchange.withdraw();
                self.ending(forwarder).await
            }
        }
    }

    pub async fn finish(self, ending: Ending, executor: &Executor<'_>, session: &mut Session) -> Attempt<Waited> {
        match (self.place, ending) {
            (WaiterPlace::Here { group, .. }, Ending::Here(outcome)) => {
                attempt_of_outcome(outcome, group, executor, session).await
            }
            (WaiterPlace::Remote(exchange, _), Ending::Remote(received)) => {
                attempt_of_response(exchange.end(received, session))
            }
            (WaiterPlace::Here { .. }, Ending::Remote(_)) | (WaiterPlace::Remote(..), Ending::Here(_)) => {
                unreachable!("an ending comes from its waiter")
            }
        }
    }
}

impl Claim {
    fn note_gone(&mut self, forwarder: &Forwarder<'_>) {
        if self.departure.is_none() {
            self.departure = self.group.map(|group| forwarder.departures.begin(group, self.leader));
        }
    }
}

/// Waits for the memory of the command's queues and of its reply. Also returns whether the command may join its queues.
/// If its time runs out before the queues have their memory, it makes one attempt without joining them.
async fn admit(
    group: &Group,
    request: &BlockingRequest,
    deadline: BlockingDeadline,
    account: &Account,
) -> Result<([Option<Reservation>; 2], bool), WireError> {
    let budget = account.budget();
    let row = request.target.row;
    let args = request.args.args();
    let count = keys_of(row, &args).count();
    let name_bytes = args.span();
    let keys =
        Registration { count, name_bytes, entry_bytes: AWAITED_KEY_BYTES, is_wait: true, ..Registration::default() };
    let at_once = |bytes| budget.reserve_for_pop_at_once(bytes).ok_or(WireError::NoMemoryLeft);
    let (for_keys, may_wait) = tokio::select! {
        biased;
        reservation = account.admit_registration(keys) => (reservation?, true),
        () = deadline.times_out() => (Some(at_once(count * TRIED_KEY_BYTES + 2 * name_bytes)?), false),
    };
    let bytes = listed_bytes(row, &args, group.keyspace(), request.database);
    if (bytes as u64) < ASKED_BYTES_MIN || !is_listed_closely(row) {
        return Ok(([for_keys, None], may_wait));
    }
    let for_reply = tokio::select! {
        biased;
        reservation = Box::pin(account.reserve_listed(bytes)) => reservation.ok_or(WireError::NoMemoryLeft)?,
        () = deadline.ends(group, request) => at_once(bytes)?,
    };
    Ok(([for_keys, Some(for_reply)], may_wait))
}

/// Calls `closed` if the client closes its side before `work` ends. The work goes on, because a client that has closed
/// only its sending side still gets what the first attempt finds.
async fn noting_close<T>(work: impl Future<Output = T>, output: &mut Output<'_>, closed: impl FnOnce()) -> T {
    let mut work = std::pin::pin!(work);
    tokio::select! {
        biased;
        done = &mut work => return done,
        () = output.closed() => closed(),
    }
    work.await
}

async fn attempt_of_outcome(
    outcome: ChunkOutcome,
    group: &Group,
    executor: &Executor<'_>,
    session: &mut Session,
) -> Attempt<Waited> {
    match outcome {
        ChunkOutcome::Replied { jobs, .. } if !jobs.is_empty() => {
            let write = |reply: &mut Reply| {
                for job in jobs {
                    job.job.run(reply);
                }
                reply.fill_in();
            };
            compute_reply(write, &executor.limits, session)
                .await
                .map_or(Attempt::Unknown, |mut reply| Attempt::Done(Waited::Served(reply.take())))
        }
        ChunkOutcome::Replied { entry, mut replies, .. } if !replies.is_empty() => {
            session.note_answer(group.id(), entry);
            let mut bytes = replies.take_whole().unwrap_or_default();
            replies.append_to(&mut bytes, 0..replies.bytes().len());
            Attempt::Done(Waited::Served(bytes))
        }
        ChunkOutcome::FoundNothing { timeout_reply } => Attempt::Done(Waited::InVain(timeout_reply)),
        ChunkOutcome::Replied { .. } | ChunkOutcome::Reroute | ChunkOutcome::Unlogged { .. } => Attempt::NotDone,
        ChunkOutcome::Unknown => Attempt::Unknown,
    }
}

fn attempt_of_response((data, response): Received) -> Attempt<Waited> {
    match response {
        Response::Replied { .. } => Attempt::Done(Waited::Served(data.into())),
        Response::FoundNothing => Attempt::Done(Waited::InVain(data.into())),
        Response::NotDone => Attempt::NotDone,
        Response::Recovered(outcome) if !outcome.is_complete => Attempt::Unknown,
        // The slot had left the group.
        Response::Recovered(outcome) if outcome.replies.is_empty() => Attempt::NotDone,
        Response::Recovered(outcome) => Attempt::Done(Waited::Served(outcome.replies.into())),
        Response::Unknown
        | Response::Floor(_)
        | Response::StillWaiting { .. }
        | Response::Batch { .. }
        | Response::Evaluated { .. }
        | Response::Waiting { .. }
        | Response::Long { .. }
        | Response::LongBatch { .. } => Attempt::Unknown,
    }
}
