//! Two nodes tell each other their ids and announced addresses, at a client port. `members/addresses.rs` uses this to
//! find peers that have moved.

use std::time::Duration;

use kvorum_group::ProposeError;
use kvorum_topology::{Address, ClusterId, MetaError, MetaOp, NodeId, NodeInfo};
use serde::{Deserialize, Serialize};

use crate::bootstrap::{Caller, JoinFailure};
use crate::plane::failure::Failure;
use crate::plane::peers::discovered_peers::Witness;
use crate::plane::peers::handle::Peers;

pub(in crate::plane) const CALL_WAIT_MAX: Duration = Duration::from_secs(1);
/// The longest DNS host name, with some slack.
const HOST_BYTES_MAX: usize = 255;

/// A node's description of itself: the argument and the answer of the call `HERE`, in postcard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Presence {
    pub cluster: ClusterId,
    node: NodeId,
    /// The address that the node announces, which may differ from the topology's.
    info: NodeInfo,
}

/// Checks that an address is well-formed, since every node will print and dial it once it is registered.
pub(in crate::plane) fn check_reachable(info: &NodeInfo) -> Result<(), JoinFailure> {
    let host = &info.host;
    let is_host = (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(|byte| byte.is_ascii_graphic());
    // § `.invalid` is reserved for members whose address is unknown: see `NodeInfo::unknown`.
    let is_reserved = host.to_ascii_lowercase().ends_with(".invalid");
    if !is_host || is_reserved || host.contains([',', '@', '"']) || info.port == 0 || info.peer_port == 0 {
        return Err(JoinFailure::Refused("the address is none that clients and peers could connect to".to_owned()));
    }
    Ok(())
}

/// Checks that the host name resolves. Otherwise the peers that have to dial this node could not, and all clients would
/// be sent a useless name. The failure may be temporary, as with a new pod's name.
pub async fn check_resolvable(info: &NodeInfo) -> Result<(), JoinFailure> {
    check_reachable(info)?;
    let found = tokio::net::lookup_host((info.host.as_str(), info.port)).await;
    found
        .map(drop)
        .map_err(|error| JoinFailure::Later(format!("{} does not resolve ({error}): check --announce-host", info.host)))
}

/// Exchanges presences with the node at `address`. `None` if it does not answer or is not in a cluster.
pub(in crate::plane) async fn call_with_presence(
    own: &Presence,
    caller: &Caller,
    address: &Address,
) -> Option<Presence> {
    call_with_presence_within(CALL_WAIT_MAX, own, caller, address).await
}

/// [`call_with_presence`] with another time limit.
pub(in crate::plane) async fn call_with_presence_within(
    wait_max: Duration,
    own: &Presence,
    caller: &Caller,
    address: &Address,
) -> Option<Presence> {
    let own = postcard::to_vec(own).expect("an address encodes");
    let answer = tokio::time::timeout(wait_max, caller.call(address, &[b"HERE", &own])).await;
    postcard::from_bytes(&answer.ok()?.ok()?.body.ok()?).ok()
}

impl Peers {
    pub(in crate::plane) fn presence(&self) -> Presence {
        let cluster = self.replicas.topology().cluster_id();
        let node = self.replicas.node();
        Presence { cluster, node, info: self.announced().clone() }
    }

    /// The id and announced address of the node that answers at a client address, which may be another name for it.
    pub(in crate::plane) async fn node_answering(&self, address: &Address) -> Option<(NodeId, Address)> {
        let found = match call_with_presence(&self.presence(), &self.caller(), address).await {
            Some(member) => member,
            None => call_with_presence(&self.presence(), &self.outside_caller(), address).await?,
        };
        self.hear_presence(&found, true);
        Some((found.node, found.info.address()))
    }

    /// Records where another node says it is. For `is_trusted`, see [`Witness`].
    pub(in crate::plane) fn hear_presence(&self, presence: &Presence, is_trusted: bool) {
        let Presence { cluster, node, info } = presence;
        let topology = self.replicas.newest_topology();
        if *cluster != topology.cluster_id() || check_reachable(info).is_err() {
            return;
        }
        self.transport.hear_address(*node, &info.host, info.peer_port);
        if topology.node(*node) != Some(info) && *node != self.replicas.node() && !topology.was_forgotten(*node) {
            self.hearsay.lock().stranger = Some(Witness { address: info.address(), is_trusted });
        }
    }

    /// Records the caller's encoded presence and returns this node's. `is_client` is true if the caller is allowed to
    /// send any command.
    pub fn exchange_presence(&self, caller: &[u8], is_client: bool) -> Result<Vec<u8>, Failure> {
        let caller = postcard::from_bytes(caller).map_err(|error| Failure(error.to_string()))?;
        self.hear_presence(&caller, is_client);
        Ok(postcard::to_vec(&self.presence()).expect("an address encodes"))
    }

    /// § Two nodes may announce the same address because one of them is misconfigured. An address that another node
    /// holds is granted only to the node that actually answers there.
    pub(in crate::plane) async fn check_address(&self, op: &MetaOp) -> Result<(), ProposeError> {
        let MetaOp::UpdateAddress { node, info } = op else { return Ok(()) };
        let address = info.address();
        let Some(holder) = self.replicas.newest_topology().node_at(&address).filter(|holder| holder != node) else {
            return Ok(());
        };
        let found = call_with_presence(&self.presence(), &self.caller(), &address).await;
        match found.filter(|found| found.node == *node && found.cluster == self.replicas.topology().cluster_id()) {
            Some(_) => Ok(()),
            None => Err(MetaError::AddressTaken { address, holder }.into()),
        }
    }
}
