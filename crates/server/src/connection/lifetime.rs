//! A connection from its handshake to its end, with any moves between workers (`placement.rs`) on the way.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::BytesMut;
use kvorum_control::bootstrap::Newcomer;
use kvorum_protocol::{ReadLimits, RequestReader};
use kvorum_runtime::task::{self, Place, Spawn};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::clients::Client;
use crate::connection::handshake;
use crate::connection::placement::Placement;
use crate::connection::serving::{self, Conversation, Ending};
use crate::session::{Accepted, KnownMasters, Session, Stream};
use crate::shared::{Meeting, Shared};

/// Keeps a client in the registry for as long as its connection lives, however that ends.
pub(super) struct Registered {
    pub client: Arc<Client>,
    pub shared: Arc<Shared>,
}

/// All that a connection takes along to another worker.
struct Open {
    conversation: Conversation,
    stream: Stream,
    registered: Registered,
    placement: Option<Arc<Placement>>,
}

/// Serves one client until either side ends it. Without a `placement`, the connection stays on this worker.
pub(super) async fn serve(
    accepted: Accepted,
    registered: Registered,
    password_needed: bool,
    placement: Option<Arc<Placement>>,
) {
    let Registered { client, shared } = &registered;
    // Boxed, because the state of a handshake would stay a part of every connection's task.
    let Some(stream) = Box::pin(handshake::open(accepted, client, shared.local.tls())).await else { return };
    let mut session = Session::new(client.clone(), password_needed);
    session.known_masters = KnownMasters::now(&shared.local);
    let conversation =
        Conversation { session, buffer: BytesMut::new(), reader: RequestReader::new(ReadLimits::default()) };
    let mut leaving = stay(Box::new(Open { conversation, stream, registered, placement: placement.clone() })).await;
    // This task owns the connection's task on each later worker, so aborting this task still ends the connection.
    while let (Some(mut open), Some(placement)) = (leaving, &placement) {
        let arrive = async move {
            open.stream = open.stream.move_here().ok()?;
            stay(open).await
        };
        let mut task = JoinSet::new();
        task.start_on(arrive, placement.next_runtime());
        leaving = task.join_next().await.and_then(Result::ok).flatten();
    }
}

/// Serves the connection on this worker. Returns the connection if it moves to another worker.
async fn stay(open: Box<Open>) -> Option<Box<Open>> {
    let (sender, mut leaving) = oneshot::channel();
    task::movable(Box::pin(open.serve_here(sender))).await;
    leaving.try_recv().ok()
}

impl Open {
    async fn serve_here(mut self: Box<Self>, leaving: oneshot::Sender<Box<Self>>) {
        let Self { conversation, stream, registered: Registered { client, shared }, placement } = &mut *self;
        let is_kept = match serving::serve(conversation, stream, client, shared, placement.as_deref()).await {
            Ending::Moves => return drop(leaving.send(self)),
            Ending::Closes { is_kept } => is_kept,
        };
        if self.conversation.session.holds_many_names() {
            task::move_to(Place::Aside).await;
        }
        let Self { mut conversation, stream, registered, .. } = *self;
        let meets = conversation.session.meets.take();
        drop(conversation);
        let asker = stream.into_tcp().filter(|_| is_kept);
        if let Some(address) = meets {
            registered.shared.meeting.send_replace(Some(Meeting { address, newcomer: Newcomer::Stranger, asker }));
        }
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.shared.clients.remove(self.client.id);
        self.shared.pubsub.forget(&self.client);
        self.shared.monitors.remove(&self.client);
        self.shared.tracker.stop(&self.client);
        self.client.account.release_all();
        if self.client.mailbox.has_overflowed() {
            tracing::info!(client = %self.client.addr, "closed a client that passed client-output-buffer-limit");
            self.shared.stats.mailbox_overflows.fetch_add(1, Ordering::Relaxed);
            self.shared.pubsub.metrics.mailbox_overflows.increment(1);
        }
        self.shared.stats.node.connections.decrement(1.0);
    }
}
