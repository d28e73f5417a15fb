//! A cluster *claims* a lone node that runs at the address of a missing member, as when that member has lost its disk
//! and was started without `--join`. Clients would take that node for the member. `reports/splits.rs` records the claim
//! at the lone node, and `node/strangers.rs` acts on it.
//!
//! § A claim is believed only from a caller that could also send `CLUSTER MEET`, and never by a node that has peers.
//!
//! § The lone node has no cluster key, so a claim proves the password, as `add-node` does. It is sent only to an
//! address in the topology, and only after that address has rejected the key.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_command::WireError;
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::Address;

use crate::bootstrap::{Caller, WRONG_KEY};
use crate::plane::members::handle::Members;
use crate::plane::peers::CALL_ANSWER_WAIT_MAX;

/// The first word of the call. The second is the caller's client address.
pub const CLAIM: &[u8] = b"CLAIM";
/// How long a node that has just founded a cluster alone keeps its clients waiting. § A cluster must call or dial
/// within this time, so it spans several intervals.
pub const CLAIM_WAIT: Duration = CALL_INTERVAL.saturating_mul(5);

const CALL_INTERVAL: Duration = Duration::from_millis(100);
/// Only the connected members with the lowest ids call, so that a large cluster does not flood the address.
const CALLER_COUNT: usize = 2;

impl Members {
    /// Runs until aborted.
    pub async fn claim_addresses(self: Arc<Self>) {
        loop {
            let addresses = self.addresses_to_claim();
            let changed = async {
                while self.addresses_to_claim() == addresses {
                    tokio::time::sleep(until_tick(CALL_INTERVAL)).await;
                }
            };
            tokio::select! {
                () = changed => (),
                _ = join_all(addresses.iter().map(|address| self.keep_claiming(address))), if !addresses.is_empty() => (),
            }
        }
    }

    fn addresses_to_claim(&self) -> BTreeSet<Address> {
        let topology = self.replicas.newest_topology();
        let reachable = self.peers.reachable();
        let is_caller = reachable.iter().take(CALLER_COUNT).any(|node| *node == self.replicas.node());
        if !is_caller {
            return BTreeSet::new();
        }
        let missing = topology.nodes().iter().filter(|(node, info)| !reachable.contains(node) && info.is_known());
        missing.map(|(_, info)| info.address()).collect_tree()
    }

    async fn keep_claiming(&self, address: &Address) {
        let own = self.peers.address().to_string();
        let claim = [CLAIM, own.as_bytes()];
        loop {
            if refusal_of(&self.peers.caller(), address, &[b"PROBE"]).await.as_deref() == Some(WRONG_KEY) {
                let caller = self.peers.outside_caller();
                // The password may have been lost with the disk. The node then cannot rejoin, but must stop serving.
                if refusal_of(&caller, address, &claim).await == Some(WireError::AuthWithoutPassword.to_string()) {
                    refusal_of(&Caller { password: None, ..caller }, address, &claim).await;
                }
            }
            tokio::time::sleep(CALL_INTERVAL).await;
        }
    }
}

/// Makes a call, and returns the text of its error reply if it gets one.
async fn refusal_of(caller: &Caller, address: &Address, words: &[&[u8]]) -> Option<String> {
    tokio::time::timeout(CALL_ANSWER_WAIT_MAX, caller.call(address, words)).await.ok()?.ok()?.body.err()
}
