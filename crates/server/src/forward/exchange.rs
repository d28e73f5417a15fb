//! One call from an origin to a leader, from sending it to its response. Hot path.
//!
//! § A call is sent again only if it is known not to have happened, or if it changes nothing. If a write gets no
//! response, the origin asks the group for the outcome (`inquiry.rs`). If that stays unknown, the client's connection
//! is closed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, Bytes};
use kvorum_group::{CallTicket, Finding};
use kvorum_protocol::Protocol;
use kvorum_raft::{Channel, ChannelLoad, ChannelSender};
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{GroupId, NodeId};

use crate::clients::Client;
use crate::forward::forwarder::Forwarder;
use crate::forward::inquiry::{inquire, is_exact};
use crate::forward::line::{Line, Received};
use crate::forward::messages::{Call, CallHead, CallWriter, Response, Terms, Written, seal_extended};
use crate::forward::route::Subject;
use crate::forward::tickets::IssuedTicket;
use crate::local_node::LocalNode;
use crate::session::Session;

/// A leader that has handed over responds within this time, which saves the inquiry.
const HAND_OVER_WAIT: Duration = Duration::from_millis(50);
/// The unannounced calls that any leader bears from one origin.
const UNANNOUNCED_BYTES_MIN: usize = 64 << 10;
/// The memory of a forwarded write at its leader, in halves of its size. Eight are derived from the four copies that
/// [`peak_at_leader`] lists, and the ninth is a margin.
const PEAK_AT_LEADER_HALVES: usize = 9;

/// A call that is under way. It holds one of the session's channels.
#[derive(Debug)]
pub struct Exchange {
    line: Line,
    purpose: Purpose,
    /// For a write, once the cluster's feature level allows it.
    issued: Option<IssuedTicket>,
    /// The origin no longer waits for the leader's response.
    is_lost: bool,
    unannounced: Option<Unannounced>,
}

/// A call's bytes, which count in the load until this is dropped.
#[derive(Debug)]
struct Unannounced(Arc<ChannelLoad>, usize);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Asks for a group's state, and neither reads nor writes keys.
    Status,
    Read,
    /// § A call that may write is for one group.
    Write(GroupId),
}

/// The most memory that a forwarded write of `bytes` takes at its leader: as the pieces of its call, and then as the
/// call, its ops and the data that they add. The origin evicts for the write only if this can fit too.
pub fn peak_at_leader(bytes: usize) -> usize {
    bytes / 2 * PEAK_AT_LEADER_HALVES
}

impl Exchange {
    /// `None` if `node` cannot be reached, or has turned out not to lead.
    pub async fn begin(
        node: NodeId,
        purpose: Purpose,
        forwarder: &Forwarder<'_>,
        session: &mut Session,
    ) -> Option<Self> {
        if let Purpose::Write(group) = purpose
            && forwarder.departures.is_in_use()
        {
            // § The write must not feed a blocked client that has gone.
            Box::pin(forwarder.departures.wait(group, node)).await;
        }
        Self::begin_at_once(node, purpose, forwarder, session).await
    }

    /// Like [`Self::begin`], for a caller that has waited for the departures itself.
    pub async fn begin_at_once(
        node: NodeId,
        purpose: Purpose,
        forwarder: &Forwarder<'_>,
        session: &mut Session,
    ) -> Option<Self> {
        session.last_forwarded = None;
        let mut exchange = Self {
            line: Line::take(node, forwarder.local, session)?,
            purpose,
            issued: None,
            is_lost: false,
            unannounced: None,
        };
        if let Purpose::Write(group) = purpose {
            exchange.issued = forwarder.tickets.issue(group, node);
            if exchange.issued.is_none() {
                Box::pin(exchange.fetch_ticket(group, forwarder)).await?;
            }
        }
        Some(exchange)
    }

    /// Every response to a write brings a floor, so only the first write after a pause needs this round trip.
    async fn fetch_ticket(&mut self, group: GroupId, forwarder: &Forwarder<'_>) -> Option<()> {
        let node = self.line.node;
        let response = self.ask(Call::Floor(group), Subject::Group(group), forwarder).await?;
        let (_, Response::Floor(Some(floor))) = response else { return None };
        forwarder.tickets.learn_floor(group, node, floor);
        self.issued = Some(forwarder.tickets.issue(group, node)?);
        Some(())
    }

    /// Whether the leader has memory for a call of `bytes`; `None` if it no longer leads. § A leader cannot leave a
    /// call in its socket, as it does a client's request, because heartbeats come the same way. So it allows each
    /// origin some bytes of calls, and is asked before any call beyond them is sent.
    pub async fn announce(&mut self, bytes: usize, subject: Subject, forwarder: &Forwarder<'_>) -> Option<bool> {
        if bytes < ChannelLoad::COUNTED_BYTES_MIN {
            return Some(true);
        }
        let load = self.line.channel.load().clone();
        let bytes_max = load.call_bytes_max.load(Ordering::Relaxed).max(UNANNOUNCED_BYTES_MIN);
        if load.call_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= bytes_max {
            self.unannounced = Some(Unannounced(load, bytes));
            return Some(true);
        }
        load.call_bytes.fetch_sub(bytes, Ordering::Relaxed);
        let call = Call::Announce { bytes, is_write: matches!(self.purpose, Purpose::Write(_)) };
        let (mut data, Response::Replied { .. }) = Box::pin(self.ask(call, subject, forwarder)).await? else {
            return None;
        };
        let Ok(bytes_max) = data.try_get_u64_le() else { return Some(false) };
        load.call_bytes_max.store(usize::try_from(bytes_max).ok()?, Ordering::Relaxed);
        Some(true)
    }

    /// Announces a call if need be, and sends it. `None` if it was not sent.
    pub async fn offer(
        mut self,
        call: Call,
        commands: CallWriter,
        subject: Subject,
        forwarder: &Forwarder<'_>,
        session: &Session,
    ) -> Option<Self> {
        self.announce(commands.bytes(), subject, forwarder).await.filter(|has_capacity| *has_capacity)?;
        self.send(call, commands, session)
    }

    /// Makes a call that prepares the actual one.
    async fn ask(&mut self, call: Call, subject: Subject, forwarder: &Forwarder<'_>) -> Option<Received> {
        let node = self.line.node;
        self.line.ask(call)?;
        tokio::select! {
            biased;
            received = self.line.receive(forwarder) => Some(received?.0),
            () = Subject::all_left([subject].into_iter(), node, forwarder.local) => None,
        }
    }

    /// Identifies the remote session.
    pub fn sender(&self) -> &ChannelSender {
        self.line.channel.sender()
    }

    pub fn ticket(&self) -> Option<CallTicket> {
        self.issued.as_ref().map(|issued| issued.ticket)
    }

    /// `None` if the call was not sent.
    pub fn send(mut self, call: Call, commands: CallWriter, session: &Session) -> Option<Self> {
        debug_assert!(
            self.ticket().is_none_or(|ticket| self.purpose == Purpose::Write(ticket.group)),
            "a call has the ticket of another group"
        );
        if matches!(call, Call::Watch) {
            // § The watch lives in this channel's remote session.
            self.line.channel.pin();
        }
        let users_version = (self.purpose != Purpose::Status).then_some(session.users_version);
        let terms = Some(Terms { users_version, ticket: self.ticket() });
        self.sender().send(seal_extended(commands.into_data(), &head(call, session), terms)).then_some(self)
    }

    /// Ends the wait of a blocking command. Its response is still to be received.
    pub fn withdraw(&self) {
        self.sender().send(Call::Withdraw.alone());
    }

    /// Whether this node had no memory for the response. A call that is then `NotDone` would fare no better again.
    pub fn lacks_memory(&self) -> bool {
        self.line.lacks_memory
    }

    /// Whether the leader is lost, or another node is known to lead by now.
    pub fn is_superseded(&self, subject: Subject, local: &LocalNode) -> bool {
        self.is_lost || subject.has_left(self.line.node, local)
    }

    /// Waits for the next response, or recovers it. `None` if it will never come. Cancel-safe.
    pub async fn receive(
        &mut self,
        subjects: impl Iterator<Item = Subject> + Clone,
        forwarder: &Forwarder<'_>,
    ) -> Option<Received> {
        while !self.is_lost {
            let node = self.line.node;
            let arrival = tokio::select! {
                biased;
                arrival = self.line.arrival() => arrival.ok_or(None),
                () = Subject::all_left(subjects.clone(), node, forwarder.local) => Box::pin(self.await_former_leader(forwarder)).await,
            };
            drop(self.unannounced.take());
            if let Err(found) = arrival {
                self.is_lost = true;
                let Some(found) = found else { break };
                return self.recovered(found, forwarder);
            }
            match (self.line.receive(forwarder).await, &mut self.issued) {
                (None, _) | (Some(((_, Response::Unknown), _)), Some(_)) => self.is_lost = true,
                (Some(((_, Response::StillWaiting { index }), _)), Some(issued)) => issued.ticket.floor.index = index,
                (Some((received, floor)), issued) => {
                    if let (Some(floor), Some(issued)) = (floor, issued) {
                        forwarder.tickets.learn_floor(issued.ticket.group, node, floor);
                    }
                    return Some(received);
                }
            }
        }
        let ticket = self.ticket().filter(|_| !planted::is(Bug::ForwardedWriteSentAgain))?;
        self.recovered(Box::pin(inquire(ticket, forwarder, &self.line.client)).await, forwarder)
    }

    /// § A leader that is paused or cut off does not break its links. Once it has a successor, a read does not wait for
    /// it at all. A write waits while that node is responsive, since it may still be applying the write and bounds its
    /// own wait. The error holds the outcome if the successor has told it meanwhile.
    async fn await_former_leader(&mut self, forwarder: &Forwarder<'_>) -> Result<(), Option<Finding>> {
        let node = self.line.node;
        let ticket = self.ticket();
        let client = self.line.client.clone();
        let is_write = matches!(self.purpose, Purpose::Write(_));
        let silence = async { while is_write && forwarder.local.control.peers.is_responsive(node).await {} };
        tokio::select! {
            biased;
            arrival = self.line.arrival() => arrival.ok_or(None),
            Some(found) = ask_successor(ticket, node, forwarder, &client) => Err(Some(found)),
            () = silence => Err(None),
        }
    }

    #[cold]
    fn recovered(&self, found: Finding, forwarder: &Forwarder<'_>) -> Option<Received> {
        forwarder.stats.node.recovered_outcomes.increment(u64::from(is_exact(&found)));
        // § No leader tracks the keys of recovered reads.
        if self.line.client.switches.tracking.load(Ordering::Relaxed) {
            forwarder.tracker.invalidate_for(&self.line.client, None);
        }
        match found {
            Finding::Logged(outcome) => Some((Bytes::new(), Response::Recovered(Box::new(outcome)))),
            Finding::NotDone => Some((Bytes::new(), Response::NotDone)),
            Finding::Unknown | Finding::Undecided => None,
        }
    }

    /// Waits for the call's only response. A response that never comes counts as `NotDone` for a read, and `Unknown`
    /// for a write.
    pub async fn complete(
        mut self,
        subjects: impl Iterator<Item = Subject> + Clone,
        forwarder: &Forwarder<'_>,
        session: &mut Session,
    ) -> Received {
        let received = self.receive(subjects, forwarder).await;
        self.end(received, session)
    }

    /// Takes in the call's last response, and gives the channel back to the session if there is one.
    pub fn end(self, received: Option<Received>, session: &mut Session) -> Received {
        let Some(received) = received else {
            let is_unknown = matches!(self.purpose, Purpose::Write(_)) && !planted::is(Bug::ForwardedWriteSentAgain);
            return (Bytes::new(), if is_unknown { Response::Unknown } else { Response::NotDone });
        };
        if let (_, Response::Replied { written } | Response::Batch { written, .. } | Response::Evaluated { written }) =
            &received
        {
            note_written(written, session);
        }
        if let ((_, Response::Recovered(_)), Purpose::Write(group)) = (&received, self.purpose) {
            session.note_write(group);
        }
        if !self.is_lost {
            self.keep(session);
        }
        received
    }

    /// For the tails of a `LongBatch`.
    pub fn into_channel(self) -> (NodeId, Channel) {
        (self.line.node, self.line.channel)
    }

    /// Gives the channel back to the session. § No response must be outstanding.
    pub fn keep(self, session: &mut Session) {
        debug_assert!(!self.is_lost, "a late response would answer the channel's next call");
        session.channels.push(self.into_channel());
    }
}

impl Drop for Unannounced {
    fn drop(&mut self) {
        self.0.call_bytes.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// The exact outcome of a call to `former`, once its group has another leader.
async fn ask_successor(
    ticket: Option<CallTicket>,
    former: NodeId,
    forwarder: &Forwarder<'_>,
    client: &Arc<Client>,
) -> Option<Finding> {
    let ticket = ticket?;
    Subject::all_left([Subject::Group(ticket.group)].into_iter(), former, forwarder.local).await;
    tokio::time::sleep(HAND_OVER_WAIT).await;
    Some(inquire(ticket, forwarder, client).await).filter(is_exact)
}

fn head(call: Call, session: &Session) -> CallHead {
    CallHead {
        permissions: call.is_evaluated().then(|| session.permissions.encoded().clone()),
        call,
        database: session.database,
        is_resp3: session.protocol == Protocol::Resp3,
        no_touch: session.client.switches.no_touch.load(Ordering::Relaxed),
        tracking: session.tracking,
    }
}

pub fn note_written(written: &Written, session: &mut Session) {
    for (group, entry) in written {
        match entry {
            Some(entry) if session.answered_by(*group) < Some(*entry) => session.note_answer(*group, *entry),
            Some(_) | None => session.note_write(*group),
        }
    }
}
