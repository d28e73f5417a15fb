//! The rise to the floor level, on a node that runs no data replica.
//!
//! § It needs only a quorum of the meta group. Waiting for every member would deadlock, because a node that has lost
//! power rejoins only through serving groups. A member that still runs an old release is merely partitioned. Rises
//! above the floor wait for every member (`peers/news.rs`).
//!
//! § Meanwhile the client port answers only the calls by which members find each other. Without those, nodes with new
//! addresses would never meet. Clients, joining nodes and standbys get LOADING.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kvorum_raft::failpoints;
use kvorum_runtime::feature::FLOOR_LEVEL;
use kvorum_topology::{ConfigSource, GroupId, MetaOp};

use crate::bootstrap::{Call, EarlyMember, EarlyPort, FormationConfig, Proof, Reporter};
use crate::plane::parts::ControlPlane;

const STEP_INTERVAL: Duration = Duration::from_millis(20);

/// Returns when the node file has the floor level and the cluster-wide settings. `listen` is the client port.
pub async fn rise_to_floor(
    control: &Arc<ControlPlane>,
    config: &FormationConfig,
    listen: &[SocketAddr],
) -> io::Result<()> {
    let topology = control.replicas.stored_topology();
    let mut reporter = Reporter::telling(config.waits.clone());
    reporter.note(&describe_wait(control));
    let waits = config.waits.subscribe();
    let refusal = move || format!("LOADING Kvorum is upgrading: {}", *waits.borrow());
    // Nobody calls a lone node, so its port opens only when it serves. Scripts that wait for the port rely on that.
    let listen = if topology.nodes().len() > 1 { listen } else { &[] };
    let identity = (topology.cluster_id(), control.peers.key_state());
    let port = EarlyPort::open_for(Arc::new(RisingMember(control.clone())), identity, config, listen, refusal)?;
    let rising = async {
        while !control.replicas.stored_topology().has_risen() {
            reporter.note(&describe_wait(control));
            if let Some(op) = next_step(control) {
                failpoints::before("rise", GroupId::META.0).await;
                if let Err(error) = control.meta.propose(&op).await {
                    tracing::debug!(%error, "a step of the rise was not logged");
                }
            }
            tokio::time::sleep(STEP_INTERVAL).await;
        }
        failpoints::before("risen", GroupId::META.0).await;
    };
    let members = || control.members.clone();
    let discovery = async {
        tokio::join!(members().find_peers(config.intent.addresses.clone()), members().watch_membership());
    };
    tokio::select! {
        biased;
        () = rising => (),
        () = discovery => unreachable!("the search for peers never ends"),
    }
    // Close the port: loading the replicas may take long, and a closed port makes clients try another node.
    drop(port.stop().await);
    Ok(())
}

/// What this node has to propose, if it leads the meta group.
fn next_step(control: &ControlPlane) -> Option<MetaOp> {
    let topology = control.replicas.newest_topology();
    if !control.meta.leads() || !control.replicas.is_founded() || topology.has_risen() {
        None
    } else if topology.level() < FLOOR_LEVEL {
        Some(MetaOp::RaiseLevel { level: FLOOR_LEVEL })
    } else {
        // Under release 0.1 each node had its own settings.
        let values = control.replicas.parameters().cluster_values();
        Some(MetaOp::Configure(control.settings.config_change(ConfigSource::Upgrade, values)))
    }
}

fn describe_wait(control: &ControlPlane) -> String {
    let topology = control.replicas.newest_topology();
    let reachable = control.peers.reachable();
    let missing = topology.nodes().keys().filter(|node| !reachable.contains(node));
    let missing: Vec<String> = missing.map(|node| topology.name_of(*node)).collect();
    if topology.has_risen() {
        format!("waiting for the disk to store feature level {FLOOR_LEVEL}")
    } else if missing.is_empty() {
        format!("the cluster is rising to feature level {FLOOR_LEVEL}")
    } else {
        format!("too few of the meta group's voters run this release; missing are {}", missing.join(", "))
    }
}

struct RisingMember(Arc<ControlPlane>);

impl EarlyMember for RisingMember {
    /// § A cluster of release 0.1 has no key. Its members are told where the others are, and are not believed.
    fn answer<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Option<Result<Vec<u8>, String>>> {
        let has_key = call.proof == Proof::Key;
        let words: Vec<&[u8]> = call.words.iter().map(Vec::as_slice).collect();
        let may_ask = has_key || !self.0.peers.key_state().is_required();
        let answer = may_ask.then(|| self.0.members.answer_discovery(&words, has_key)).flatten();
        Box::pin(std::future::ready(answer))
    }
}
