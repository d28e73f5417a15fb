//! The replies of a node that does not serve yet. Other nodes get answers to their probes, and clients are told what
//! the node is waiting for. `early_port.rs` has the sockets.
//!
//! § A probe's answer can hold the founding plan and the cluster key. It goes only to a caller that has the password
//! or, in protected mode, runs on this host or a listed one. The key goes only into a sealed answer.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use kvorum_command::WireError;
use kvorum_protocol::{Args, Reply};
use kvorum_raft::known_level;
use kvorum_topology::{ClusterKey, Probe};
use parking_lot::Mutex;
use tokio::net::lookup_host;

use crate::bootstrap::calls::{Answer, Call, Callee, Origin, Proof};
use crate::bootstrap::settings::FormationConfig;

const NOT_LISTED: &str = "DENIED in protected mode, a node answers only the hosts in --initial-cluster: give all nodes \
                          the same --requirepass, or --protected-mode no";

pub struct EarlyAnswers {
    pub config: FormationConfig,
    /// The answer to a probe, and the key of the cluster that it names.
    pub probe: Mutex<(Probe, Option<ClusterKey>)>,
    /// The error that every other request gets.
    pub others: Box<dyn Fn() -> String + Send + Sync>,
    /// Set if the node is a member already.
    pub(super) member: Option<Arc<dyn EarlyMember>>,
}

/// A member that does not serve yet, but answers some calls of the other members.
pub(crate) trait EarlyMember: Send + Sync {
    /// `None` unless the call is answered here.
    fn answer<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Option<Result<Vec<u8>, String>>>;
}

/// The state of one connection.
pub struct Visitor {
    origin: Origin,
    callee: Callee,
    /// The client has sent the node's `requirepass`.
    pub has_logged_in: bool,
    /// The client has sent credentials that cannot be checked yet.
    awaits_login: bool,
    /// The client was refused a command that changes the meaning of later ones.
    has_lost_state: bool,
}

impl Visitor {
    pub fn new(origin: Origin) -> Self {
        Self { origin, callee: Callee::default(), has_logged_in: false, awaits_login: false, has_lost_state: false }
    }

    /// Whether the server can take over this connection. § It cannot after a refused SELECT or MULTI, because the
    /// commands that follow would run in the wrong database or outside their transaction.
    pub fn can_be_served(&self) -> bool {
        !self.has_lost_state && !self.callee.is_greeted()
    }
}

impl EarlyAnswers {
    pub fn is_authenticated(&self, visitor: &Visitor) -> bool {
        visitor.has_logged_in || self.config.password.is_none()
    }

    pub async fn answer(&self, args: &Args<'_>, visitor: &mut Visitor, reply: &mut Reply) {
        let origin = visitor.origin;
        let password = self.config.password.as_ref();
        let words: Vec<Vec<u8>> = args.iter().take(5).map(<[u8]>::to_ascii_uppercase).collect();
        visitor.has_lost_state |=
            words.first().is_some_and(|name| matches!(&name[..], b"SELECT" | b"MULTI" | b"WATCH"));
        match words.iter().map(Vec::as_slice).collect::<Vec<_>>().as_slice() {
            [b"CLUSTER", b"PEER", ..] => {
                let key = self.probe.lock().1;
                let Some(call) = visitor.callee.receive(args, origin, key, password, reply) else { return };
                let answer = if call.words == [b"PROBE"] {
                    self.answer_probe(origin, call.proof).await
                } else if let Some(member) = &self.member
                    && let Some(body) = member.answer(&call).await
                {
                    body.into()
                } else {
                    Err((self.others)()).into()
                };
                call.answer(&answer, reply);
            }
            [b"AUTH", _] | [b"AUTH", _, _]
                if password.is_some_and(|password| password.is(&args[args.len() - 1]))
                    && (args.len() == 2 || &args[1] == b"default") =>
            {
                visitor.has_logged_in = true;
                reply.ok();
            }
            // ACL users are not known yet, and a client that is told NOAUTH or WRONGPASS does not try again.
            [b"AUTH", ..] | [b"HELLO", _, b"AUTH", ..] | [b"HELLO", _, _, _, b"AUTH"] => {
                visitor.awaits_login = true;
                reply.error(&(self.others)());
            }
            _ if visitor.awaits_login && !self.is_authenticated(visitor) => reply.error(&(self.others)()),
            _ if !self.is_authenticated(visitor) => WireError::NoAuth.reply(reply),
            _ => reply.error(&(self.others)()),
        }
    }

    /// Encodes the probe's answer, followed by this node's highest feature level and its zone.
    async fn answer_probe(&self, origin: Origin, proof: Proof) -> Answer {
        if proof == Proof::None && self.config.is_protected && !origin.is_same_host() && !self.is_listed(origin).await {
            return Err(NOT_LISTED.to_owned()).into();
        }
        let (probe, key) = &*self.probe.lock();
        let body = Ok(postcard::to_vec(&(probe, known_level(), &self.config.zone)).expect("a probe's answer encodes"));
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
