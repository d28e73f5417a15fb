//! The client port of a node that does not serve yet: other nodes get an answer to their probes, and clients are told
//! what the node is waiting for.
//!
//! § A probe's answer can hold the founding plan and the cluster key. It goes only to a caller that has the password or,
//! in protected mode, runs on this host or a listed one. The key goes only into a sealed answer.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::task::JoinSet;

use crate::cluster::{ClusterKey, Probe};
use crate::command::WireError;
use crate::config::TCP_BACKLOG;
use crate::protocol::{Args, Protocol, ReadLimits, Reply, RequestReader, Requests};
use crate::raft::bootstrap::settings::FormationConfig;
use crate::raft::calls::{Answer, Callee, Origin, Proof};
use crate::raft::level::known_level;

const CONNECTIONS_MAX: usize = 256;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// One request at a time, since AUTH lifts the limits for the next one.
const LIMITS: ReadLimits = ReadLimits { word_bytes_max: 1 << 20, request_bytes_max: 2 << 20, requests_max: 1 };
const NOT_LISTED: &str = "DENIED in protected mode, a node answers only the hosts in --initial-cluster: give all nodes \
                          the same --requirepass, or --protected-mode no";

pub struct EarlyAnswers {
    pub config: FormationConfig,
    /// The answer to a probe, and the key of the cluster that it names.
    pub probe: Mutex<(Probe, Option<ClusterKey>)>,
    /// The error that every other request gets.
    pub others: Box<dyn Fn() -> String + Send + Sync>,
}

struct Visitor {
    origin: Origin,
    callee: Callee,
    is_authenticated: bool,
}

impl EarlyAnswers {
    /// Answers at these addresses until the returned tasks are shut down.
    pub fn listen(self: &Arc<Self>, addresses: &[SocketAddr]) -> io::Result<JoinSet<()>> {
        let mut tasks = JoinSet::new();
        for address in addresses {
            let listener = crate::platform::listen(*address, TCP_BACKLOG)
                .and_then(TcpListener::from_std)
                .map_err(|error| io::Error::new(error.kind(), format!("cannot listen on {address}: {error}")))?;
            tasks.spawn(self.clone().accept(listener));
        }
        Ok(tasks)
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                Some(_) = connections.join_next() => (),
                accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((stream, _)) => drop(connections.spawn(self.clone().serve(stream))),
                    // File descriptors have probably run out, and the connection still waits.
                    Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
                }
            }
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) -> io::Result<()> {
        let (remote, local, tls) = (stream.peer_addr()?.ip(), stream.local_addr()?.ip(), &self.config.tls);
        let mut stream = tls.accept(stream).await?;
        let origin = Origin { remote, local, lacks_certificate: tls.is_on() && !stream.has_verified_certificate() };
        let is_authenticated = self.config.password.is_none();
        let mut visitor = Visitor { origin, callee: Callee::default(), is_authenticated };
        let (mut reader, mut requests, mut buffer) = (RequestReader::new(LIMITS), Requests::default(), Vec::new());
        while !requests.is_empty() || stream.read_buf(&mut buffer).await? > 0 {
            requests.clear();
            reader.set_authenticated(visitor.is_authenticated);
            let Ok(consumed) = reader.decode(&buffer, &mut requests) else { break };
            if !requests.is_empty() {
                let mut reply = Reply::new(Protocol::Resp2);
                self.answer(&requests.get(0, &buffer), &mut visitor, &mut reply).await;
                stream.write_all(reply.buffer()).await?;
                stream.flush().await?;
            }
            buffer.drain(..consumed);
        }
        Ok(())
    }

    async fn answer(&self, args: &Args<'_>, visitor: &mut Visitor, reply: &mut Reply) {
        let (origin, password) = (visitor.origin, self.config.password.as_ref());
        let words: Vec<Vec<u8>> = args.iter().take(4).map(<[u8]>::to_ascii_uppercase).collect();
        match words.iter().map(Vec::as_slice).collect::<Vec<_>>().as_slice() {
            [b"CLUSTER", b"PEER", ..] => {
                let key = self.probe.lock().1;
                let Some(call) = visitor.callee.receive(args, origin, key, password, reply) else { return };
                let answer = match call.words == [b"PROBE"] {
                    true => self.answer_probe(origin, call.proof).await,
                    false => Err((self.others)()).into(),
                };
                call.answer(&answer, reply);
            }
            [b"AUTH", .., _] => match password {
                Some(password) if password.is(&args[args.len() - 1]) => {
                    visitor.is_authenticated = true;
                    reply.ok();
                }
                // ACL users are not known yet, and a client that is told WRONGPASS does not try again.
                _ if args.len() > 2 && &args[1] != b"default" => reply.error(&(self.others)()),
                Some(_) => WireError::WrongPass.reply(reply),
                None if args.len() == 2 => WireError::AuthWithoutPassword.reply(reply),
                None => reply.ok(),
            },
            _ if !visitor.is_authenticated => WireError::NoAuth.reply(reply),
            // Release 0.1 probes in clear, and has no TLS.
            [b"CLUSTER", b"KVORUM", b"PROBE"] if !self.config.tls.is_on() => {
                match self.answer_probe(origin, Proof::None).await.body {
                    Ok(bytes) => reply.bulk(&bytes),
                    Err(text) => reply.error(&text),
                }
            }
            _ => reply.error(&(self.others)()),
        }
    }

    /// The probe is followed by the highest feature level that this node knows, which release 0.1 ignores.
    async fn answer_probe(&self, origin: Origin, proof: Proof) -> Answer {
        if proof == Proof::None && self.config.is_protected && !origin.is_same_host() && !self.is_listed(origin).await {
            return Err(NOT_LISTED.to_owned()).into();
        }
        let (probe, key) = &*self.probe.lock();
        let body = Ok(postcard::to_stdvec(&(probe, known_level())).expect("a probe's answer encodes"));
        Answer { body, key: key.filter(|_| matches!(probe, Probe::Planned { .. })) }
    }

    async fn is_listed(&self, origin: Origin) -> bool {
        for listed in &self.config.intent.addresses {
            let mut found = lookup_host((listed.host.as_str(), listed.port)).await.into_iter().flatten();
            if found.any(|address| address.ip().to_canonical() == origin.remote.to_canonical()) {
                return true;
            }
        }
        false
    }
}
