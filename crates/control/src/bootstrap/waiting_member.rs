//! A member that may have lost acknowledged entries, while it waits at its start (`power_loss.rs`, `damaged_tail/`).
//! It answers the other members at its client port, and can ask them to take it in as a new member.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use kvorum_raft::{NodeRecord, Recovered};
use kvorum_runtime::collections::CollectTree;
use kvorum_topology::{Address, GroupId, KeyState, MetaOp, NodeId, NodeInfo, Topology, WantedSettings};

use crate::bootstrap::calls::{Call, Proof};
use crate::bootstrap::early_answers::EarlyMember;
use crate::bootstrap::early_port::EarlyPort;
use crate::bootstrap::formation::{FormationError, Newcomer, join};
use crate::bootstrap::join_failure::JoinFailure;
use crate::bootstrap::log_witness::{LogQuestion, LogWitness};
use crate::bootstrap::settings::FormationConfig;

pub(super) struct WaitingMember {
    pub witness: LogWitness,
    config: FormationConfig,
    key: KeyState,
    /// The id under which this node asks to join.
    successor: NodeId,
}

/// The outcome of asking to join.
pub(super) enum Rejoining {
    Admitted(Box<NodeRecord>),
    /// Each member's reason.
    Later(Vec<String>),
}

impl WaitingMember {
    pub fn new(witness: LogWitness, config: &FormationConfig, key: KeyState) -> Arc<Self> {
        Arc::new(Self { witness, config: config.clone(), key, successor: NodeId::random() })
    }

    /// Opens the client port. Clients get the error that `refusal` returns.
    pub fn open_port(
        self: &Arc<Self>,
        listen: &[SocketAddr],
        refusal: impl Fn() -> String + Send + Sync + 'static,
    ) -> io::Result<EarlyPort> {
        EarlyPort::open_for(self.clone(), (self.witness.topology.cluster_id(), self.key), &self.config, listen, refusal)
    }

    /// Answers only a caller that has proved the cluster key.
    async fn answer_call(&self, call: &Call) -> Option<Result<Vec<u8>, String>> {
        let ([word, argument], Proof::Key) = (&call.words[..], call.proof) else { return None };
        // A member that has moved looks for this node, and says where it is.
        if word == b"HERE"
            && let Ok(caller) = postcard::from_bytes(argument)
        {
            self.witness.note_caller(&caller);
        }
        if word != LogQuestion::WORD {
            return None;
        }
        Some(self.witness.answer(argument).await.map_err(|reason| format!("ERR {reason}")))
    }

    /// Where the other members of `topology` may be.
    pub fn places(&self, topology: &Topology) -> BTreeSet<Address> {
        let registered = topology.nodes().values().filter(|info| info.is_known()).map(NodeInfo::address);
        let mut places: BTreeSet<Address> = registered.collect_tree();
        places.extend(self.config.intent.addresses.iter().cloned());
        places.extend(self.witness.callers.lock().values().cloned());
        places.remove(&self.config.info.address());
        places
    }

    /// Asks the members at `places` to take this node in under a new id, in place of the replicas that it has.
    pub async fn rejoin(&self, recovered: &Recovered, places: &BTreeSet<Address>) -> Result<Rejoining, FormationError> {
        let config = &self.config;
        let founded = self.witness.topology.settings();
        let settings =
            WantedSettings { groups: founded.groups, replicas: Some(founded.replicas), ..config.intent.settings };
        let op = MetaOp::Join { node: self.successor, info: config.info.clone(), settings };
        let mut reasons = Vec::new();
        for address in places {
            match join(&op, Newcomer::Returning, &held(recovered), config, self.key, address).await {
                Ok((topology, key)) => {
                    return Ok(Rejoining::Admitted(Box::new(NodeRecord::of_joiner(self.successor, topology, key))));
                }
                Err(JoinFailure::Refused(reason)) => return Err(FormationError::Refused(reason)),
                Err(JoinFailure::Later(reason)) => reasons.push(format!("{address}: {reason}")),
            }
        }
        Ok(Rejoining::Later(reasons))
    }
}

impl EarlyMember for WaitingMember {
    fn answer<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Option<Result<Vec<u8>, String>>> {
        Box::pin(self.answer_call(call))
    }
}

/// The data groups in which this node may have acknowledged entries. § A group with no entries here is left out,
/// because its first entry is a membership, which is synced before anything is acknowledged. The meta group is left out
/// because it has to commit the node's join anyway.
pub fn held(recovered: &Recovered) -> BTreeSet<GroupId> {
    let with_entries = recovered.replicas.iter().filter(|(_, last)| last.is_some());
    with_entries.map(|((group, _), _)| *group).filter(|group| *group != GroupId::META).collect_tree()
}
