//! Connections from other hosts while protected mode is on. Nodes find each other at the client port, so their calls
//! are passed to `node_calls.rs`, which decides what they may ask. Everything else gets Redis's refusal.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_config::tls::Stream;
use kvorum_control::bootstrap::{Callee, Origin};
use kvorum_protocol::{Protocol, ReadLimits, Reply, RequestReader, Requests};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, watch};

use crate::commands::cluster::node_calls;
use crate::shared::Shared;

/// Such connections at a time; they do not count as clients, who would else be kept out by strangers.
pub const QUESTIONERS_MAX: usize = 64;
/// A node waits for less than this for the longest of its answers.
const LIFETIME_MAX: Duration = Duration::from_secs(10);

/// Clients recognise this error by its code.
pub const PROTECTED_MODE_TEXT: &str = "DENIED this node has no password, so protected mode admits only clients on its own \
     machine. To admit others, start it with --requirepass. If you trust everyone who can reach its ports, \
     --protected-mode no works too. A local client can change either setting with CONFIG SET.";

/// Answers until something else is asked, for a while at most. `place` is one of `QUESTIONERS_MAX`.
pub async fn serve(
    stream: std::net::TcpStream,
    shared: Arc<Shared>,
    mut stop: watch::Receiver<bool>,
    place: OwnedSemaphorePermit,
) {
    let Ok(stream) = TcpStream::from_std(stream) else { return };
    tokio::select! {
        _ = stop.wait_for(|stop| *stop) => (),
        // One that was silent, or broke off, has nobody left to tell.
        _ = tokio::time::timeout(LIFETIME_MAX, answer(stream, &shared)) => (),
    }
    drop(place);
}

async fn answer(stream: TcpStream, shared: &Shared) -> io::Result<()> {
    let remote = stream.peer_addr()?.ip();
    let local = stream.local_addr()?.ip();
    let mut stream = shared.local.tls().accept(stream).await?;
    let origin =
        Origin { remote, local, lacks_certificate: shared.local.tls().is_on() && !stream.has_verified_certificate() };
    let mut reader = RequestReader::new(ReadLimits { requests_max: 1, ..ReadLimits::default() });
    // The limits before AUTH are enough for any question.
    reader.set_authenticated(false);
    let mut requests = Requests::default();
    let mut buffer = Vec::new();
    let mut callee = Callee::default();
    loop {
        requests.clear();
        let mut reply = Reply::new(Protocol::Resp2);
        let Ok(consumed) = reader.decode(&buffer, &mut requests) else { return refuse(stream, shared).await };
        if requests.is_empty() {
            // Lines that ask nothing.
            buffer.drain(..consumed);
            if stream.read_buf(&mut buffer).await? == 0 {
                return Ok(());
            }
            continue;
        }
        let args = requests.get(0, &buffer);
        let is = |index: usize, name: &[u8]| args.get(index).is_some_and(|word| word.eq_ignore_ascii_case(name));
        if !is(0, b"cluster") || !is(1, b"peer") {
            return refuse(stream, shared).await;
        }
        node_calls::answer_sealed(&args, origin, &mut callee, shared, &mut reply).await;
        stream.write_all(reply.buffer()).await?;
        stream.flush().await?;
        buffer.drain(..consumed);
    }
}

async fn refuse(mut stream: Stream, shared: &Shared) -> io::Result<()> {
    count_refused(shared);
    stream.write_all(format!("-{PROTECTED_MODE_TEXT}\r\n").as_bytes()).await?;
    stream.shutdown().await
}

pub fn count_refused(shared: &Shared) {
    shared.clients.rejected.fetch_add(1, Ordering::Relaxed);
    shared.stats.node.connections_rejected.increment(1);
}
