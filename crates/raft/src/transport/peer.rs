//! One peer over the life of its connections: accepting one, and running a link until it ends. `dial.rs` dials.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use kvorum_topology::NodeId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

use super::endpoint::Shared;
use super::errors::LinkError;
use super::handshake::{self, Hello};
use super::inbound::Inbound;
use super::link::Link;
use super::side_links;
use super::stats::PeerStats;
use super::whereabouts::{Source, Target, Whereabouts};
use super::wire::{Listener, Stream};

const ACCEPT_PAUSE: Duration = Duration::from_millis(500);

pub struct Peer {
    pub node: NodeId,
    worker_count: usize,
    pub stats: Arc<PeerStats>,
    pub whereabouts: watch::Sender<Whereabouts>,
    pub link: ArcSwapOption<Link>,
    /// Notified after `link` has changed.
    link_changes: watch::Sender<()>,
    /// One permit, held from a hello until the link is in place.
    ///
    /// § Two nodes that dial each other must keep the same connection, or each would close the one that the other has
    /// kept. The smaller id decides: it refuses the other node while it has a link or is making one. The larger id
    /// accepts every call, so of two simultaneous connections the smaller id's stays.
    pub greeting: Arc<Semaphore>,
    /// Who made the current or the last connection.
    pub dialler: Mutex<Option<Dialler>>,
    /// When the last connection ended or, before the first connection, when the peer was added.
    pub lost_at: Mutex<Instant>,
    /// The peer's maximum election timeout in milliseconds, from the last handshake.
    pub election_timeout: Mutex<Option<u32>>,
    /// The peer's `requirepass` differed from this node's at the last handshake.
    pub has_other_password: AtomicBool,
    /// Set when the peer is removed or the node stops.
    pub gone: watch::Sender<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialler {
    ThisNode,
    Peer,
}

/// A connection that has become its peer's link, and has to be run.
#[must_use]
pub struct Connection {
    stream: Stream,
    link: Arc<Link>,
}

impl Peer {
    /// `worker_count` is this node's.
    pub fn new(node: NodeId, worker_count: usize) -> Self {
        Self {
            node,
            worker_count,
            stats: Arc::new(PeerStats::new(node)),
            whereabouts: watch::Sender::default(),
            link: ArcSwapOption::empty(),
            link_changes: watch::Sender::new(()),
            greeting: Arc::new(Semaphore::new(1)),
            dialler: Mutex::default(),
            lost_at: Mutex::new(Instant::now()),
            election_timeout: Mutex::default(),
            has_other_password: AtomicBool::new(false),
            gone: watch::Sender::new(false),
        }
    }

    /// Closes the peer's connection and stops dialling it, permanently.
    pub fn end(&self, reason: LinkError) {
        self.gone.send_replace(true);
        if let Some(link) = self.link.load_full() {
            link.close(reason);
        }
    }

    pub async fn gone(&self) {
        // The sender is in `self`, so waiting cannot fail. The same goes for the waits below.
        self.gone.subscribe().wait_for(|gone| *gone).await.ok();
    }

    pub async fn linked(&self) {
        self.link_changes.subscribe().wait_for(|()| self.link.load().is_some()).await.ok();
    }

    pub async fn unlinked(&self) {
        self.link_changes.subscribe().wait_for(|()| self.link.load().is_none()).await.ok();
    }

    /// Resolves when `source` no longer names `target`.
    pub async fn target_changes(&self, source: Source, target: Option<&Target>) {
        self.whereabouts.subscribe().wait_for(|known| known.target(source).as_ref() != target).await.ok();
    }

    /// Makes a connection the peer's link, once the handshake has succeeded. `ip` is the connection's other end.
    pub fn adopt(
        &self,
        stream: Stream,
        ip: Option<IpAddr>,
        dialler: Dialler,
        mine: &Hello,
        theirs: &Hello,
    ) -> Connection {
        *self.election_timeout.lock() = Some(theirs.election_timeout);
        *self.dialler.lock() = Some(dialler);
        let has_other_password = mine.password_digest != theirs.password_digest;
        self.has_other_password.store(has_other_password, Ordering::Relaxed);
        // Only a warning: while an operator changes the password node by node, both values must coexist.
        if has_other_password {
            tracing::warn!(
                peer = %theirs.node,
                "the peer's requirepass differs from this node's: a client that has one password is refused by the other node"
            );
        }
        let ip = ip.map(|ip| ip.to_canonical()).filter(|ip| !ip.is_unspecified());
        self.whereabouts.send_modify(|known| known.proved = ip);
        let link = Arc::new(Link::new(Arc::clone(&self.stats), mine.protocol_with(theirs), self.worker_count));
        // The newest connection wins, because the old one may be half dead without either side knowing.
        if let Some(old) = self.link.swap(Some(Arc::clone(&link))) {
            old.close(LinkError::Replaced);
        }
        self.link_changes.send_replace(());
        // `end` sets `gone` and then closes the current link, so either it or this check closes the new link.
        if *self.gone.borrow() {
            link.close(LinkError::Removed);
        }
        Connection { stream, link }
    }
}

impl Connection {
    /// Runs the connection to its end.
    pub async fn run(self, shared: &Shared, peer: &Peer) {
        let Self { stream, link } = self;
        let address = peer.whereabouts.borrow().shown();
        peer.stats.connected();
        tracing::info!(peer = %peer.node, address, "peer connected");
        if let Some(hint) = shared.hint.lock().clone() {
            link.send_hint(hint);
        }
        shared.receiver.connection_changed(peer.node, true);

        let ended = carry(shared, peer, &link, stream).await;
        *peer.lost_at.lock() = Instant::now();
        let current = peer.link.compare_and_swap(&link, None);
        let was_current = current.as_ref().is_some_and(|current| Arc::ptr_eq(current, &link));
        peer.link_changes.send_replace(());
        if let Err(reason) = ended {
            tracing::info!(peer = %peer.node, address, %reason, "peer disconnected");
        }
        if was_current {
            shared.receiver.connection_changed(peer.node, false);
        }
    }
}

/// Reads and writes the frames of a link until it ends, and closes it.
pub async fn carry(shared: &Shared, peer: &Peer, link: &Arc<Link>, stream: Stream) -> Result<(), LinkError> {
    let (mut read, mut write) = tokio::io::split(stream);
    let inbound = Inbound::new(shared, peer, link);
    let ended = tokio::select! {
        biased;
        reason = link.closed() => Err(reason),
        ended = link.watch_loop(shared.silent_max) => ended,
        // Poll writes before reads, because a peer that never pauses could keep the read loop busy for ever. The write
        // loop yields when the socket is full.
        ended = link.write_loop(&mut write) => ended,
        ended = inbound.read_loop(&mut read) => ended,
    };
    // Fail the pending requests. Later requests find the link closed.
    link.close(LinkError::Closed);
    ended
}

/// Accepts connections until the node stops.
pub async fn accept_loop(shared: Arc<Shared>, listener: Arc<dyn Listener>) {
    loop {
        let accepted = tokio::select! {
            biased;
            () = shared.stopping() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, from)) => match Arc::clone(&shared.handshakes).try_acquire_owned() {
                Ok(place) => {
                    let serving = Arc::clone(&shared);
                    shared.tasks.spawn_on(&shared.runtime, async move { serve(&serving, stream, from, place).await });
                }
                Err(_) => {
                    const CROWDED: &str = "too many peers are shaking hands: connection closed";
                    if shared.refusals.lock().admits(CROWDED, Instant::now()) {
                        tracing::warn!(%from, "{CROWDED}");
                    }
                }
            },
            Err(error) => {
                // Most likely out of file descriptors. Pause so that others can free some.
                tracing::warn!(%error, "cannot accept a peer's connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve(shared: &Arc<Shared>, mut stream: Stream, from: SocketAddr, place: OwnedSemaphorePermit) {
    let mine = shared.hello();
    let key = *shared.key.lock();
    let mut is_refusal_usual = false;
    let mut permit = None;
    let greeting = handshake::accept(
        &mut stream,
        &mine,
        &shared.starts,
        key,
        |node| {
            // A proxy that is not listed here yet, or no longer, dials again.
            is_refusal_usual = node.is_proxy();
            if let Some(objection) = shared.objection(node) {
                return Some(objection);
            }
            if node < mine.node {
                return None;
            }
            // § See `Peer::greeting`.
            is_refusal_usual = true;
            permit = shared.peer_or_new(node).and_then(|peer| {
                Arc::clone(&peer.greeting).try_acquire_owned().ok().filter(|_| peer.link.load().is_none())
            });
            permit.is_none().then(|| format!("node {} has or is making a connection to node {node}", mine.node))
        },
        |node| shared.registered(node).map_or_else(|| "unknown".to_owned(), |(host, port)| format!("{host}:{port}")),
    );
    let greeted = tokio::select! {
        biased;
        () = shared.stopping() => return,
        greeted = greeting => greeted,
    };
    drop(place);
    match greeted {
        Ok(theirs) if let Some(worker) = theirs.side_link_worker() => {
            side_links::accept(shared, theirs.node, worker, stream);
        }
        Ok(theirs) => {
            let Some(peer) = shared.peer_or_new(theirs.node) else { return };
            let connection = peer.adopt(stream, Some(from.ip()), Dialler::Peer, &mine, &theirs);
            drop(permit);
            connection.run(shared, &peer).await;
        }
        Err(LinkError::Inquiry) => (),
        Err(LinkError::Refused(_)) if is_refusal_usual => (),
        Err(error) => {
            // Probably a peer that is stopping, a port scan or a health check.
            let is_idle = matches!(error, LinkError::Io(_) | LinkError::HandshakeTimedOut(_));
            shared.has_refused_node.fetch_or(!is_idle, Ordering::Relaxed);
            let text = error.to_string();
            if shared.refusals.lock().admits(&text, Instant::now()) {
                if is_idle {
                    tracing::info!(%from, error = text, "a connection to the peer port came to nothing");
                } else {
                    tracing::warn!(%from, error = text, "a peer's connection was not accepted");
                }
            }
        }
    }
}
