//! The load of each slot, which the scheduler balances between groups.
//!
//! Requests are sampled: a whole batch is credited to the slot of one of its requests. That costs one addition and is
//! correct on average.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_protocol::slot::{SLOT_COUNT, Slot};
use kvorum_raft::Ask;
use kvorum_topology::{Fullness, GroupId, NodeId};
use serde::{Deserialize, Serialize};

use crate::plane::reports::handle::Reports;

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);
/// How many slots, of sixteen buckets each, are measured before yielding to other tasks.
const SLOTS_AT_ONCE: usize = 16;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotLoad {
    /// The size of the slot's keys and values.
    pub bytes: u64,
    /// The requests counted so far by the process that `counter` identifies.
    pub requests: u64,
    /// A random id of the counting process, drawn anew at every start.
    pub counter: u64,
}

impl Reports {
    /// The loads of all slots. `None` if a leader does not answer or a slot is changing owner.
    pub async fn slot_loads(&self) -> Option<BTreeMap<Slot, SlotLoad>> {
        self.owned_slot_loads().await.filter(|loads| loads.len() == SLOT_COUNT)
    }

    /// The loads of all slots except those that are changing owner. `None` if a leader does not answer.
    pub async fn owned_slot_loads(&self) -> Option<BTreeMap<Slot, SlotLoad>> {
        let topology = self.replicas.topology();
        let hints = self.routes.hints();
        let leaders: Option<BTreeSet<NodeId>> =
            topology.groups().keys().map(|group| hints.leader(*group).map(|leader| leader.node)).collect();
        let mut loads = self.slot_loads_here().await;
        let others = leaders?.into_iter().filter(|node| *node != self.replicas.node());
        for answer in join_all(others.map(|node| self.ask_slot_loads(node))).await {
            loads.extend(answer?);
        }
        Some(loads)
    }

    /// Whether a node refuses writes for lack of memory, or soon may.
    pub async fn is_any_node_nearly_full(&self) -> bool {
        let conditions = self.ask_all_nodes(Ask::Condition, self.own_condition()).await;
        conditions.values().any(|condition| condition.fullness >= Fullness::NearlyFull)
    }

    pub(in crate::plane) async fn encoded_slot_loads(&self) -> Vec<u8> {
        postcard::to_vec(&self.slot_loads_here().await).expect("numbers encode")
    }

    /// Each slot's requests per second, as measured by the meta leader. `None` if it has no figures yet or does not
    /// answer.
    pub async fn slot_rates(&self) -> Option<Vec<f64>> {
        if self.meta.leads() {
            return self.routes.slot_requests().rates.lock().clone();
        }
        let leader = self.routes.hints().leader(GroupId::META)?;
        let answer = self.peers.ask(leader.node, Ask::SlotRates, &[], ANSWER_WAIT_MAX).await.ok()?;
        let rates: Vec<f64> = postcard::from_bytes::<Option<_>>(&answer).ok()??;
        let sound = rates.len() == SLOT_COUNT && rates.iter().all(|rate| rate.is_finite() && *rate >= 0.0);
        sound.then_some(rates)
    }

    /// Copies the meta leader's rates if this node is a meta voter, and so may be the next leader.
    pub async fn copy_slot_rates(&self) {
        let own = self.replicas.topology().meta_replica_on(self.replicas.node());
        if own.is_some_and(|own| self.meta.membership().voters.contains(&own))
            && let Some(rates) = self.slot_rates().await
        {
            self.routes.slot_requests().note_rates(&rates);
        }
    }

    pub(in crate::plane) fn encoded_slot_rates(&self) -> Vec<u8> {
        let rates = if self.meta.leads() { self.routes.slot_requests().rates.lock().clone() } else { None };
        postcard::to_vec(&rates).expect("numbers encode")
    }

    async fn slot_loads_here(&self) -> BTreeMap<Slot, SlotLoad> {
        let mut loads = BTreeMap::new();
        for group in self.replicas.led_groups() {
            let owned: Vec<Slot> = Slot::all().filter(|slot| group.keyspace().owns(*slot)).collect();
            for slots in owned.chunks(SLOTS_AT_ONCE) {
                group.await_wide_entry().await;
                for slot in slots {
                    let (_, bytes) = group.keyspace().slot_size(*slot);
                    let requests = self.routes.slot_requests();
                    let load = SlotLoad { bytes, requests: requests.of(*slot), counter: requests.counter };
                    loads.insert(*slot, load);
                }
                tokio::task::yield_now().await;
            }
        }
        loads
    }

    async fn ask_slot_loads(&self, node: NodeId) -> Option<BTreeMap<Slot, SlotLoad>> {
        let answer = self.peers.ask(node, Ask::SlotLoads, &[], ANSWER_WAIT_MAX).await.ok()?;
        let loads: BTreeMap<Slot, SlotLoad> = postcard::from_bytes(&answer).ok()?;
        loads.keys().all(|slot| slot.index() < SLOT_COUNT).then_some(loads)
    }
}
