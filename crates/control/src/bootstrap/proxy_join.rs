//! How a proxy asks to be listed, at the client ports of servers. `plane/members/roster.rs` answers.

use std::time::Duration;

use futures_util::future::{select_all, select_ok};
use kvorum_raft::check_running_level;
use kvorum_topology::{Address, ClientTag, ClusterKey, KeyState, NodeId, Topology};
use serde::{Deserialize, Serialize};

use super::formation::is_about_password;
use super::{ASK_TERMS, FormationConfig, JoinFailure, Reporter, Terms};
use crate::bootstrap::calls::{Answer, Caller, NOT_KVORUM};

/// Longer than a server tries to log the request, so that its reason for a failure arrives.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// After one server's refusal, the others have this long to admit the proxy, since passwords differ during a change.
const OTHERS_WAIT_MAX: Duration = Duration::from_secs(5);
/// The prefixes of the errors that only an operator can fix.
const REFUSALS: [&str; 3] = ["NOPERM", "DENIED", NOT_KVORUM];

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ProxyRequest {
    pub node: NodeId,
    /// The proxy's client port, or 0 if it has only a Unix socket.
    pub port: u16,
    /// The proxy's previous tag, if it is rejoining.
    pub tag: Option<ClientTag>,
}

/// What a proxy starts with.
pub struct ProxyWelcome {
    pub node: NodeId,
    /// A topology that lists the proxy.
    pub topology: Topology,
    pub key: ClusterKey,
    /// The greatest `election-timeout-max-ms` among the servers.
    pub election_timeout_ms: Option<u32>,
}

impl ProxyRequest {
    /// The first word of the call.
    pub const WORD: &[u8] = b"PROXY";

    /// On success the answer's body is a topology that lists the proxy.
    pub(crate) async fn send(self, caller: &Caller, address: &Address) -> std::io::Result<Answer> {
        caller.call(address, &[Self::WORD, &postcard::to_vec(&self).expect("numbers encode")]).await
    }
}

/// Asks all the given servers concurrently, until one admits a new proxy. A refusal counts only if none admits it.
pub async fn join_as_proxy(config: &FormationConfig) -> Result<ProxyWelcome, String> {
    let request = ProxyRequest { node: NodeId::random_proxy(), port: config.info.port, tag: None };
    let caller = config.caller(KeyState::Missing);
    let keep_asking = async |address: &Address| {
        let mut reporter = Reporter::default();
        loop {
            let reason = match tokio::time::timeout(ANSWER_WAIT_MAX, ask(request, &caller, address)).await {
                Ok(Ok(welcome)) => return Ok(welcome),
                Ok(Err(JoinFailure::Refused(reason))) => return Err(format!("cannot join at {address}: {reason}")),
                Ok(Err(JoinFailure::Later(reason))) => reason,
                Err(_) => "no answer".to_owned(),
            };
            let text = format!("waiting for {address}: {reason}");
            reporter.note(&text);
            config.waits.send_replace(text);
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    match select_all(config.intent.addresses.iter().map(|address| Box::pin(keep_asking(address)))).await {
        (Err(refusal), _, others) if !others.is_empty() => {
            match tokio::time::timeout(OTHERS_WAIT_MAX, select_ok(others)).await {
                Ok(Ok((welcome, _))) => Ok(welcome),
                Ok(Err(_)) | Err(_) => Err(refusal),
            }
        }
        (first, ..) => first,
    }
}

async fn ask(request: ProxyRequest, caller: &Caller, address: &Address) -> Result<ProxyWelcome, JoinFailure> {
    let terms = caller.call(address, &ASK_TERMS).await.map_err(JoinFailure::later)?.body.map_err(failure_of)?;
    let terms: Terms = postcard::from_bytes(&terms).map_err(JoinFailure::later)?;
    check_running_level(terms.level).map_err(JoinFailure::Refused)?;
    let Answer { body, key } = request.send(caller, address).await.map_err(JoinFailure::later)?;
    let topology = Topology::decode(&body.map_err(failure_of)?).map_err(JoinFailure::later)?;
    let key = key.ok_or_else(|| JoinFailure::later("the answer lacks the cluster key"))?;
    Ok(ProxyWelcome { node: request.node, topology, key, election_timeout_ms: terms.election_timeouts.last().copied() })
}

/// What a server's error reply means.
fn failure_of(text: String) -> JoinFailure {
    if let refusal @ JoinFailure::Refused(_) = JoinFailure::of_reply(&text) {
        refusal
    } else if is_about_password(&text) {
        JoinFailure::Refused(format!("give the proxy the same --requirepass as the servers ({text})"))
    } else if REFUSALS.iter().any(|start| text.starts_with(start)) {
        JoinFailure::Refused(text)
    } else {
        JoinFailure::Later(text)
    }
}
