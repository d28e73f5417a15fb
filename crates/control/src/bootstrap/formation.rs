//! How a node without a cluster joins or founds one. It probes every listed peer and carries out what
//! `cluster::FormingNode` decides.
//!
//! Each step is made durable before any peer learns of it: the incarnation (in `raft/disk/node_file.rs`), the accepted
//! plan, and the membership. Nothing is pushed to peers. A node offers its plan in its answer to a probe, and a peer
//! shows that it has accepted the plan by returning it in its own answers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_protocol::slot::Spread;
use kvorum_raft::{Membership, NodeFile, NodeRecord, known_level};
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_runtime::feature::FLOOR_LEVEL;
use kvorum_runtime::random;
use kvorum_topology::{
    Action, Address, ClusterId, ClusterKey, FIRST_LEVEL, FormingNode, FoundingPlan, GroupId, KeyHashing, KeyState,
    MetaOp, NodeInfo, PlanSeed, PlanWarning, Probe, Purpose, Topology, WaitReason, WantedSettings, Zones,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::bootstrap::calls::{Answer, Caller, NOT_KVORUM};
use crate::bootstrap::early_answers::EarlyAnswers;
use crate::bootstrap::early_port::{EarlyPort, OpenPort};
use crate::bootstrap::join_failure::JoinFailure;
use crate::bootstrap::join_requirements::{ASK_TERMS, check_spread, check_terms};
use crate::bootstrap::settings::FormationConfig;

const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// A probe takes up to two connections, each with four round trips.
const PROBE_WAIT_MAX: Duration = Duration::from_millis(1500);
const JOIN_WAIT_MAX: Duration = Duration::from_secs(6);
/// How long a node keeps answering probes, before it stops, when its list or settings differ from a peer's.
const MISMATCH_SHOWN: Duration = Duration::from_secs(2);
/// How often the same reason for waiting is logged again.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The result of founding or joining a cluster.
pub struct Formed {
    pub topology: Topology,
}

#[derive(Debug, thiserror::Error)]
pub enum FormationError {
    #[error("{address} was started with another list of founding nodes or other settings: {difference}")]
    OtherIntent { address: Address, difference: String },
    #[error(
        "the password is not the one of {address}, which answers \"{text}\": requirepass has to be the same on all nodes"
    )]
    OtherPassword { address: Address, text: String },
    #[error(
        "{0} and {1}, both listed in --initial-cluster or --join, are members of different clusters: list the nodes of one"
    )]
    TwoClusters(Address, Address),
    #[error(
        "this node's own address {own} is not in --initial-cluster ({}), and no node listed there is in a cluster that it could join: \
         set --announce-host, or correct the list",
        shown(listed)
    )]
    NotListed { own: Address, listed: BTreeSet<Address> },
    #[error("{address} runs release 0.{level}, with which this release cannot found a cluster: upgrade that node")]
    TooOld { address: Address, level: u16 },
    #[error(transparent)]
    Plan(#[from] kvorum_topology::PlanError),
    #[error("the cluster refused this node: {0}")]
    Refused(String),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot join {0}: {NOT_KVORUM}")]
    NotKvorum(Address),
    #[error("this node does not found a cluster: {0}")]
    MayNotFound(String),
}

/// Founds or joins a cluster, and returns once this node's membership is durable. Meanwhile it answers probes on
/// `listen`, the client port, which it returns with its connections for the server to take over.
pub async fn form(
    file: &mut NodeFile,
    config: &FormationConfig,
    listen: &[SocketAddr],
) -> Result<(Formed, OpenPort), FormationError> {
    let plan = match &file.record.membership {
        Membership::Empty => None,
        Membership::Planned(plan) => Some(plan.clone()),
        Membership::Member { topology, .. } => {
            return Ok((Formed { topology: (**topology).clone() }, OpenPort::default()));
        }
    };
    let FormationConfig { info, intent, purpose, waits, .. } = config.clone();
    let node = FormingNode { node: file.record.node, info, intent, purpose, plan };
    let probe = Mutex::new((node.answer(), file.record.key));
    let others = Box::new(move || format!("LOADING Kvorum is forming or joining its cluster: {}", *waits.borrow()));
    let answers = Arc::new(EarlyAnswers { config: config.clone(), probe, others, member: None });
    // Nobody probes a lone node, so its port opens only when it serves. Scripts that wait for the port rely on that.
    let is_alone = node.intent.addresses.iter().all(|address| *address == node.info.address());
    let port = EarlyPort::open(&answers, if is_alone { &[] } else { listen })?;
    let formed = drive(file, config, node, &answers).await;
    let port = port.stop().await;
    Ok((formed?, port))
}

async fn drive(
    file: &mut NodeFile,
    config: &FormationConfig,
    mut node: FormingNode,
    answers: &EarlyAnswers,
) -> Result<Formed, FormationError> {
    let mut reporter = Reporter::telling(config.waits.clone());
    let mut refusals = Reporter::default();
    loop {
        let caller = config.caller(file.record.key_state());
        let Round { probes, level, mut keys, mut zones } = match probe_all(&node, &caller, &mut refusals).await {
            Ok(round) => round,
            Err(error) => return refused(error).await,
        };
        if let Some(plan) = founded(&node, &probes) {
            // The founder has initialized the cluster, so the plan that this node holds makes it a member.
            let topology = plan.topology().clone();
            file.update_topology(&topology)?;
            return Ok(Formed { topology });
        }
        let (seed, spread, lack) = draw_seed(config);
        let mut action = node.step(&probes, seed);
        if let Some(reason) = config.founding_refusal.as_ref().filter(|_| is_founding(&action)) {
            return refused(FormationError::MayNotFound(reason.clone())).await;
        }
        if let Action::Found(plan) = &mut action {
            plan.set_level(level);
            plan.set_spread(&spread, config.groups);
            zones.set(node.node, &config.zone);
            plan.spread_over(&zones);
            keys.insert(plan.cluster_id(), ClusterKey(random::draw()));
        }
        match action {
            Action::Wait(reason) => reporter.report(&reason),
            Action::Found(_) if let Some(reason) = &lack => reporter.note(reason),
            // Nothing to send: peers read the plan from this node's answer to their probes.
            Action::SendPlan(_) => (),
            Action::Found(plan) | Action::AcceptPlan(plan) => {
                // § The plan must be durable before any peer sees it.
                let key = keys.remove(&plan.cluster_id());
                file.replace(NodeRecord { node: node.node, membership: Membership::Planned(plan.clone()), key })?;
                node.plan = Some(plan);
                *answers.probe.lock() = (node.answer(), key);
                continue;
            }
            Action::Initialize => return initialize(file, config, &node),
            Action::JoinThrough(address) => {
                let newcomer = Newcomer::of_purpose(node.purpose);
                match join(&join_op(&node, config), newcomer, &BTreeSet::new(), config, KeyState::Missing, &address)
                    .await
                {
                    Ok(welcome) => return joined(file, &node, welcome),
                    Err(JoinFailure::Refused(reason)) => return Err(FormationError::Refused(reason)),
                    Err(JoinFailure::Later(reason)) => {
                        reporter.note(&format!("cannot join through {address} yet: {reason}"))
                    }
                }
            }
            Action::RefuseListMismatch { address, theirs, ours } => {
                let difference = ours.difference(&theirs, &address);
                return refused(FormationError::OtherIntent { address, difference }).await;
            }
            Action::RefuseTwoClusters(one, other) => return Err(FormationError::TwoClusters(one, other)),
            Action::RefuseNotListed => {
                let own = node.info.address();
                let listed = node.intent.addresses;
                return Err(FormationError::NotListed { own, listed });
            }
            Action::RefuseIntent(error) => return Err(error.into()),
        }
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

/// True if the listed nodes have no cluster, and this node is about to store a plan for one or waits for that plan.
fn is_founding(action: &Action) -> bool {
    matches!(action, Action::Found(_) | Action::AcceptPlan(_) | Action::Wait(WaitReason::FounderToPlan(_)))
}

fn initialize(file: &mut NodeFile, config: &FormationConfig, node: &FormingNode) -> Result<Formed, FormationError> {
    let plan = node.plan.as_ref().expect("only a founder with a plan initializes");
    // A single group is what proxies and plain mode want, however many nodes there are.
    let is_intended = |warning: &_| {
        matches!(config.groups, None | Some(1)) && matches!(warning, PlanWarning::FewerGroupsThanNodes { .. })
    };
    for warning in plan.warnings().into_iter().filter(|warning| !is_intended(warning)) {
        tracing::warn!(%warning, "the cluster is founded with less than was asked for");
    }
    let topology = plan.topology().clone();
    file.update_topology(&topology)?;
    Ok(Formed { topology })
}

fn joined(file: &mut NodeFile, node: &FormingNode, (topology, key): Welcome) -> Result<Formed, FormationError> {
    if node.purpose == Purpose::FoundOrJoin
        && let Some(difference) = list_difference(&node.intent.addresses, &topology)
    {
        tracing::warn!("--initial-cluster is not the list of the cluster that this node joined: {difference}");
    }
    // This drops any founding plan that the node held, since it will not found a cluster now.
    file.replace(NodeRecord::of_joiner(node.node, topology.clone(), key))?;
    Ok(Formed { topology })
}

/// Fails with `error` after a pause in which probes are still answered. The other nodes must see the mismatch too, or
/// the last of them would wait for ever.
async fn refused(error: FormationError) -> Result<Formed, FormationError> {
    tokio::time::sleep(MISMATCH_SHOWN).await;
    Err(error)
}

/// Describes the addresses that are only listed, or only members. The membership may have changed since the cluster was
/// founded, so a difference is no reason to refuse.
fn list_difference(listed: &BTreeSet<Address>, topology: &Topology) -> Option<String> {
    let members: BTreeSet<Address> = topology.nodes().values().map(NodeInfo::address).collect_tree();
    let strangers: BTreeSet<Address> = listed.difference(&members).cloned().collect_tree();
    let missing: BTreeSet<Address> = members.difference(listed).cloned().collect_tree();
    let part = |what: &str, addresses: &BTreeSet<Address>| {
        (!addresses.is_empty()).then(|| format!("{what} {}", shown(addresses)))
    };
    let parts = [part("no member is at", &strangers), part("not listed are", &missing)];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}

fn shown<'a>(addresses: impl IntoIterator<Item = &'a Address>) -> String {
    addresses.into_iter().map(Address::to_string).collect::<Vec<_>>().join(", ")
}

/// The plan this node holds, if a peer says that its cluster exists.
fn founded<'a>(node: &'a FormingNode, probes: &BTreeMap<Address, Probe>) -> Option<&'a FoundingPlan> {
    let plan = node.plan.as_deref()?;
    let exists = |probe: &Probe| matches!(probe, Probe::Member { cluster } if *cluster == plan.cluster_id());
    probes.values().any(exists).then_some(plan)
}

/// Also says why no cluster may be founded with it yet, if that is so.
fn draw_seed(config: &FormationConfig) -> (PlanSeed, Spread, Option<String>) {
    let bytes: [u8; 32] = random::draw();
    let mut hash_secret = [0; 4];
    for (word, chunk) in hash_secret.iter_mut().zip(bytes.chunks(8)) {
        *word = u64::from_le_bytes(chunk.try_into().expect("chunks of eight"));
    }
    let own = KeyHashing { secret: hash_secret, spread: config.spread.spread.clone() };
    let inherited = config.inherited.as_ref().map(|inherited| inherited.borrow().clone());
    let KeyHashing { secret, spread } = inherited.clone().and_then(Result::ok).unwrap_or(own);
    (PlanSeed { cluster_id: ClusterId::random(), hash_secret: secret }, spread, inherited.and_then(Result::err))
}

/// A forming node's answer is the probe, the highest feature level that the node knows, and its zone. A serving member
/// sends only the probe.
fn decode_probe(bytes: &[u8]) -> (Probe, Option<u16>, &str) {
    let (probe, rest) = postcard::take_from_bytes(bytes).unwrap_or((Probe::Unreachable, &[]));
    let (level, rest) = postcard::take_from_bytes(rest).map_or((None, rest), |(level, rest)| (Some(level), rest));
    (probe, level, postcard::from_bytes(rest).unwrap_or_default())
}

/// What one round of probes has found.
struct Round {
    /// Each peer's answer. Peers that did not answer are left out.
    probes: BTreeMap<Address, Probe>,
    /// The highest feature level that this node and all forming peers support.
    level: u16,
    /// The keys of the plans that peers hold.
    keys: SortedMap<ClusterId, ClusterKey>,
    zones: Zones,
}

/// Fails if a peer refuses this node's password, because clients need one password for all nodes. Other refusals are
/// logged, and count as no answer.
async fn probe_all(node: &FormingNode, caller: &Caller, refusals: &mut Reporter) -> Result<Round, FormationError> {
    let own = node.info.address();
    let peers: Vec<Address> = node.intent.addresses.iter().filter(|address| **address != own).cloned().collect();
    let calls = peers.iter().map(|address| tokio::time::timeout(PROBE_WAIT_MAX, caller.call(address, &[b"PROBE"])));
    let answers = join_all(calls).await;
    // A joining node fails if all its peers are Redis servers. A founder waits instead, because its peers' machines may
    // still run the Redis that they are about to replace.
    let is_foreign = |answer: &Result<io::Result<Answer>, _>| matches!(answer, Ok(Ok(Answer { body: Err(text), .. })) if text == NOT_KVORUM);
    if let Some(first) = peers.first().filter(|_| node.purpose == Purpose::Join && answers.iter().all(is_foreign)) {
        return Err(FormationError::NotKvorum(first.clone()));
    }
    let mut round =
        Round { probes: BTreeMap::new(), level: known_level(), keys: SortedMap::new(), zones: Zones::default() };
    let mut refused = Vec::new();
    for (address, answer) in peers.into_iter().zip(answers) {
        match answer {
            Ok(Ok(Answer { body: Ok(bytes), key })) => {
                let (probe, level, zone) = decode_probe(&bytes);
                if let Probe::Empty { founder, .. } | Probe::Planned { founder, .. } = &probe {
                    let level = level.unwrap_or(FIRST_LEVEL);
                    if level < FLOOR_LEVEL {
                        return Err(FormationError::TooOld { address, level });
                    }
                    round.level = round.level.min(level);
                    round.zones.set(founder.node, zone);
                }
                if let Probe::Planned { plan, .. } = &probe
                    && plan.topology().requires_key()
                {
                    // § Ignore a plan that comes without its key. Accepting it would make a member that demands no
                    // proof.
                    let Some(key) = key else { continue };
                    round.keys.insert(plan.cluster_id(), key);
                }
                round.probes.insert(address, probe);
            }
            Ok(Ok(Answer { body: Err(text), .. })) if is_about_password(&text) => {
                return Err(FormationError::OtherPassword { address, text });
            }
            Ok(Ok(Answer { body: Err(text), .. })) => refused.push(format!("{address}: {text}")),
            // TLS has failed, for example on a certificate.
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidData => refused.push(format!("{address}: {error}")),
            Ok(Err(_)) | Err(_) => (),
        }
    }
    if !refused.is_empty() {
        refusals.note(&format!("nodes were asked for their cluster and refused: {}", refused.join("; ")));
    }
    Ok(round)
}

pub(super) fn is_about_password(text: &str) -> bool {
    ["NOAUTH", "WRONGPASS", "ERR AUTH"].iter().any(|start| text.starts_with(start))
}

/// How a joining node relates to an unresponsive member that is registered at the same address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Newcomer {
    /// It is that member's next incarnation. The member's data is gone, so it is replaced at once.
    Returning,
    /// The relation is unknown. § The member may return with its data, so it is replaced only once it is given up.
    Stranger,
}

impl Newcomer {
    /// The last argument of a JOIN request from a `Returning` node.
    pub const RETURNING: &[u8] = b"RETURNING";

    /// § A wiped founding node replaces its old self at once. It must be able to return even when the cluster has no
    /// more than a quorum of the founding nodes.
    fn of_purpose(purpose: Purpose) -> Self {
        match purpose {
            Purpose::FoundOrJoin => Self::Returning,
            Purpose::Join => Self::Stranger,
        }
    }

    pub fn of_word(word: Option<&[u8]>) -> Self {
        if word == Some(Self::RETURNING) { Self::Returning } else { Self::Stranger }
    }
}

/// What a node that joins is given: the topology to start with, and the cluster key if there is one yet.
pub(crate) type Welcome = (Topology, Option<ClusterKey>);

fn join_op(node: &FormingNode, config: &FormationConfig) -> MetaOp {
    let settings = WantedSettings { groups: config.groups, ..node.intent.settings };
    MetaOp::Join { node: node.node, info: node.info.clone(), settings }
}

/// Asks the member at `address` to admit the node that `op` names. `held` lists the groups whose replicas that node is
/// about to discard.
pub(crate) async fn join(
    op: &MetaOp,
    newcomer: Newcomer,
    held: &BTreeSet<GroupId>,
    config: &FormationConfig,
    key: KeyState,
    address: &Address,
) -> Result<Welcome, JoinFailure> {
    let caller = config.caller(key);
    let ask = async |words: &[&[u8]]| match tokio::time::timeout(JOIN_WAIT_MAX, caller.call(address, words)).await {
        Ok(answer) => answer.map_err(|error| JoinFailure::Later(error.to_string())),
        Err(_) => Err(JoinFailure::Later("no answer".to_owned())),
    };
    let mut op = op.clone();
    if let MetaOp::Join { settings, .. } = &mut op {
        let terms = ask(&ASK_TERMS).await?.body.map_err(JoinFailure::Later)?;
        check_spread(&terms, &config.spread).map_err(JoinFailure::Refused)?;
        *settings =
            check_terms(&terms, *settings, config.storage, config.election_timeout).map_err(JoinFailure::Refused)?;
    }
    let body = op.encode();
    let held = postcard::to_vec(held).expect("numbers encode");
    let words: [&[u8]; 4] = [b"JOIN", &body, &held, Newcomer::RETURNING];
    let said = if newcomer == Newcomer::Returning { words.len() } else { words.len() - 1 };
    let Answer { body, key } = ask(&words[..said]).await?;
    match body.map(|bytes| Topology::decode(&bytes)) {
        Ok(Ok(topology)) if key.is_some() || !topology.requires_key() => Ok((topology, key)),
        Ok(Ok(_)) => Err(JoinFailure::Later("the answer lacks the cluster key".to_owned())),
        Ok(Err(error)) => Err(JoinFailure::Later(error.to_string())),
        Err(reply) => Err(JoinFailure::of_reply(&reply)),
    }
}

/// Logs what the node is waiting for: at every change, and otherwise every `REPORT_INTERVAL`.
#[derive(Debug, Default)]
pub(crate) struct Reporter {
    last: Option<(String, tokio::time::Instant)>,
    /// Also receives each text, so that clients can be told the reason.
    told: Option<watch::Sender<String>>,
}

impl Reporter {
    pub(crate) fn telling(told: watch::Sender<String>) -> Self {
        Self { last: None, told: Some(told) }
    }

    fn report(&mut self, reason: &WaitReason) {
        match reason {
            WaitReason::Unreachable(missing) => {
                self.note(&format!("waiting for {}", shown(missing)));
            }
            WaitReason::NoMember(_) => self.note(&format!("cannot join yet: {reason}; name others with --join")),
            WaitReason::OtherIntent(_) => self.note(&format!("{reason}: waiting for it to be started with the same")),
            WaitReason::FounderToPlan(founder) => self.note(&format!("waiting for {founder} to found the cluster")),
            WaitReason::FounderToInitialize => self.note("waiting for the founding node to start the cluster"),
            WaitReason::DeadPlan(address) => self.note(&format!(
                "{address} holds a founding plan of a node that is gone; if no cluster ever ran, wipe its data directory"
            )),
            WaitReason::OwnPlanDead => {
                self.note("the node that planned this cluster is gone; if no cluster ever ran, wipe this data directory");
            }
        }
    }

    pub(crate) fn note(&mut self, text: &str) {
        let repeated = self.last.as_ref().is_some_and(|(last, at)| last == text && at.elapsed() < REPORT_INTERVAL);
        if !repeated {
            tracing::info!("{text}");
            if let Some(told) = &self.told {
                told.send_replace(text.to_owned());
            }
            self.last = Some((text.to_owned(), tokio::time::Instant::now()));
        }
    }
}
