//! Finds nodes that run at a different address from the one in the topology, and updates the topology.
//!
//! While a node has no connection to a peer, it calls other nodes at their client ports, and the two sides exchange
//! their ids and addresses. It calls the peers' registered addresses, its own registered address (where another node
//! may now run), and the addresses that the operator listed. Either side then dials by the usual rules.
//!
//! § An address learned this way is only another place to dial. The peer handshake checks who answers there. Clients
//! are routed by the topology alone, which only the meta group changes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use serde::{Deserialize, Serialize};

use crate::bootstrap::Caller;
use crate::bootstrap::Reporter;
use crate::cluster::{Address, ClusterId, MetaError, MetaOp, NodeId, NodeInfo, Topology};
use crate::raft::{Membership, NodeRecord, ProposeError, inquire};
use crate::replication::discovered_peers::Witness;
use crate::replication::handle::Replication;
use crate::tls::Tls;

const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection that has been down for less than this will most likely recover without a search.
const MISSING_AFTER: Duration = Duration::from_millis(500);
const SEARCH_PAUSE_MIN: Duration = Duration::from_millis(500);
/// The pause grows to this while the same peers stay missing. A peer that starts announces itself at once.
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(5);
const LISTED_WAIT_MAX: Duration = Duration::from_secs(600);
const CALL_WAIT_MAX: Duration = Duration::from_secs(1);
const CALLS_AT_ONCE: usize = 64;
/// The longest DNS host name, with some slack.
const HOST_BYTES_MAX: usize = 255;

/// A node's description of itself: the argument and the answer of `CLUSTER KVORUM HERE`, in postcard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Presence {
    cluster: ClusterId,
    node: NodeId,
    /// The address that the node announces, which may differ from the topology's.
    info: NodeInfo,
}

/// Checks that an address is well-formed, since every node will print and dial it once it is registered.
pub(super) fn check_reachable(info: &NodeInfo) -> Result<(), String> {
    let host = &info.host;
    let is_host = (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(|byte| byte.is_ascii_graphic());
    // § `.invalid` is reserved for members whose address is unknown: see `NodeInfo::unknown`.
    let is_reserved = host.to_ascii_lowercase().ends_with(".invalid");
    if !is_host || is_reserved || host.contains([',', '@', '"']) || info.port == 0 || info.peer_port == 0 {
        return Err("refused: the address is none that clients and peers could connect to".to_owned());
    }
    Ok(())
}

/// Requires that both nodes announce a loopback address or that neither does, since 127.0.0.1 means a different machine
/// on every host.
pub(super) fn check_same_side(newcomer: &NodeInfo, own: &NodeInfo) -> Result<(), String> {
    let is_loopback = |info: &NodeInfo| info.host.parse::<IpAddr>().ok().map(|ip| ip.is_loopback());
    let (Some(new), Some(known)) = (is_loopback(newcomer), is_loopback(own)) else { return Ok(()) };
    if new == known {
        return Ok(());
    }
    let (far, near) = if new { (own, newcomer) } else { (newcomer, own) };
    Err(format!(
        "refused: {} could not reach {}: start the node there with --announce-host and the address at which the others reach it",
        far.address(),
        near.address()
    ))
}

/// Checks that the host name resolves. Otherwise the peers that have to dial this node could not, and all clients would
/// be sent a useless name. The failure may be temporary, as with a new pod's name.
pub async fn check_name(info: &NodeInfo) -> Result<(), String> {
    check_reachable(info)?;
    let found = tokio::net::lookup_host((info.host.as_str(), info.port)).await;
    found.map(drop).map_err(|error| format!("{} does not resolve ({error}): check --announce-host", info.host))
}

/// Fails if this node is already running, either at the address in this directory's topology or at the address that a
/// peer has registered for it. Call this before the node starts listening.
///
/// § A copy of a data directory has the original node's id, and so does a directory that was left behind when a node
/// moved. Running beside the original, the copy would vote and acknowledge as the same replicas, and each process would
/// lack what the other had promised. If the original does not answer, a copy cannot be told from a node that has moved.
pub async fn check_no_copy(record: &NodeRecord) -> Result<(), String> {
    check_no_copy_over(&Tls::default(), record).await
}

/// [`check_no_copy`] for a node that may use TLS.
pub async fn check_no_copy_over(tls: &Tls, record: &NodeRecord) -> Result<(), String> {
    let (Membership::Member { topology, .. }, Some(info)) = (&record.membership, record.info()) else { return Ok(()) };
    let (cluster, own) = (topology.cluster_id(), record.node);
    let peer_address = |info: &NodeInfo| Address { host: info.host.clone(), port: info.peer_port };
    let ask = |expected: NodeId, at: Address| async move {
        let inquiry = async {
            let mut stream = tls.connect(&at.host, at.port).await.ok()?;
            inquire(&mut stream, record.key.map(|key| (key, expected)), cluster, own).await
        };
        tokio::time::timeout(CALL_WAIT_MAX, inquiry).await.ok()?
    };
    let peers = topology.nodes().iter().filter(|(node, peer)| **node != own && peer.is_known());
    let asked: FuturesUnordered<_> =
        peers.take(CALLS_AT_ONCE).map(|(node, peer)| ask(*node, peer_address(peer))).collect();
    // Take the first answer, so that a hung peer does not delay the start.
    let told = asked.filter_map(|answer| std::future::ready(answer.and_then(|(_, told)| told))).next().await;
    for address in told.into_iter().chain([peer_address(info)]).collect::<BTreeSet<_>>() {
        if ask(own, address.clone()).await.is_some_and(|(found, _)| found == own) {
            return Err(format!(
                "node {own} runs already, at peer address {address}, and this data directory is a copy of its own: start a further node with an empty directory and --join"
            ));
        }
    }
    Ok(())
}

/// Proposes this node's current address whenever the topology has a different one. Runs until aborted, because another
/// node may take over the registered address later.
pub async fn announce_address(replication: Arc<Replication>) {
    let mut topologies = replication.newest_topologies();
    let (node, info) = (replication.node(), replication.announced().clone());
    let op = MetaOp::UpdateAddress { node, info: info.clone() };
    let mut reporter = Reporter::default();
    loop {
        let differs = |topology: &Topology| topology.node(node).is_some_and(|known| *known != info);
        // The sender is gone when the node stops.
        if topologies.wait_for(|topology| topology.as_deref().is_some_and(differs)).await.is_err() {
            return;
        }
        let registered = async {
            check_name(&info).await?;
            replication.propose_anywhere(&op).await
        };
        if let Err(error) = registered.await {
            reporter.note(&format!("this node's new address {} is not registered yet: {error}", info.address()));
        }
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;
    }
}

/// Exchanges addresses with other nodes while some peers have no connection. `listed` holds the client addresses that
/// the operator has configured. Runs until aborted.
pub async fn find_peers(replication: Arc<Replication>, listed: BTreeSet<Address>) {
    tokio::join!(warn_of_other_clusters(&replication, &listed), search(&replication, &listed));
}

async fn search(replication: &Replication, listed: &BTreeSet<Address>) {
    let (mut missing, mut pause) = (BTreeSet::new(), SEARCH_PAUSE_MIN);
    loop {
        tokio::time::sleep(pause).await;
        let now = replication.missing_peers();
        pause = if now == missing { (pause * 2).min(SEARCH_PAUSE_MAX) } else { SEARCH_PAUSE_MIN };
        missing = now;
        if missing.is_empty() {
            pause = SEARCH_PAUSE_MIN;
            continue;
        }
        let (own, caller) = (replication.presence(), replication.caller());
        let places: Vec<Address> = replication.places_to_ask(&missing, listed).into_iter().collect();
        for some in places.chunks(CALLS_AT_ONCE) {
            let found = join_all(some.iter().map(|address| call(&own, &caller, address))).await;
            for (address, presence) in some.iter().zip(found).filter_map(|(address, found)| Some((address, found?))) {
                let is_named = listed.contains(address) || replication.newest_topology().node_at(address).is_some();
                let is_trusted = is_named || replication.hearsay.lock().is_trusted;
                replication.hear_presence(&presence, is_trusted);
            }
        }
    }
}

/// Logs an error if a listed address belongs to another cluster. A node that was once started with no directory and no
/// list has founded its own cluster, and giving it the list later does not bring it back. Each listed non-member is
/// asked until it answers, since it may start late, but only for `LISTED_WAIT_MAX`, since it may have been removed.
async fn warn_of_other_clusters(replication: &Replication, listed: &BTreeSet<Address>) {
    let (mut unheard, mut pause) = (Vec::from_iter(listed), SEARCH_PAUSE_MIN);
    let began = tokio::time::Instant::now();
    while !unheard.is_empty() && began.elapsed() < LISTED_WAIT_MAX {
        let own = replication.presence();
        let caller = replication.outside_caller();
        let topology = replication.newest_topology();
        for address in std::mem::take(&mut unheard).into_iter().filter(|address| topology.node_at(address).is_none()) {
            match call(&own, &caller, address).await {
                Some(found) if found.cluster != own.cluster => tracing::error!(
                    "{address}, which this node was started with, is in another cluster than this node. What clients write here does not \
                     reach it. If this node belongs there, stop it, move its data directory away and start it with the same flags"
                ),
                Some(_) => (),
                None => unheard.push(address),
            }
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(SEARCH_PAUSE_MAX);
    }
}

/// Exchanges presences with the node at `address`. `None` if it does not answer or is not in a cluster.
async fn call(own: &Presence, caller: &Caller, address: &Address) -> Option<Presence> {
    let own = postcard::to_stdvec(own).expect("an address encodes");
    let answer = tokio::time::timeout(CALL_WAIT_MAX, caller.call(address, &[b"HERE", &own])).await;
    postcard::from_bytes(&answer.ok()?.ok()?.body.ok()?).ok()
}

impl Replication {
    fn presence(&self) -> Presence {
        let (cluster, node) = (self.topology().cluster_id(), self.node());
        Presence { cluster, node, info: self.announced().clone() }
    }

    /// The id and announced address of the node that answers at a client address, which may be another name for it.
    pub(super) async fn node_answering(&self, address: &Address) -> Option<(NodeId, Address)> {
        let found = match call(&self.presence(), &self.caller(), address).await {
            Some(member) => member,
            None => call(&self.presence(), &self.outside_caller(), address).await?,
        };
        self.hear_presence(&found, true);
        Some((found.node, found.info.address()))
    }

    fn missing_peers(&self) -> BTreeSet<NodeId> {
        let peers = self.peers().into_iter();
        peers.filter(|peer| peer.lost_for.is_some_and(|lost| lost > MISSING_AFTER)).map(|peer| peer.node).collect()
    }

    fn places_to_ask(&self, missing: &BTreeSet<NodeId>, listed: &BTreeSet<Address>) -> BTreeSet<Address> {
        let (topology, own) = (self.newest_topology(), self.node());
        let registered = missing.iter().chain([&own]).filter_map(|node| topology.node(*node));
        let known = registered.filter(|info| info.is_known()).map(NodeInfo::address);
        let mut places: BTreeSet<Address> = known.chain(listed.iter().cloned()).collect();
        places.extend(self.hearsay.lock().addresses());
        places.remove(&self.announced().address());
        places
    }

    /// Records where another node says it is. For `is_trusted`, see [`Witness`].
    fn hear_presence(&self, presence: &Presence, is_trusted: bool) {
        let Presence { cluster, node, info } = presence;
        let topology = self.newest_topology();
        if *cluster != topology.cluster_id() || check_reachable(info).is_err() {
            return;
        }
        self.hear_address(*node, info);
        if topology.node(*node) != Some(info) && *node != self.node() && !topology.was_forgotten(*node) {
            self.hearsay.lock().stranger = Some(Witness { address: info.address(), is_trusted });
        }
    }

    /// Records the caller's encoded presence and returns this node's. `is_client` is true if the caller is allowed to
    /// send any command.
    pub fn exchange_presence(&self, caller: &[u8], is_client: bool) -> Result<Vec<u8>, String> {
        let caller = postcard::from_bytes(caller).map_err(|error| error.to_string())?;
        self.hear_presence(&caller, is_client);
        Ok(postcard::to_stdvec(&self.presence()).expect("an address encodes"))
    }

    /// § Two nodes may announce the same address because one of them is misconfigured. An address that another node
    /// holds is granted only to the node that actually answers there.
    pub(super) async fn check_address(&self, op: &MetaOp) -> Result<(), ProposeError> {
        let MetaOp::UpdateAddress { node, info } = op else { return Ok(()) };
        let address = info.address();
        let Some(holder) = self.newest_topology().node_at(&address).filter(|holder| holder != node) else {
            return Ok(());
        };
        let found = call(&self.presence(), &self.caller(), &address).await;
        match found.filter(|found| found.node == *node && found.cluster == self.topology().cluster_id()) {
            Some(_) => Ok(()),
            None => Err(MetaError::AddressTaken { address, holder }.into()),
        }
    }
}
