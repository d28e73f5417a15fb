//! Puts the cluster-wide parameters (`topology/config.rs`) into force on this node, and changes them.
//!
//! The meta group's log brings a change to every node eventually. To make it prompt, two nodes can also exchange the
//! newest parameters that they know. Only committed parameters are exchanged, so the higher version always wins. A node
//! does this with all peers after it has changed something, and with each peer that connects, because either of the two
//! may have missed a change and is about to lead groups.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_config::EVICTION_SETTINGS;
use kvorum_raft::Ask;
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::random;
use kvorum_topology::{ClusterConfig, ConfigChange, ConfigSource, ConfigValues, GroupId, MetaOp, NodeId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::plane::failure::Failure;
use crate::plane::meta::Meta;
use crate::plane::peers::Peers;
use crate::plane::polling::{CHANGE_WAIT_MAX, POLL, wait_until};
use crate::plane::replicas::Replicas;
use crate::plane::routes::Routes;
use crate::plane::settings::source_master::{SentinelMaster, SourceMaster};
use crate::plane::settings::stream_calls::StreamInbox;
use crate::plane::settings::stream_status::LinkReport;

/// How often the background task looks for new connections.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a change waits for a node's disk to record it.
const STORE_WAIT_MAX: Duration = Duration::from_secs(1);
/// A peer that does not answer in this time counts as unreachable.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);
/// How long a change of the eviction settings waits for a leader's earlier evictions.
const SETTLING_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a restarted node waits for its peers. Running peers connect within a fifth of this time.
const START_WAIT_MAX: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
struct InForce {
    /// The newest parameters that this node has heard of. `None` while it uses its own.
    known: Option<ClusterConfig>,
    /// When `known` last changed.
    known_since: Option<Instant>,
    /// The changes made by this node's flags. They already apply here, and are kept until the meta group has logged
    /// them.
    flags: Option<ConfigChange>,
    /// How often the settings that say which keys may be evicted have changed here.
    eviction_change_count: u64,
    /// The count at which the evictions of this node's leaders were last known to be applied.
    settled_change_count: u64,
}

/// Why a change of cluster-wide parameters is not known to be in force.
#[derive(Debug, thiserror::Error)]
pub enum ConfigureError {
    #[error("this setting is cluster-wide and needs a quorum of the meta group; nothing was changed ({0})")]
    NoQuorum(String),
    #[error("the meta group did not confirm the change, so cluster-wide settings may or may not have changed ({0})")]
    Unknown(String),
}

/// What applies to the whole cluster: parameters, users, libraries, and the Redis that it follows.
pub struct ClusterSettings {
    pub(super) replicas: Arc<Replicas>,
    pub(super) routes: Arc<Routes>,
    pub(super) peers: Arc<Peers>,
    pub(super) meta: Arc<Meta>,
    config: Mutex<InForce>,
    pub(super) stream_inbox: StreamInbox,
    /// The links to streams that this node holds.
    pub links: Mutex<SortedMap<u64, LinkReport>>,
    /// The same for a standby's links.
    pub link_notes: Mutex<SortedMap<GroupId, super::LinkNote>>,
    /// How often this node has taken another value of `notify-keyspace-events`. The server watches this.
    pub letter_changes: watch::Sender<u64>,
    /// How many of those changes are in force at the replicas that report to this node's subscribers.
    pub confirmed_letter_changes: watch::Sender<u64>,
    pub(super) standby_lag: Mutex<Option<super::standby_lag::KnownLag>>,
    /// The master of this cluster that this node's Sentinel port names, for a standby to name too.
    pub own_master: Mutex<Option<SentinelMaster>>,
    pub(super) source_master: Mutex<Option<SourceMaster>>,
    pub(super) old_source_troubles: Mutex<Vec<super::old_source_troubles::AddressTrouble>>,
}

impl ClusterSettings {
    pub(in crate::plane) fn new(
        replicas: &Arc<Replicas>,
        routes: &Arc<Routes>,
        peers: &Arc<Peers>,
        meta: &Arc<Meta>,
    ) -> Self {
        Self {
            replicas: replicas.clone(),
            routes: routes.clone(),
            peers: peers.clone(),
            meta: meta.clone(),
            config: Mutex::default(),
            stream_inbox: StreamInbox::default(),
            links: Mutex::default(),
            link_notes: Mutex::default(),
            letter_changes: watch::Sender::new(0),
            confirmed_letter_changes: watch::Sender::new(0),
            standby_lag: Mutex::default(),
            own_master: Mutex::default(),
            source_master: Mutex::default(),
            old_source_troubles: Mutex::default(),
        }
    }

    /// Follows the meta group's log and new connections. Runs until aborted.
    pub async fn follow_config(self: Arc<Self>) {
        let mut topologies = self.replicas.newest_topologies();
        let mut exchanged = BTreeSet::new();
        loop {
            self.learn_config(None);
            self.exchange_with_new(&mut exchanged).await;
            // The sender lives as long as `self`.
            let _ = tokio::time::timeout(until_tick(LOOK_INTERVAL), topologies.changed()).await;
        }
    }

    /// A change that comes from this node.
    pub fn config_change(&self, source: ConfigSource, values: ConfigValues) -> ConfigChange {
        ConfigChange { source, values, node: self.peers.announced().address().to_string() }
    }

    /// Puts the parameters that this node stored into force, with `flags` on top. § Call it before the data replicas
    /// start, so that none of them evicts by a flag that the cluster has overruled.
    pub fn start_config(&self, flags: Option<ConfigChange>) {
        self.config.lock().flags = flags;
        self.learn_config(None);
        // A peer may have told this node its parameters before the flags were known.
        self.adopt_config(&mut self.config.lock());
    }

    /// Asks the peers for changes that this node missed while it was down. Returns when a majority of the nodes has
    /// been heard, or after a short time.
    pub async fn catch_up_config(&self) {
        let topology = self.replicas.newest_topology();
        let mut exchanged = BTreeSet::new();
        let asking = async {
            while 2 * (exchanged.len() + 1) <= topology.nodes().len() {
                tokio::time::sleep(POLL).await;
                self.exchange_with_new(&mut exchanged).await;
            }
        };
        // Without a majority there is nothing to serve yet, and `follow_config` asks each peer as it connects.
        let _ = tokio::time::timeout(START_WAIT_MAX, asking).await;
    }

    /// Logs the flags given to [`Self::start_config`], retrying until that succeeds. It then awaits `record`, and only
    /// after that may CONFIG SET or REWRITE run on this node.
    pub async fn commit_flags(&self, record: impl Future<Output = ()>) {
        let Some(flags) = self.config.lock().flags.clone() else { return record.await };
        while let Err(reason) = self.commit_config(&flags).await {
            tracing::debug!(%reason, "this node's flags are not the cluster's settings yet");
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        record.await;
        self.config.lock().flags = None;
    }

    pub(in crate::plane) fn has_unlogged_flags(&self) -> bool {
        self.config.lock().flags.is_some()
    }

    /// Waits until this node's flags are logged, so that they cannot overwrite a later change.
    pub async fn wait_for_flags(&self) -> Result<(), ConfigureError> {
        if wait_until(CHANGE_WAIT_MAX, || !self.has_unlogged_flags()).await {
            return Ok(());
        }
        Err(ConfigureError::NoQuorum("the flags that this node was started with are not logged yet".to_owned()))
    }

    /// Changes cluster-wide parameters to these validated values. On success they are in force on every reachable node.
    pub async fn configure(&self, values: ConfigValues) -> Result<(), ConfigureError> {
        self.wait_for_flags().await?;
        self.check_meta_quorum().await.map_err(|reason| ConfigureError::NoQuorum(reason.into()))?;
        let is_of_eviction = EVICTION_SETTINGS.iter().any(|name| values.contains_key(*name));
        let change = self.config_change(ConfigSource::Command { request: random::draw_u64() }, values);
        self.commit_config(&change).await.map_err(|reason| ConfigureError::Unknown(reason.into()))?;
        if is_of_eviction {
            // A peer answers only when its evictions have settled, which may take longer than a usual answer.
            let peers = self.peers.reachable();
            let asked = peers.iter().map(|node| self.exchange_config_within(*node, SETTLING_WAIT_MAX + STORE_WAIT_MAX));
            tokio::join!(join_all(asked), self.settle_evictions());
        }
        Ok(())
    }

    /// § Waits until the evictions that this node's leaders picked under earlier settings are applied. Otherwise a key
    /// that is written after CONFIG SET has returned could be evicted, although it is protected now. A proposer works
    /// in order, so an entry that is submitted now follows all of them.
    async fn settle_evictions(&self) {
        let count = self.config.lock().eviction_change_count;
        if count == self.config.lock().settled_change_count {
            return;
        }
        let groups = self.replicas.groups();
        let stamped = join_all(groups.iter().filter(|group| group.leads()).map(|group| group.await_stamp()));
        // A leader that commits nothing for so long counts as unreachable.
        let _ = tokio::time::timeout(SETTLING_WAIT_MAX, stamped).await;
        let mut in_force = self.config.lock();
        in_force.settled_change_count = in_force.settled_change_count.max(count);
    }

    /// § Waits until the replicas filter by this node's `notify-keyspace-events`. Otherwise its subscribers could miss
    /// the event of a write that follows CONFIG SET.
    async fn settle_letters(&self) {
        let count = *self.letter_changes.borrow();
        let mut confirmed = self.confirmed_letter_changes.subscribe();
        if self.letter_changes.receiver_count() > 0 {
            let _ = tokio::time::timeout(STORE_WAIT_MAX, confirmed.wait_for(|confirmed| *confirmed >= count)).await;
        }
    }

    /// Checks that the meta group can commit, before a change that a client asked for. The error says why it cannot.
    pub async fn check_meta_quorum(&self) -> Result<(), Failure> {
        wait_until(CHANGE_WAIT_MAX, || self.replicas.is_founded()).await;
        // § A leader without a quorum would keep the change in its log and might commit it later. So a no-op entry goes
        // first, and in the usual failure it is certain that nothing changed.
        let probe = self.config_change(ConfigSource::Founding, ConfigValues::new());
        self.meta.propose_anywhere(&MetaOp::Configure(probe)).await
    }

    /// True if a peer has recently reported a version that this node's replica of the meta group has not applied.
    pub(super) fn awaits_change(&self) -> bool {
        let applied = self.replicas.newest_topology().config().map(ClusterConfig::version);
        let in_force = self.config.lock();
        in_force.known.as_ref().map(ClusterConfig::version) > applied
            && in_force.known_since.is_some_and(|since| since.elapsed() < CHANGE_WAIT_MAX)
    }

    /// The answer to [`Ask::Config`].
    pub(in crate::plane) async fn answer_config(&self, body: &[u8]) -> Option<ClusterConfig> {
        self.learn_config(postcard::from_bytes(body).ok().flatten());
        tokio::join!(self.wait_until_stored(), self.settle_evictions(), self.settle_letters());
        self.config.lock().known.clone()
    }

    async fn commit_config(&self, change: &ConfigChange) -> Result<(), Failure> {
        let is_in_force = || self.config.lock().known.as_ref().is_some_and(|known| known.includes(change));
        self.commit_change(&MetaOp::Configure(change.clone()), || is_in_force().then_some(())).await
    }

    /// Changes cluster-wide state: settings, users or libraries. Logs `op`, waits until `outcome` sees it on this node,
    /// and has all connected nodes store it. After an error the change may or may not happen.
    pub(super) async fn commit_change<T>(&self, op: &MetaOp, outcome: impl Fn() -> Option<T>) -> Result<T, Failure> {
        self.meta.propose_anywhere(op).await?;
        let deadline = Instant::now() + CHANGE_WAIT_MAX;
        let outcome = loop {
            self.learn_config(None);
            if let Some(outcome) = outcome() {
                break outcome;
            }
            if Instant::now() > deadline {
                return Err(Failure("it is logged, but has not reached this node".to_owned()));
            }
            // This node's replica of the meta group may be behind.
            if let Some(leader) = self.routes.hints().leader(GroupId::META) {
                self.exchange_config(leader.node).await;
            }
            tokio::time::sleep(POLL).await;
        };
        // Spread the change even if the op was refused: a client told that a library exists may then call it on any
        // node.
        self.learn_config(None);
        let mut told = BTreeSet::new();
        let tell_proxy = |proxy| tokio::time::timeout(STORE_WAIT_MAX, self.exchange_config(proxy));
        let proxies = join_all(self.peers.responsive_proxies().into_iter().map(tell_proxy));
        tokio::join!(self.exchange_with_new(&mut told), proxies, self.wait_until_stored(), self.settle_letters());
        Ok(outcome)
    }

    /// Waits until the known parameters are in the node file. § A restarted node serves before it has replayed the meta
    /// group's log, so a change has to be in that file when CONFIG SET returns.
    async fn wait_until_stored(&self) {
        let known = self.config.lock().known.as_ref().map(ClusterConfig::version);
        let is_stored = || self.replicas.stored_topology().config().map(ClusterConfig::version) >= known;
        wait_until(STORE_WAIT_MAX, is_stored).await;
    }

    /// Exchanges parameters with each connected peer that is not in `exchanged`, and updates that set.
    async fn exchange_with_new(&self, exchanged: &mut BTreeSet<NodeId>) {
        let connected = self.peers.reachable();
        exchanged.retain(|node| connected.contains(node));
        let new = connected.iter().filter(|node| !exchanged.contains(node));
        let answered = join_all(new.map(|node| async { self.exchange_config(*node).await.then_some(*node) })).await;
        exchanged.extend(answered.into_iter().flatten());
    }

    /// True if the peer answered.
    async fn exchange_config(&self, node: NodeId) -> bool {
        self.exchange_config_within(node, ANSWER_WAIT_MAX).await
    }

    async fn exchange_config_within(&self, node: NodeId, wait_max: Duration) -> bool {
        let body = postcard::to_vec(&self.config.lock().known).expect("numbers and texts encode");
        let Ok(answer) = self.peers.ask(node, Ask::Config, &body, wait_max).await else { return false };
        self.learn_config(postcard::from_bytes(&answer).ok().flatten());
        true
    }

    /// Puts the newest of three versions into force: the known parameters, the topology's, and `heard`.
    fn learn_config(&self, heard: Option<ClusterConfig>) {
        let topology = self.replicas.newest_topology();
        let newest = topology.config().into_iter().chain(&heard).max_by_key(|config| config.version());
        let mut in_force = self.config.lock();
        if newest.map(ClusterConfig::version) > in_force.known.as_ref().map(ClusterConfig::version) {
            in_force.known = newest.cloned();
            in_force.known_since = Some(Instant::now());
            self.adopt_config(&mut in_force);
        }
    }

    /// § Takes the locked state, so that older values never overwrite newer ones.
    fn adopt_config(&self, in_force: &mut InForce) {
        let Some(known) = &in_force.known else { return };
        let values = in_force.flags.as_ref().map_or_else(|| known.values().clone(), |flags| known.values_after(flags));
        let before = self.replicas.parameters().cluster_values();
        let could_evict = self.replicas.accounts().policy().is_some();
        for error in self.replicas.parameters().adopt(&values) {
            tracing::error!(error, "this version cannot use a cluster-wide setting and keeps its previous value");
        }
        for (name, value) in self.replicas.parameters().cluster_values() {
            if let Some(was) = before.get(&name).filter(|was| **was != value) {
                tracing::info!(name, value, was, "this node takes the cluster's value of a setting");
                if name == "notify-keyspace-events" {
                    self.letter_changes.send_modify(|count| *count += 1);
                }
                in_force.eviction_change_count += u64::from(could_evict && EVICTION_SETTINGS.contains(&&*name));
            }
        }
    }
}
