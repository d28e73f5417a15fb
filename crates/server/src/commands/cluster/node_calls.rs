//! Answers the questions that other nodes ask at the client port (`bootstrap/calls/`), and decides who may ask them.
//!
//! § A node that joins is handed all data and the cluster key. It must prove the key or the password. Without a
//! password, protected mode admits only nodes on this host. A client that ACL restricts must not get around its rules
//! by joining.

use std::sync::atomic::Ordering;

use kvorum_command::WireError;
use kvorum_command::acl::DEFAULT_USER;
use kvorum_config::Secret;
use kvorum_control::bootstrap::{
    Answer, Call, Callee, JoinFailure, LogQuestion, Newcomer, Origin, Proof, ProxyRequest,
};
use kvorum_control::files::acl_hash;
use kvorum_control::plane::{ADMITS, CLAIM, ControlPlane, Unity, check_resolvable};
use kvorum_protocol::slot::Spread;
use kvorum_protocol::{Args, Reply};
use kvorum_topology::{Address, MetaOp, WantedSpread};

use crate::clients::Paused;
use crate::commands::context::CommandContext;
use crate::shared::{Meeting, Shared};

const PROTECTED: &str = "DENIED without a password, protected mode lets no node of another host join: give all nodes \
                         the same --requirepass, or --protected-mode no";
const RESTRICTED: &str = "NOPERM joining needs a secret that restricted clients do not have: give all nodes the same \
                          --requirepass, and the default user another password or all permissions";
const NOT_A_SERVER: &str = "DENIED this is a proxy; give the address of a server";
const REPLACED: &str = "WRONGPASS CONFIG SET requirepass has replaced this password, so it admits no node: give all nodes the \
                        new one";

/// What a caller may ask.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trust {
    Full,
    /// Protected mode keeps the caller out, but it may be a member of a cluster that has no key yet. It is told where
    /// the members are, and is not believed.
    Unproved,
    /// Nothing, for this reason.
    Denied(&'static str),
}

impl Trust {
    /// For a caller that has proved nothing, at a node without `requirepass`.
    fn without_proof(origin: Origin, shared: &Shared) -> Self {
        if shared.access().has_password() || shared.users.is_default_restricted_with(b"") {
            Self::Denied(RESTRICTED)
        } else if origin.is_same_host() || shared.access().is_open_to(origin.remote) {
            Self::Full
        } else if shared.local.control.peers.key_state().is_required() {
            Self::Denied(PROTECTED)
        } else {
            Self::Unproved
        }
    }

    fn of(call: &Call, origin: Origin, shared: &Shared) -> Self {
        let password = shared.parameters.tunables().requirepass.clone().unwrap_or_default();
        match call.proof {
            Proof::Password if shared.users.is_default_restricted_with(password.0.as_bytes()) => {
                Self::Denied(RESTRICTED)
            }
            Proof::Password if is_replaced(&password, shared) => Self::Denied(REPLACED),
            Proof::Key | Proof::Password => Self::Full,
            Proof::None => Self::without_proof(origin, shared),
        }
    }
}

fn is_replaced(password: &Secret, shared: &Shared) -> bool {
    let topology = shared.local.control.replicas.newest_topology();
    topology.users().replaced_passwords().unwrap_or_default().contains(&acl_hash(password))
        && !shared.users.get(DEFAULT_USER).is_some_and(|account| account.user.accepts(password.0.as_bytes()))
}

/// `CLUSTER PEER` on a client's connection.
pub async fn peer(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let client = &context.session.client;
    let lacks_certificate =
        context.shared.local.tls().is_on() && !client.has_verified_certificate.load(Ordering::Relaxed);
    let origin = Origin { remote: client.addr.ip(), local: client.laddr.ip(), lacks_certificate };
    answer_sealed(args, origin, &mut context.session.callee, context.shared, context.reply).await;
}

/// Answers one step of `CLUSTER PEER`.
pub async fn answer_sealed(args: &Args<'_>, origin: Origin, callee: &mut Callee, shared: &Shared, reply: &mut Reply) {
    let password = shared.parameters.tunables().requirepass.clone();
    let key = || shared.local.control.peers.key_state().key();
    let Some(call) = callee.receive(args, origin, key(), password.as_ref(), reply) else {
        shared.stats.denied_auths.fetch_add(u64::from(args.get(2) == Some(b"PASSWORD")), Ordering::Relaxed);
        return;
    };
    let words: Vec<&[u8]> = call.words.iter().map(Vec::as_slice).collect();
    // § A node that has just started pauses its clients until it knows whether it is a stranger. Two calls tell it so,
    // and one only reads its logs. All others must wait too, or a node or a proxy could join it meanwhile.
    if !matches!(words[..], [CLAIM | b"HERE" | LogQuestion::WORD, ..]) {
        shared.node_pause.outlast(Paused::All).await;
    }
    let control = &shared.local.control;
    let body = match (Trust::of(&call, origin, shared), &words[..]) {
        _ if shared.local.control.replicas.is_proxy() => Some(Err(NOT_A_SERVER.to_owned())),
        (Trust::Full, [CLAIM, member]) => {
            let heard = parse_address(member).and_then(|member| Ok(control.reports.hear_claim(member)?));
            Some(heard.map(|()| Vec::new()).map_err(|error| format!("ERR {error}")))
        }
        (Trust::Full, [ADMITS, address]) => Some(check_admission(address, control).await.map(|()| Vec::new())),
        // § Nobody may join a claimed node, which could then no longer rejoin.
        (Trust::Full, [b"PROBE" | b"TERMS" | b"JOIN" | ProxyRequest::WORD, ..])
            if matches!(control.reports.unity(), Unity::ClaimedBy(_)) =>
        {
            shared.local.refusal_as_stranger().map(|error| Err(error.to_string()))
        }
        // This is answered while the node loads too, because the asker may be needed for a quorum.
        (Trust::Full, [LogQuestion::WORD, question]) => {
            Some(control.replicas.report_logs(question).await.map_err(|reason| format!("ERR {reason}")))
        }
        // § A proxy is handed the cluster key, so it needs the same trust as a server that joins.
        (Trust::Full, [ProxyRequest::WORD, request]) if !shared.local.is_loading.load(Ordering::Acquire) => Some(
            shared.local.control.members.admit_proxy(request, origin.remote).await.map_err(|failure| failure.reply()),
        ),
        (trust, _) => answer(&words, trust, shared).await,
    };
    let body = body.unwrap_or_else(|| Err("ERR unknown question".to_owned()));
    let key = key().filter(|_| is_join(&words) && body.is_ok());
    call.answer(&Answer { body, key }, reply);
}

fn is_join(words: &[&[u8]]) -> bool {
    words.first().is_some_and(|word| matches!(*word, b"JOIN" | ProxyRequest::WORD))
}

/// The answer's bytes or the text of an error reply. `None` for an unknown question.
async fn answer(words: &[&[u8]], trust: Trust, shared: &Shared) -> Option<Result<Vec<u8>, String>> {
    if let Trust::Denied(text) = trust {
        return Some(Err(text.to_owned()));
    }
    // A node that waits for `replicaof` to take effect may need these questions to get a quorum.
    if shared.local.is_loading.load(Ordering::Acquire) && !shared.config.names_source() {
        return Some(Err(WireError::Loading.to_string()));
    }
    let control = &shared.local.control;
    let (question, rest) = words.split_first()?;
    let outcome = match (*question, rest) {
        (b"PROBE", []) => Ok(control.members.probe()),
        (b"TERMS", []) => Ok(control.members.terms()),
        (b"GROUPS", []) => Ok(control.members.encoded_live_groups()),
        (b"JOIN" | b"MEET" | ProxyRequest::WORD, _) if trust != Trust::Full => return Some(Err(PROTECTED.to_owned())),
        (b"JOIN", [op, held @ ..]) if held.len() <= 2 => {
            return Some(join(op, held, shared).await.map_err(|failure| failure.reply()));
        }
        (b"MEET", [address]) => follow_invitation(address, shared).await.map(|()| Vec::new()),
        _ => return control.members.answer_discovery(words, trust == Trust::Full),
    };
    Some(outcome.map_err(|error| format!("ERR {error}")))
}

async fn join(op: &[u8], held: &[&[u8]], shared: &Shared) -> Result<Vec<u8>, JoinFailure> {
    let control = &shared.local.control;
    // § The joining node may take its mode from the topology, which has no modes just after the founding.
    if control.replicas.newest_topology().lacks_mode(control.replicas.node(), !shared.config.cluster_enabled) {
        return Err(JoinFailure::Later("this node has not reported its mode yet".to_owned()));
    }
    if let Ok(MetaOp::Join { info, .. }) = MetaOp::decode(op) {
        check_resolvable(&info).await?;
    }
    control.members.join(op, Newcomer::of_word(held.get(1).copied()), held.first().copied()).await
}

fn parse_address(word: &[u8]) -> Result<Address, String> {
    let text = String::from_utf8_lossy(word);
    Address::parse(&text).ok_or_else(|| format!("'{text}' is not HOST:PORT"))
}

async fn check_admission(address: &[u8], control: &ControlPlane) -> Result<(), String> {
    control.members.check_admission(&parse_address(address)?).await.map_err(|failure| failure.reply())
}

async fn follow_invitation(address: &[u8], shared: &Shared) -> Result<(), String> {
    begin_meeting(parse_address(address)?, Newcomer::Stranger, shared).await
}

/// Has this node give up its own cluster for that of the member at `address`. Checks everything first, because the node
/// stops before it joins.
pub async fn begin_meeting(address: Address, newcomer: Newcomer, shared: &Shared) -> Result<(), String> {
    shared.config.check_cluster(2, shared.config.replica_count())?;
    shared.local.control.members.check_meeting(&address).await?;
    let config = &shared.config;
    let spread = WantedSpread {
        spread: Spread::new(&config.spread),
        cluster_enabled: config.chosen_mode(),
        expects_cache: config.expects_cache(),
    };
    shared
        .local
        .control
        .members
        .check_terms_and_storage_at(&address, config.fixed_groups(), config.replicas, config.storage, &spread)
        .await?;
    shared.meeting.send_replace(Some(Meeting { address, newcomer, asker: None }));
    Ok(())
}
