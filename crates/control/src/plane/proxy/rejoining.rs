//! Brings a proxy back into its cluster: after it was forgotten while paused or cut off, or after the servers have
//! moved.
//!
//! The proxy keeps its id and its tag, so its clients stay connected. It proves the cluster key, not the password.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::select_all;
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{Address, MetaOp, NodeInfo, Topology};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::bootstrap::{JoinFailure, ProxyRequest, Reporter, WRONG_KEY};
use crate::plane::polling::wait_until;
use crate::plane::proxy::handle::Proxy;

const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The pause after an answer is longer, because the proxy then has everything that this server can give it.
const ANSWERED_PAUSE: Duration = Duration::from_secs(2);
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(3);
/// How many known servers are asked, in addition to the addresses of `--join`.
const MEMBERS_ASKED_MAX: usize = 8;
/// How long an address must reject the cluster key before it counts as part of another cluster.
const FOREIGN_AFTER: Duration = Duration::from_secs(5);
const LEAVE_WAIT_MAX: Duration = Duration::from_secs(1);

struct Search<'a> {
    proxy: &'a Proxy,
    request: ProxyRequest,
    /// The addresses of `--join`.
    listed: &'a BTreeSet<Address>,
    foreign: Mutex<BTreeSet<&'a Address>>,
}

impl Proxy {
    /// Returns only if this proxy has to start anew, with the reason.
    pub(in crate::plane) async fn keep_joined(&self, listed: &BTreeSet<Address>) -> String {
        let tag = self.replicas.topology().client_tag(self.replicas.node());
        let request = ProxyRequest { node: self.replicas.node(), port: self.peers.announced().port, tag };
        loop {
            look_until(|| !self.peers.is_joined()).await;
            let topology = self.replicas.topology();
            let members = topology.nodes().values().filter(|info| info.is_known()).take(MEMBERS_ASKED_MAX);
            let addresses: BTreeSet<Address> =
                members.map(NodeInfo::address).chain(listed.iter().cloned()).collect_tree();
            let search = Search { proxy: self, request, listed, foreign: Mutex::default() };
            let asking = select_all(addresses.iter().map(|address| Box::pin(search.keep_asking(address))));
            tokio::select! {
                (reason, ..) = asking => return reason,
                () = look_until(|| self.peers.is_joined() || self.replicas.topology().nodes() != topology.nodes()) => (),
            }
        }
    }

    /// Takes this proxy off the list as it stops. If that fails, the meta leader does so a little later.
    pub async fn leave_as_proxy(&self) {
        let op = MetaOp::ForgetProxies { nodes: [self.replicas.node()].into() };
        tokio::select! {
            _ = self.meta.propose_anywhere(&op) => (),
            // The servers close their links as they apply the entry, so the answer may never come.
            _ = wait_until(LEAVE_WAIT_MAX, || !self.peers.is_joined()) => (),
        }
    }
}

impl<'a> Search<'a> {
    async fn keep_asking(&self, address: &'a Address) -> String {
        let caller = self.proxy.peers.caller();
        let mut reporter = Reporter::default();
        let mut rejected_since = None;
        loop {
            let answer = match tokio::time::timeout(ANSWER_WAIT_MAX, self.request.send(&caller, address)).await {
                Ok(Ok(answer)) => answer.body,
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err("no answer".to_owned()),
            };
            let is_rejected = answer.as_ref().is_err_and(|text| text == WRONG_KEY);
            rejected_since = is_rejected.then(|| rejected_since.unwrap_or_else(Instant::now));
            if self.is_cluster_replaced(address, rejected_since) {
                return "the addresses of --join belong to another cluster now".to_owned();
            }
            match answer {
                Ok(bytes) => {
                    self.proxy.replicas.offer_topology(Topology::decode(&bytes).ok().as_ref());
                    tokio::time::sleep(ANSWERED_PAUSE).await;
                }
                Err(text) => {
                    if let JoinFailure::Refused(reason) = JoinFailure::of_reply(&text) {
                        return reason;
                    }
                    reporter.note(&format!("looking for the cluster at {address}: {text}"));
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// § One server that has lost its directory must not lead the proxy away from its cluster. Most addresses of
    /// `--join` have to be foreign, and no server of the old cluster may be left.
    fn is_cluster_replaced(&self, address: &'a Address, rejected_since: Option<Instant>) -> bool {
        let mut foreign = self.foreign.lock();
        if self.listed.contains(address) && rejected_since.is_some_and(|since| since.elapsed() > FOREIGN_AFTER) {
            foreign.insert(address);
        } else {
            foreign.remove(address);
        }
        2 * foreign.len() > self.listed.len() && self.proxy.peers.linked_server_count() == 0
    }
}

async fn look_until(condition: impl Fn() -> bool) {
    loop {
        tokio::time::sleep(until_tick(LOOK_INTERVAL)).await;
        if condition() {
            return;
        }
    }
}
