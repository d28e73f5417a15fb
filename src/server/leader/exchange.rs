//! One call from an origin to a leader, from sending it to its response. Hot path.
//!
//! § A call is sent again only if it is known not to have happened, or if it changes nothing. If a write gets no
//! response, its outcome is unknown and the client's connection is closed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};

use crate::cluster::{GroupId, NodeId};
use crate::planted::{self, Bug};
use crate::protocol::Protocol;
use crate::raft::{Channel, ChannelSender, Route};
use crate::server::client::Session;
use crate::server::leader::incoming::Incoming;
use crate::server::leader::messages::{Call, CallHead, CallWriter, Opening, Response, Written, seal, unseal};
use crate::server::state::{Client, FeedMark, Shared};
use crate::slot::KeySlot;

/// A call that is under way. It holds the session's channel to the leader, so dropping it ends the remote session, and a
/// late response can never be taken for the response to a later call.
#[derive(Debug)]
pub struct Exchange {
    node: NodeId,
    channel: Channel,
    is_write: bool,
    client: Arc<Client>,
    /// A response that waits for the pushes that its call has caused.
    arrived: Option<(Bytes, (Response, FeedMark))>,
    /// The data of a long response, as far as it has been pulled.
    gathering: Option<Box<(Incoming, BytesMut)>>,
}

/// What a call was routed by.
#[derive(Debug, Clone, Copy)]
pub enum Subject {
    KeySlot(KeySlot),
    Group(GroupId),
}

/// A response and its data.
pub type Received = (Bytes, Response);

impl Exchange {
    /// Takes the session's channel to `node`, or opens one. `None` if there is no connection to that node.
    pub fn begin(node: NodeId, is_write: bool, shared: &Shared, session: &mut Session) -> Option<Self> {
        session.last_forwarded = None;
        let known = session.channels.iter().position(|(other, _)| *other == node);
        let channel = match known.map(|at| session.channels.swap_remove(at).1).filter(|channel| !channel.is_closed()) {
            Some(channel) => channel,
            None => {
                let channel = shared.replication.open_channel(node)?;
                channel
                    .sender()
                    .send(seal(BytesMut::new(), &Opening { id: session.client.id, address: session.client.addr }));
                session.channels.retain(|(_, other)| !other.is_closed());
                channel
            }
        };
        Some(Self { node, channel, is_write, client: session.client.clone(), arrived: None, gathering: None })
    }

    /// Identifies the remote session.
    pub fn sender(&self) -> &ChannelSender {
        self.channel.sender()
    }

    /// `None` if the call was not sent.
    pub fn send(self, call: Call, commands: CallWriter, session: &Session) -> Option<Self> {
        self.channel.carries(call.level()).then_some(())?;
        self.sender().send(seal(commands.into_data(), &head(call, session))).then_some(self)
    }

    /// Ends the wait of a blocking command. Its response is still to be received.
    pub fn withdraw(&self) {
        self.sender().send(Call::Withdraw.alone());
    }

    /// Whether another node, or this one, is known to lead by now.
    pub fn is_superseded(&self, subject: Subject, shared: &Shared) -> bool {
        let (route, leader) = match subject {
            Subject::KeySlot(key_slot) => (shared.replication.route(key_slot), shared.replication.leader_of(key_slot)),
            Subject::Group(group) => (shared.replication.route_group(group), shared.replication.leader_of_group(group)),
        };
        match route {
            Route::Local(_) | Route::Down => true,
            Route::Moved(_) | Route::Park => leader.is_some_and(|leader| leader != self.node),
        }
    }

    /// Waits for the next response. `None` if it will never come. Cancel-safe.
    pub async fn receive(
        &mut self,
        subjects: impl Iterator<Item = Subject> + Clone,
        shared: &Shared,
    ) -> Option<Received> {
        if self.arrived.is_none() {
            self.arrived = self.next_message(subjects, shared).await.and_then(unseal);
        }
        if let (_, (Response::Long { bytes }, _)) = *self.arrived.as_ref()? {
            Box::pin(self.gather(bytes as usize)).await?;
        }
        let (_, (_, mark)) = self.arrived.as_ref()?;
        shared.catch_up(self.node, *mark, &self.client).await;
        self.arrived.take().map(|(data, (response, _))| (data, response))
    }

    /// Replaces the announcement of a long response by that response, once this node has room for it. Cancel-safe.
    async fn gather(&mut self, bytes: usize) -> Option<()> {
        let open = || Box::new((Incoming::open(bytes, &self.channel, &self.client), BytesMut::new()));
        let (incoming, data) = &mut **self.gathering.get_or_insert_with(open);
        if data.capacity() == 0 {
            incoming.park(&self.channel);
            self.client.account.admit(bytes).await;
        }
        incoming.fill(data, bytes, &mut self.channel).await?;
        let ((_, data), (announced, (_, mark))) = (*self.gathering.take()?, self.arrived.take()?);
        self.arrived = Some((data.freeze(), (unseal(announced)?.1, mark)));
        Some(())
    }

    /// § A leader that is paused or cut off does not break its links. Once all subjects have a newer leader, a write
    /// waits only while the former leader is responsive, since that node may still be applying the write and bounds
    /// its own wait. A read does not wait at all.
    async fn next_message(
        &mut self,
        subjects: impl Iterator<Item = Subject> + Clone,
        shared: &Shared,
    ) -> Option<Bytes> {
        let mut changes = shared.replication.changes();
        while !subjects.clone().all(|subject| self.is_superseded(subject, shared))
            || planted::is(Bug::SilentLeaderIsAwaited)
        {
            tokio::select! {
                biased;
                message = self.channel.receive() => return message,
                Ok(()) = changes.changed() => (),
            }
        }
        let silence = async { while self.is_write && Box::pin(shared.replication.is_responsive(self.node)).await {} };
        tokio::select! {
            biased;
            message = self.channel.receive() => message,
            () = silence => None,
        }
    }

    /// Waits for the call's only response. One that never comes counts as `NotDone` for a read, and `Unknown` for a write.
    pub async fn complete(
        mut self,
        subjects: impl Iterator<Item = Subject> + Clone,
        shared: &Shared,
        session: &mut Session,
    ) -> Received {
        let received = self.receive(subjects, shared).await;
        self.end(received, session)
    }

    /// Takes in the call's last response, and gives the channel back to the session if there is one.
    pub fn end(self, received: Option<Received>, session: &mut Session) -> Received {
        let Some(received) = received else {
            let is_unknown = self.is_write && !planted::is(Bug::ForwardedWriteSentAgain);
            return (Bytes::new(), if is_unknown { Response::Unknown } else { Response::NotDone });
        };
        if let (_, Response::Replied { written } | Response::Batch { written, .. } | Response::Evaluated { written }) =
            &received
        {
            note_written(written, session);
        }
        self.keep(session);
        received
    }

    /// For the tails of a `LongBatch`.
    pub fn into_channel(self) -> (NodeId, Channel) {
        (self.node, self.channel)
    }

    /// Gives the channel back to the session. § No response must be outstanding.
    pub fn keep(self, session: &mut Session) {
        session.channels.push((self.node, self.channel));
    }
}

impl Call {
    /// The message of a call that needs neither commands nor the session's settings.
    pub fn alone(self) -> Bytes {
        seal(
            BytesMut::new(),
            &CallHead { call: self, database: 0, is_resp3: false, no_touch: false, tracking: None, permissions: None },
        )
    }
}

fn head(call: Call, session: &Session) -> CallHead {
    CallHead {
        permissions: matches!(call, Call::Evaluate(_)).then(|| session.permissions.encoded().clone()),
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
