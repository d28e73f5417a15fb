//! One peer over the life of its connections: dialling, accepting, running a link until it ends.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::challenge;
use super::endpoint::Shared;
use super::errors::LinkError;
use super::handshake::{self, BuildHashes, Hello};
use super::inbound::Inbound;
use super::link::Link;
use super::stats::PeerStats;
use super::wire::{Listener, Stream};
use crate::cluster::NodeId;

const DIAL_WAIT_MAX: Duration = Duration::from_secs(2);
const REDIAL_MS_MIN: u64 = 20;
/// Kept short, because a restarted node and its clients may wait this long to learn who the leaders are.
const REDIAL_MS_MAX: u64 = 100;
const ACCEPT_PAUSE: Duration = Duration::from_millis(500);
/// A warning is logged once a peer has been unreachable for this long.
const ABSENT_AFTER: Duration = Duration::from_secs(5);
const STEADY_AFTER: Duration = Duration::from_secs(1);

pub struct Peer {
    pub node: NodeId,
    pub stats: Arc<PeerStats>,
    /// The registered host and peer port. Port 0 means that the port is unknown.
    pub address: Mutex<Option<(String, u16)>>,
    /// The address that the peer claims for itself. It is unverified, so `address` is dialled as well.
    pub told_address: Mutex<Option<(String, u16)>>,
    pub link: ArcSwapOption<Link>,
    /// When the last connection ended or, before the first connection, when the peer was added.
    pub lost_at: Mutex<Instant>,
    /// The peer's maximum election timeout in milliseconds, from the last handshake.
    pub election_timeout: Mutex<Option<u32>>,
    /// The hashes that the peer expects in a hello, if it has refused this build's.
    hashes: Mutex<Option<BuildHashes>>,
    /// Set when the peer is removed or the node stops.
    pub gone: watch::Sender<bool>,
}

impl Peer {
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            stats: Arc::new(PeerStats::new(node)),
            address: Mutex::default(),
            told_address: Mutex::default(),
            link: ArcSwapOption::empty(),
            lost_at: Mutex::new(Instant::now()),
            election_timeout: Mutex::default(),
            hashes: Mutex::default(),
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

    /// The address to dial on this attempt. Attempts alternate between the registered and the claimed address.
    fn address_of(&self, attempt: usize) -> Option<(String, u16)> {
        let named = self.address.lock().clone().filter(|(_, port)| *port != 0);
        let told = self.told_address.lock().clone();
        let (first, second) = if attempt.is_multiple_of(2) { (named, told) } else { (told, named) };
        first.or(second)
    }

    /// Forgets the claimed address if this attempt reached the registered one. It would only delay the next reconnect.
    fn forget_told(&self, attempt: usize) {
        let is_named = self.address.lock().as_ref().is_some_and(|(_, port)| *port != 0);
        if is_named && attempt.is_multiple_of(2) {
            *self.told_address.lock() = None;
        }
    }

    pub async fn gone(&self) {
        // The sender is in `self`, so waiting cannot fail.
        self.gone.subscribe().wait_for(|gone| *gone).await.ok();
    }
}

/// Formats an address for log messages, since operators do not know nodes by their ids.
fn shown(address: Option<(String, u16)>) -> String {
    address.map_or_else(|| "unknown".to_owned(), |(host, port)| format!("{host}:{port}"))
}

/// Keeps one connection to `peer` until the peer is removed. Of two nodes, the one with the smaller id runs this.
pub async fn dial_loop(shared: Arc<Shared>, peer: Arc<Peer>) {
    let mut wait_ms = REDIAL_MS_MIN;
    // The last error logged for each of the peer's two addresses.
    let mut last_errors = [String::new(), String::new()];
    for turn in 0.. {
        let attempt = tokio::select! {
            biased;
            () = peer.gone() => return,
            attempt = dial(&shared, &peer, peer.address_of(turn)) => attempt,
        };
        match attempt {
            Ok((stream, protocol)) => {
                last_errors.iter_mut().for_each(String::clear);
                peer.forget_told(turn);
                let start = Instant::now();
                run(&shared, &peer, stream, protocol).await;
                // Reset the backoff only if the connection lasted for a while.
                if start.elapsed() > STEADY_AFTER {
                    wait_ms = REDIAL_MS_MIN;
                }
            }
            Err(LinkError::OtherBuild { test_vector, password }) => {
                *peer.hashes.lock() = Some(BuildHashes { test_vector, password });
            }
            // Not worth a warning yet: the peer may be starting or stopping together with this node.
            Err(LinkError::Io(_)) if peer.lost_at.lock().elapsed() < ABSENT_AFTER => (),
            // The server has yet to apply the entry that lists this proxy.
            Err(LinkError::RefusedByPeer(_))
                if shared.hello.node.is_proxy() && peer.lost_at.lock().elapsed() < ABSENT_AFTER => {}
            Err(error) => {
                // Log each error once, not at every attempt.
                let error = error.to_string();
                let last = &mut last_errors[turn % 2];
                if error != *last {
                    tracing::warn!(peer = %peer.node, address = shown(peer.address_of(turn)), error, "cannot connect to peer");
                    *last = error;
                }
            }
        }
        tokio::select! {
            biased;
            () = peer.gone() => return,
            () = tokio::time::sleep(Duration::from_millis(wait_ms)) => {}
        }
        wait_ms = (wait_ms * 2).min(REDIAL_MS_MAX);
    }
}

/// Connects and shakes hands. Returns the connection and its protocol version.
async fn dial(shared: &Shared, peer: &Peer, address: Option<(String, u16)>) -> Result<(Stream, u16), LinkError> {
    let Some((host, port)) = address else {
        return Err(std::io::Error::new(std::io::ErrorKind::AddrNotAvailable, "address not known").into());
    };
    let connect = || async {
        let connected = tokio::time::timeout(DIAL_WAIT_MAX, shared.wire.connect(host.clone(), port)).await;
        connected.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
    };
    let mut stream = connect().await?;
    let state = *shared.key.lock();
    if let Some(key) = state.key() {
        match handshake::in_time(challenge::dial(&mut stream, key, peer.node)).await {
            Ok(()) => (),
            Err(error) if state.is_required() => return Err(error),
            // Retry without the key. The peer may not have it yet, and gets it over this connection.
            Err(_) => stream = connect().await?,
        }
    }
    let mine = shared.hello();
    let sent = mine.echoing(*peer.hashes.lock());
    let theirs = handshake::dial(&mut stream, &sent, peer.node).await?;
    take_note(peer, &mine, &theirs);
    Ok((stream, mine.protocol_with(&theirs)))
}

fn take_note(peer: &Peer, mine: &Hello, theirs: &Hello) {
    *peer.election_timeout.lock() = Some(theirs.election_timeout);
    // Only a warning: while an operator changes the password node by node, both values must coexist.
    if mine.has_other_password(theirs) {
        tracing::warn!(
            peer = %theirs.node,
            "the peer's requirepass differs from this node's: a client that has one password is refused by the other node"
        );
    }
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

async fn serve(shared: &Arc<Shared>, mut stream: Stream, from: SocketAddr, place: tokio::sync::OwnedSemaphorePermit) {
    let mine = shared.hello();
    let key = *shared.key.lock();
    let mut is_proxy = false;
    let greeting = handshake::accept(
        &mut stream,
        &mine,
        key,
        |node| {
            is_proxy = node.is_proxy();
            shared.objection(node)
        },
        |node| shown(shared.registered(node)),
    );
    let greeted = tokio::select! {
        biased;
        () = shared.stopping() => return,
        greeted = greeting => greeted,
    };
    drop(place);
    match greeted {
        Ok(theirs) => {
            let Some(peer) = shared.peer_or_new(theirs.node) else { return };
            take_note(&peer, &mine, &theirs);
            run(shared, &peer, stream, mine.protocol_with(&theirs)).await;
        }
        Err(LinkError::Inquiry) => (),
        // A proxy that is not listed here yet, or no longer, dials again.
        Err(LinkError::Refused(_)) if is_proxy => (),
        Err(error) => {
            let text = error.to_string();
            if shared.refusals.lock().admits(&text, Instant::now()) {
                match error {
                    // Probably a peer that is stopping, a port scan or a health check.
                    LinkError::Io(_) | LinkError::HandshakeTimedOut(_) => {
                        tracing::info!(%from, error = text, "a connection to the peer port came to nothing");
                    }
                    _ => tracing::warn!(%from, error = text, "a peer's connection was not accepted"),
                }
            }
        }
    }
}

/// Runs one connection to its end.
async fn run(shared: &Shared, peer: &Arc<Peer>, stream: Stream, protocol: u16) {
    let link = Arc::new(Link::new(Arc::clone(&peer.stats), protocol));
    // The newest connection wins, because the old one may be half dead without either side knowing.
    if let Some(old) = peer.link.swap(Some(Arc::clone(&link))) {
        old.close(LinkError::Replaced);
    }
    // `end` sets `gone` and then closes the current link, so either it or this check closes the new link.
    if *peer.gone.borrow() {
        link.close(LinkError::Removed);
    }
    peer.stats.connected();
    tracing::info!(peer = %peer.node, address = shown(peer.address_of(0)), "peer connected");
    if let Some(hint) = shared.hint.lock().clone() {
        link.send_hint(hint);
    }
    shared.receiver.connection_changed(peer.node, true);

    let (mut read, mut write) = tokio::io::split(stream);
    let inbound = Inbound::new(shared, peer, &link);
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
    *peer.lost_at.lock() = Instant::now();
    let current = peer.link.compare_and_swap(&link, None);
    let was_current = current.as_ref().is_some_and(|current| Arc::ptr_eq(current, &link));
    if let Err(reason) = ended {
        tracing::info!(peer = %peer.node, address = shown(peer.address_of(0)), %reason, "peer disconnected");
    }
    if was_current {
        shared.receiver.connection_changed(peer.node, false);
    }
}
