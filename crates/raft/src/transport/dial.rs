//! Dialling a peer whenever it has no connection, at all the places where it may be (`whereabouts.rs`).
//!
//! Both nodes of a pair dial, because a restarted node can find its peers while they still resolve its name to its old
//! address. `Peer::greeting` keeps that to one connection.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use tokio::time::Instant;

use super::challenge;
use super::endpoint::Shared;
use super::errors::LinkError;
use super::handshake;
use super::peer::{Connection, Dialler, Peer};
use super::whereabouts::{Source, Target};
use super::wire::Stream;

const DIAL_WAIT_MAX: Duration = Duration::from_secs(2);
const REDIAL_PAUSE_MIN: Duration = Duration::from_millis(20);
/// Kept short, because a restarted node and its clients may wait this long to learn who the leaders are.
const REDIAL_PAUSE_MAX: Duration = Duration::from_millis(100);
/// The node with the larger id waits this long before it dials. The other has usually connected by then.
const HEAD_START: Duration = Duration::from_millis(250);
/// A warning is logged once a peer has been unreachable for this long.
const ABSENT_AFTER: Duration = Duration::from_secs(5);
const STEADY_AFTER: Duration = Duration::from_secs(1);

/// Keeps one connection to `peer` until the peer is removed.
pub async fn dial_loop(shared: Arc<Shared>, peer: Arc<Peer>) {
    let mut pause = REDIAL_PAUSE_MIN;
    loop {
        let connection = tokio::select! {
            biased;
            () = peer.gone() => return,
            connection = dial_while_unlinked(&shared, &peer) => connection,
        };
        let start = Instant::now();
        connection.run(&shared, &peer).await;
        // Reset the backoff only if the connection lasted for a while.
        if start.elapsed() > STEADY_AFTER {
            pause = REDIAL_PAUSE_MIN;
        }
        tokio::select! {
            biased;
            () = peer.gone() => return,
            () = tokio::time::sleep(pause) => {}
        }
        pause = (pause * 2).min(REDIAL_PAUSE_MAX);
    }
}

/// Returns when this node has made a connection. It rests while there is one that the peer has made.
async fn dial_while_unlinked(shared: &Shared, peer: &Peer) -> Connection {
    loop {
        peer.unlinked().await;
        let dialling = async {
            if shared.hello.node > peer.node {
                tokio::time::sleep(HEAD_START).await;
            }
            // All places are dialled at the same time, because a stale one may swallow packets until the timeout.
            select_all(Source::ALL.map(|source| Box::pin(keep_dialling(shared, peer, source)))).await.0
        };
        tokio::select! {
            biased;
            () = peer.linked() => (),
            connection = dialling => return connection,
        }
    }
}

/// Dials the place that `source` names until that succeeds.
async fn keep_dialling(shared: &Shared, peer: &Peer, source: Source) -> Connection {
    let mut pause = REDIAL_PAUSE_MIN;
    let mut last_error = String::new();
    loop {
        let target = peer.whereabouts.borrow().target(source);
        let Some(target) = target else {
            peer.target_changes(source, None).await;
            continue;
        };
        let opened = tokio::select! {
            biased;
            () = peer.target_changes(source, Some(&target)) => continue,
            opened = open(shared, peer, &target) => opened,
        };
        match async { greet(shared, peer, opened?).await }.await {
            Ok(connection) => {
                if source == Source::Registered {
                    peer.whereabouts.send_modify(|known| known.claimed = None);
                }
                return connection;
            }
            // Log each error once, not at every attempt. A hint is expected to go stale.
            Err(error) if target.ip.is_none() && !may_pass(shared, peer, &error) && error.to_string() != last_error => {
                last_error = error.to_string();
                tracing::warn!(peer = %peer.node, address = target.to_string(), error = last_error, "cannot connect to peer");
            }
            Err(_) => (),
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(REDIAL_PAUSE_MAX);
    }
}

/// Whether an error is not worth a warning yet. The peer may be starting or stopping together with this node. It may
/// also be dialling this node itself, or have yet to apply the entry that lists this proxy.
fn may_pass(shared: &Shared, peer: &Peer, error: &LinkError) -> bool {
    let may_be_refused = shared.hello.node.is_proxy() || shared.hello.node > peer.node;
    let is_usual = matches!(error, LinkError::Io(_)) || may_be_refused && matches!(error, LinkError::RefusedByPeer(_));
    is_usual && peer.lost_at.lock().elapsed() < ABSENT_AFTER
}

/// Connects, and exchanges the proofs of the cluster key. The peer takes no notice if the stream is then dropped.
pub(super) async fn open(shared: &Shared, peer: &Peer, target: &Target) -> Result<(Stream, Option<IpAddr>), LinkError> {
    let connect = || async {
        let connecting = shared.wire.connect_at(target.host.clone(), target.ip, target.port);
        tokio::time::timeout(DIAL_WAIT_MAX, connecting).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    };
    let (mut stream, ip) = connect().await?;
    let state = *shared.key.lock();
    let Some(key) = state.key() else { return Ok((stream, ip)) };
    match handshake::in_time(challenge::dial(&mut stream, key, peer.node)).await {
        Ok(()) => Ok((stream, ip)),
        Err(error) if state.is_required() => Err(error),
        // Retry without the key. The peer may not have it yet, and gets it over this connection.
        Err(_) => Ok(connect().await?),
    }
}

async fn greet(
    shared: &Shared,
    peer: &Peer,
    (mut stream, ip): (Stream, Option<IpAddr>),
) -> Result<Connection, LinkError> {
    let _greeting = peer.greeting.acquire().await.expect("the semaphore is never closed");
    if peer.link.load().is_some() {
        return Err(LinkError::Replaced);
    }
    let mine = shared.hello();
    let theirs = handshake::dial(&mut stream, &mine, &shared.starts, peer.node).await?;
    Ok(peer.adopt(stream, ip, Dialler::ThisNode, &mine, &theirs))
}
