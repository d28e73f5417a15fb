//! An origin's end of a channel to another node, on which it receives whole responses. Hot path.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_group::Floor;
use kvorum_raft::Channel;
use kvorum_topology::NodeId;

use crate::clients::Client;
use crate::forward::forwarder::Forwarder;
use crate::forward::incoming::Incoming;
use crate::forward::messages::{Call, Opening, Response, seal, unseal, unseal_extended};
use crate::local_node::LocalNode;
use crate::pubsub::FeedMark;
use crate::session::Session;

/// Dropping it ends the remote session, so a late response can never be taken for the response to a later call.
#[derive(Debug)]
pub struct Line {
    pub node: NodeId,
    pub channel: Channel,
    pub client: Arc<Client>,
    /// A response that waits for its pieces, or for the pushes that its call has caused.
    arrived: Option<(Bytes, (Response, FeedMark), Option<Floor>)>,
    /// The data of a long response, as far as it has been pulled.
    gathering: Option<Box<(Incoming, BytesMut)>>,
    /// A response was given up, because this node has no memory for it.
    pub lacks_memory: bool,
}

/// A response and its data.
pub type Received = (Bytes, Response);

impl Line {
    /// Takes one of the session's channels to `node`, or opens one. § It takes the oldest, so that WATCH and EXEC reach
    /// the same remote session.
    pub fn take(node: NodeId, local: &LocalNode, session: &mut Session) -> Option<Self> {
        let peers = &local.control.peers;
        session.channels.retain(|(other, channel)| {
            !(channel.is_closed() || *other == node && peers.has_better_link(node, channel))
        });
        let known = session.channels.iter().enumerate().filter(|(_, (other, _))| *other == node);
        match known.min_by_key(|(_, (_, channel))| channel.number()).map(|(at, _)| at) {
            Some(at) => Some(Self::new(node, session.channels.swap_remove(at).1, &session.client)),
            None => Self::open(node, local, &session.client),
        }
    }

    /// `None` if there is no connection to `node`.
    pub fn open(node: NodeId, local: &LocalNode, client: &Arc<Client>) -> Option<Self> {
        let channel = local.control.peers.open_channel(node)?;
        let name = BytesMut::from(&*client.short_name());
        channel.sender().send(seal(name, &Opening { id: client.id, address: client.addr }));
        Some(Self::new(node, channel, client))
    }

    fn new(node: NodeId, channel: Channel, client: &Arc<Client>) -> Self {
        Self { node, channel, client: client.clone(), arrived: None, gathering: None, lacks_memory: false }
    }

    /// Sends a call that needs neither commands nor the session's settings. `None` if it was not sent.
    pub fn ask(&self, call: Call) -> Option<()> {
        self.channel.sender().send(call.alone()).then_some(())
    }

    /// Waits until a response begins to arrive. `None` if the channel ends first. Cancel-safe.
    pub async fn arrival(&mut self) -> Option<()> {
        if self.arrived.is_none() {
            let _wait = self.client.account.await_peer();
            self.arrived = Some(unseal_extended(self.channel.receive().await?)?);
        }
        Some(())
    }

    /// The next response, and the floor that came with it. `None` if the channel ends first. Cancel-safe.
    pub async fn receive(&mut self, forwarder: &Forwarder<'_>) -> Option<(Received, Option<Floor>)> {
        self.arrival().await?;
        if let (_, (Response::Long { bytes }, _), _) = *self.arrived.as_ref()? {
            Box::pin(self.gather(bytes as usize)).await?;
        }
        let (_, (_, mark), _) = self.arrived.as_ref()?;
        forwarder.relay.catch_up(self.node, *mark, &self.client, forwarder.tracker).await;
        self.arrived.take().map(|(data, (response, _), floor)| ((data, response), floor))
    }

    /// Replaces the announcement of a long response by that response, once this node has memory for it. Cancel-safe.
    async fn gather(&mut self, bytes: usize) -> Option<()> {
        let open = || Box::new((Incoming::open(bytes, &self.channel, &self.client), BytesMut::new()));
        let (incoming, data) = &mut **self.gathering.get_or_insert_with(open);
        let _reservation = if data.capacity() == 0 {
            incoming.park(&self.channel);
            // Answers are decoded, and then appended to the client's output.
            let is_evaluated = matches!(unseal(self.arrived.as_ref()?.0.clone())?.1, Response::Evaluated { .. });
            let reservation = self.client.account.admit(bytes, if is_evaluated { 3 } else { 1 }).await;
            self.lacks_memory = reservation.is_none();
            Some(reservation?)
        } else {
            None
        };
        incoming.fill(data, bytes, &mut self.channel).await?;
        let (_, data) = *self.gathering.take()?;
        let (announced, (_, mark), floor) = self.arrived.take()?;
        self.arrived = Some((data.freeze(), (unseal(announced)?.1, mark), floor));
        Some(())
    }
}
