//! This node as every service sees it: its part in the cluster, and its settings. Hot path.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use kvorum_command::acl::is_command;
use kvorum_command::{CommandNames, WireError};
use kvorum_config::tls::Tls;
use kvorum_config::{Config, ConfigTable};
use kvorum_control::plane::ControlPlane;
use kvorum_group::Group;
use kvorum_protocol::slot::{KeySlot, Spread};
use kvorum_runtime::clock::{Boottime, Timestamp};
use kvorum_topology::NodeId;
use tokio::time::Instant;

#[derive(Debug)]
pub struct LocalNode {
    pub control: Arc<ControlPlane>,
    /// The settings as they were at the start.
    pub config: Config,
    /// The settings that CONFIG SET can change, with their current values.
    pub parameters: Arc<ConfigTable>,
    pub command_names: CommandNames,
    /// Redis's dump is being loaded; see `node/first_load.rs`.
    pub is_loading: AtomicBool,
    pub started: (Boottime, Timestamp),
    /// 40 random hex digits, new at every start: INFO's run_id.
    pub run_id: String,
}

impl LocalNode {
    pub(crate) fn new(control: Arc<ControlPlane>, config: Config, parameters: Arc<ConfigTable>) -> Self {
        Self {
            control,
            command_names: CommandNames::new(&config.renamed_commands, is_command).expect("the start has checked them"),
            config,
            parameters,
            is_loading: AtomicBool::new(false),
            started: (Boottime::now(), Timestamp::wall_now()),
            run_id: NodeId::random().to_string(),
        }
    }

    pub(crate) fn tls(&self) -> &Tls {
        self.control.peers.tls()
    }

    /// Waits for a rise of the feature level that is under way, for as long as a request may be parked. § A request
    /// that lacks a level does this once and is planned again, so that none is refused just after an upgrade.
    pub(crate) async fn await_level_rise(&self) {
        self.control.peers.wait_for_level_rise(Instant::now() + self.config.park_time_max()).await;
    }

    /// Calls `plan`, and once more after [`Self::await_level_rise`] if it has lacked a level.
    pub(crate) async fn plan_with_level<T>(&self, plan: impl Fn() -> Result<T, WireError>) -> Result<T, WireError> {
        match plan() {
            Err(WireError::FeatureLevel { .. }) => (),
            planned => return planned,
        }
        self.await_level_rise().await;
        plan()
    }

    /// Whether a command may have keys of several key slots. With more groups it may not, even where those slots lie in
    /// one group, so that success never depends on where slots happen to lie. § Nor may it with `--spread`, where
    /// a node that joins brings another group.
    pub(crate) fn has_single_group(&self) -> bool {
        self.control.replicas.topology().groups().len() == 1 && !Spread::is_on()
    }

    /// Whether a command without keys that adds `bytes` gets OOM. A plain node answers for the whole cluster, so there
    /// the groups that it follows count too.
    pub(crate) fn lacks_memory(&self, bytes: u64) -> bool {
        let counts = |group: &Group| group.leads() || !self.config.cluster_enabled;
        self.control.replicas.groups().iter().any(|group| counts(group) && group.lacks_memory(|| Some(bytes)))
    }

    /// The error for a request for data, if this node is a stranger; see `control/plane/reports/splits.rs`.
    #[inline]
    pub(crate) fn refusal_as_stranger(&self) -> Option<WireError> {
        if self.control.reports.is_stranger() { self.refusal_by_disunity() } else { None }
    }

    #[cold]
    fn refusal_by_disunity(&self) -> Option<WireError> {
        let reason = self.control.readiness.check_unity().err()?;
        Some(WireError::Stranger(reason.to_string().into()))
    }

    /// The error for a write that the disks cannot take.
    #[cold]
    pub(crate) fn disk_refusal(&self) -> WireError {
        if self.control.replicas.space().room().has_lost_file() { WireError::LostFile } else { WireError::DiskFull }
    }

    /// The value of `redis-version`.
    pub(crate) fn redis_version(&self) -> String {
        self.parameters.tunables().redis_version.to_string()
    }

    /// The error for a request that needs a single group. A client that knows nothing of clusters is told how to get
    /// one.
    #[cold]
    pub(crate) fn advise(&self, error: WireError) -> WireError {
        if Spread::is_on() {
            WireError::WithSpread(error.into())
        } else if self.config.cluster_enabled {
            error
        } else {
            WireError::SeveralGroups(error.into())
        }
    }

    /// The bytes that this node has received from the other nodes, and those that it has sent to them.
    pub(crate) fn peer_bytes(&self) -> (u64, u64) {
        let peers = self.control.peers.states();
        (peers.iter().map(|peer| peer.bytes_received).sum(), peers.iter().map(|peer| peer.bytes_sent).sum())
    }
}

/// The redirect to `address`, which is `host:port`.
pub fn moved(key_slot: KeySlot, address: &str) -> WireError {
    match address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?))) {
        Some((host, port)) => WireError::Moved { key_slot: key_slot.get(), host: host.to_string(), port },
        None => WireError::ClusterDown,
    }
}
