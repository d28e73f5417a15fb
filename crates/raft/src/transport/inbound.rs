//! Hot path. Dispatches the frames received on one link. Nothing here waits: work goes through bounded queues to tasks
//! of the target replica, and a request that finds its queue full is refused.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Buf, Bytes};
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::signed;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{GroupId, NodeId, ReplicaId};
use openraft::EntryPayload;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::AsyncRead;

use super::appends::AppendStream;
use super::channel_frames::ChannelFrame;
use super::codec::{self, SnapshotBegin, SnapshotChunk, SnapshotEnd, VoteCall};
use super::endpoint::Shared;
use super::errors::{LinkError, Refusal};
use super::frame::{Frame, FrameReader, Header, Kind};
use super::lanes::Body;
use super::link::Link;
use super::messages::RecordReader;
use super::peer::Peer;
use super::receive_snapshot::{Step, Transfer};
use super::registry::Registered;
use crate::disk::JOIN_ANEW;
use crate::types::{Entry, LogId, Vote};

/// Limit on the votes, leadership transfers and asks of one peer that are served at a time.
const CALLS_MAX: usize = 256;

/// The node layer's callbacks for events from peers. They run on the connection's own task and must not block.
pub trait Receiver: Send + Sync + 'static {
    /// Whether a node that dials us, but was not named by `set_peer`, belongs to the cluster.
    fn knows(&self, node: NodeId) -> bool;
    /// The newest hint of `from`.
    fn hint(&self, from: NodeId, hint: Bytes);
    /// Handles a request from `from`. Any task may answer it through `reply`, now or later.
    fn ask(&self, from: NodeId, kind: u8, body: Bytes, reply: AskReply);
    /// A connection to `node` was made (true) or lost (false).
    fn connection_changed(&self, node: NodeId, connected: bool);
}

/// Answers one `ask`. If it is dropped unused, the asker gets a refusal.
pub struct AskReply {
    link: Arc<Link>,
    request: u64,
    answered: bool,
    _call: Call,
}

impl AskReply {
    /// Sends the answer. If `body` exceeds `ASK_BYTES_MAX`, the asker gets `Busy` instead.
    pub fn send(mut self, body: &[u8]) {
        self.answered = true;
        if body.len() > super::endpoint::ASK_BYTES_MAX {
            self.link.refuse(self.request, Refusal::Busy);
        } else {
            self.link.answer(self.request, codec::encode_answer(body));
        }
    }
}

impl Drop for AskReply {
    fn drop(&mut self) {
        if !self.answered {
            self.link.refuse(self.request, Refusal::Stopped);
        }
    }
}

/// Whether `entries` would add ops to a log that ends with `last`. Entries from older leaders are assumed to be in the
/// log already. In the rare case that it holds a deposed leader's entries at their indexes, they use the rest of the
/// reserve.
fn brings_ops(entries: &[Entry], last: Option<LogId>) -> bool {
    entries.iter().any(|entry| match entry.payload {
        EntryPayload::Normal(_) => Some(entry.log_id) > last,
        EntryPayload::Blank | EntryPayload::Membership(_) => false,
    })
}

/// Occupies one of the link's `CALLS_MAX` slots until it is dropped.
struct Call(Arc<AtomicUsize>);

impl Drop for Call {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

pub struct Inbound<'a> {
    shared: &'a Shared,
    peer: &'a Peer,
    link: &'a Arc<Link>,
    appends: SortedMap<(GroupId, ReplicaId, Kind), AppendStream>,
    transfers: SortedMap<(GroupId, ReplicaId), Transfer>,
    calls: Arc<AtomicUsize>,
    messages: RecordReader,
}

impl<'a> Inbound<'a> {
    pub fn new(shared: &'a Shared, peer: &'a Peer, link: &'a Arc<Link>) -> Self {
        Self {
            shared,
            peer,
            link,
            appends: SortedMap::new(),
            transfers: SortedMap::new(),
            calls: Arc::default(),
            messages: RecordReader::default(),
        }
    }

    /// Reads and dispatches until the connection fails.
    pub async fn read_loop(mut self, stream: &mut (impl AsyncRead + Unpin)) -> Result<(), LinkError> {
        let mut reader = FrameReader::default();
        loop {
            let bytes = reader.fill(stream).await?;
            if bytes == 0 {
                return Err(LinkError::Closed);
            }
            if reader.ledger.is_none() && self.shared.ledger().is_limited() {
                reader.ledger = Some(Arc::clone(self.shared.ledger()));
            }
            self.link.heard();
            self.peer.stats.received(bytes);
            while let Some(frame) = reader.next_message()? {
                self.peer.stats.message_received();
                self.dispatch(frame)?;
            }
            while let Some((Header { group, target, request, .. }, bytes)) = reader.skipped.pop() {
                let to = self.shared.registry.find(group, target);
                self.refuse_for_memory(request, to.as_deref());
                if let Some(to) = to
                    && to
                        .progress
                        .get()
                        .is_none_or(|progress| progress.note_refused(bytes as u64, to.port.last_log_id()))
                {
                    tracing::warn!(%group, bytes, "the replica has no memory to receive an entry, and stays behind");
                }
            }
        }
    }

    fn dispatch(&mut self, Frame { header, body }: Frame) -> Result<(), LinkError> {
        match header.kind {
            Kind::Reply => return self.link.complete(header.request, body),
            Kind::Ping => self.link.send(Header::of_node(Kind::Pong, 0), Body::default()),
            Kind::Pong => {}
            Kind::Hint => self.shared.receiver.hint(self.peer.node, body),
            Kind::Ask => return self.ask(header.request, body),
            Kind::Channel => {
                let frame = ChannelFrame::decode(header.request, body)?;
                if let Some(channel) = self.link.receive_on_channel(frame)? {
                    // If too many channels are waiting to be accepted, this one is dropped, which closes it.
                    let _ = self.shared.opened_channels.0.try_send(channel);
                }
            }
            Kind::Messages => {
                let dropped_count = self.messages.read(&body, &self.shared.messages, self.shared.ledger())?;
                self.shared.messages_dropped.increment(dropped_count as u64);
            }
            Kind::Append
            | Kind::Heartbeat
            | Kind::Vote
            | Kind::PreVote
            | Kind::TransferLeader
            | Kind::SnapshotBegin
            | Kind::SnapshotChunk
            | Kind::SnapshotEnd => {
                let Some(registered) = self.shared.registry.find(header.group, header.target) else {
                    // § The target replica is not on this node, or no longer. Tell the sender, so that it backs off.
                    self.peer.stats.frame_dropped();
                    self.appends.retain(|(group, replica, _), _| (*group, *replica) != (header.group, header.target));
                    self.link.refuse(header.request, Refusal::NoSuchReplica);
                    return Ok(());
                };
                return self.dispatch_to(registered, header, body);
            }
        }
        Ok(())
    }

    fn dispatch_to(&mut self, registered: Arc<Registered>, header: Header, body: Bytes) -> Result<(), LinkError> {
        let request = header.request;
        match header.kind {
            Kind::Append | Kind::Heartbeat => {
                let append = codec::decode_append(body)?;
                let named = append.prev_log_id.into_iter().chain(append.entries.iter().map(|entry| entry.log_id));
                if self.is_of_other_history(&registered, &append.vote, named) {
                    self.link.refuse(request, Refusal::Stopped);
                } else if !append.entries.is_empty()
                    && (registered.lacks_keys() && !planted::is(Bug::ElectedWithoutKeys)
                        || registered.stalled_load_bytes().is_some())
                {
                    // This makes the leader send a snapshot (`network.rs`).
                    self.link.refuse(request, Refusal::NoTransfer);
                } else if self.shared.disk_state.is_spent()
                    && brings_ops(&append.entries, registered.port.last_log_id())
                {
                    // § On a full disk these entries would wait for space and block the replica's later records, above
                    // all its vote. So they are refused, and the leader retries. A new leader's blank entry is
                    // accepted. So are entries that the log already has, from which a new leader learns this replica's
                    // position.
                    self.link.refuse(request, Refusal::NoSpace);
                } else if self.lacks_memory_for(&registered, &append)
                    && brings_ops(&append.entries, registered.port.last_log_id())
                {
                    // § The log of a replica that waits for memory must not grow meanwhile.
                    self.refuse_for_memory(request, Some(&registered));
                } else {
                    self.append(registered, header, append);
                }
            }
            // § A replica below its floor may have acknowledged entries that it lacks now; see `log/floors.rs`.
            Kind::Vote | Kind::PreVote
                if !registered.place.floor.admits(codec::decode_rare::<VoteCall>(&body)?.last_log_id) =>
            {
                self.link.refuse(request, Refusal::Busy);
            }
            Kind::TransferLeader if !registered.place.floor.lets_stand() => self.link.refuse(request, Refusal::Busy),
            Kind::Vote => self.call(&registered, request, &body, |port, call: VoteCall| {
                port.vote(call.into_request(port.stored_vote()))
            })?,
            Kind::PreVote => {
                self.call(&registered, request, &body, |port, call: VoteCall| port.pre_vote(call.into_request(None)))?
            }
            Kind::TransferLeader => self.call(&registered, request, &body, |port, to| port.transfer_leader(to))?,
            Kind::SnapshotBegin => {
                let begin = SnapshotBegin::decode(body)?;
                if self.is_of_other_history(&registered, &begin.vote, begin.meta.last_log_id.into_iter()) {
                    self.link.refuse(request, Refusal::Stopped);
                    return Ok(());
                }
                let transfer = Transfer::begin(registered, begin, request, Arc::clone(self.link), self.shared);
                // This ends any earlier transfer to the same replica, by dropping its sender.
                self.transfers.insert((header.group, header.target), transfer);
            }
            Kind::SnapshotChunk => {
                let chunk = SnapshotChunk::decode(body)?;
                self.snapshot_step(header, chunk.transfer, Step::Chunk(request, chunk));
            }
            Kind::SnapshotEnd => {
                let end = SnapshotEnd::decode(body)?;
                self.snapshot_step(header, end.transfer, Step::End(request, end));
                self.transfers.remove(&(header.group, header.target));
            }
            Kind::Reply | Kind::Hint | Kind::Ask | Kind::Ping | Kind::Pong | Kind::Messages | Kind::Channel => {
                unreachable!("dispatch passes on frames for replicas only")
            }
        }
        Ok(())
    }

    /// Whether the leader names entries that conflict with the last entry applied here. If so, this node stops.
    ///
    /// § Raft never replaces committed entries, and openraft relies on that: it would assume that it already had the
    /// replacements, acknowledge them, and skip them. Replacements do arrive when the operator has accepted a loss and
    /// a quorum has continued without this node (`bootstrap/power_loss.rs`).
    fn is_of_other_history(&self, to: &Registered, vote: &Vote, mut named: impl Iterator<Item = LogId>) -> bool {
        let Some(applied) = to.port.applied(vote) else { return false };
        let is_other = named.any(|entry| !fit_one_log(entry, applied));
        if is_other {
            let reason = format!(
                "group {}: the others have gone on without entries that are applied here, since their loss was accepted while this node was away. This copy \
                 cannot be used: {JOIN_ANEW}",
                to.group
            );
            // A full channel means that the node is stopping already.
            let _ = to.place.failed.try_send(reason);
        }
        is_other
    }

    /// Refuses an append. A stalled replica tells its leader which snapshot it could hold in place of the entries.
    fn refuse_for_memory(&self, request: u64, to: Option<&Registered>) {
        match to.and_then(|to| to.progress.get()?.replacement_bytes_max()) {
            Some(bytes) => self.link.answer(request, codec::encode_stalled(bytes)),
            None => self.link.refuse(request, Refusal::Busy),
        }
    }

    /// § A leader does not slow down for a replica that lags or gives no credit. While that replica's apply frees
    /// memory or waits for the spill disk, its log could take the rest of the reserve.
    fn lacks_memory_for(&self, registered: &Registered, append: &codec::AppendRequest) -> bool {
        /// With fewer committed entries to apply, a replica takes more. Those may be the deletions that it needs.
        const BACKLOG_ENTRIES_MIN: u64 = 4;
        let Some(progress) = registered.progress.get() else { return false };
        let index = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index);
        let backlog_end = index(progress.applied()) + BACKLOG_ENTRIES_MIN;
        let is_spent = || {
            let balance = self.shared.ledger().measure();
            balance.critical_free_bytes() < signed(balance.reserve_bytes / 4)
        };
        progress.is_short_of_memory()
            || (index(append.prev_log_id.min(append.leader_commit)) >= backlog_end
                && (!registered.backlog.is_empty() || index(registered.port.last_log_id()) >= backlog_end)
                && is_spent())
    }

    fn append(&mut self, registered: Arc<Registered>, header: Header, mut append: codec::AppendRequest) {
        let key = (header.group, header.target, header.kind);
        if let Some(stream) = self.appends.get(&key)
            && Arc::ptr_eq(&stream.registered, &registered)
        {
            match stream.push(header.request, append, self.link) {
                Ok(()) => return,
                Err(unsent) => append = unsent,
            }
        }
        let stream = AppendStream::open(registered, header.kind, Arc::clone(self.link), &self.shared.tasks);
        if stream.push(header.request, append, self.link).is_err() {
            self.link.refuse(header.request, Refusal::Stopped);
        }
        self.appends.insert(key, stream);
    }

    fn snapshot_step(&self, header: Header, transfer: u64, step: Step) {
        match self.transfers.get(&(header.group, header.target)) {
            Some(running) if running.id == transfer => running.push(step, self.link),
            Some(_) | None => self.link.refuse(header.request, Refusal::NoTransfer),
        }
    }

    /// Serves a rare request in a task on the replica's runtime.
    fn call<Q, A, F>(
        &self,
        registered: &Arc<Registered>,
        request: u64,
        body: &[u8],
        serve: impl FnOnce(&dyn super::registry::RaftPort, Q) -> F,
    ) -> Result<(), LinkError>
    where
        Q: DeserializeOwned,
        A: Serialize,
        F: Future<Output = Option<A>> + Send + 'static,
    {
        let question = codec::decode_rare(body)?;
        let Some(place) = self.place() else {
            self.link.refuse(request, Refusal::Busy);
            return Ok(());
        };
        let answer = serve(registered.port.as_ref(), question);
        let link = Arc::clone(self.link);
        self.shared.tasks.spawn_on(&registered.runtime, async move {
            match answer.await {
                Some(answer) => link.answer(request, codec::encode_answer(&codec::encode_rare(&answer))),
                None => link.refuse(request, Refusal::Stopped),
            }
            drop(place);
        });
        Ok(())
    }

    fn ask(&self, request: u64, mut body: Bytes) -> Result<(), LinkError> {
        let kind = body.try_get_u8().map_err(|_| LinkError::Damaged("ask without its kind"))?;
        let Some(place) = self.place() else {
            self.link.refuse(request, Refusal::Busy);
            return Ok(());
        };
        let reply = AskReply { link: Arc::clone(self.link), request, answered: false, _call: place };
        self.shared.receiver.ask(self.peer.node, kind, body, reply);
        Ok(())
    }

    fn place(&self) -> Option<Call> {
        let taken = self.calls.fetch_add(1, Ordering::AcqRel);
        let call = Call(Arc::clone(&self.calls));
        (taken < CALLS_MAX).then_some(call)
    }
}

/// Whether two log ids can be in the same log: leader ids never decrease along a log, and each index has one entry.
fn fit_one_log(one: LogId, other: LogId) -> bool {
    one.leader_id == other.leader_id || one.leader_id.cmp(&other.leader_id) == one.index.cmp(&other.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_of_an_older_or_newer_leader_in_the_place_of_an_applied_one_is_of_another_log() {
        let id = |term, index| LogId::new(crate::types::LeaderId { term, node_id: 1 }, index);
        for (term, fits) in [(1, [true, false, false]), (2, [true; 3]), (3, [false, false, true])] {
            assert_eq!([6, 7, 8].map(|index| fit_one_log(id(term, index), id(2, 7))), fits, "term {term}");
        }
    }
}
