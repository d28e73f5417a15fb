//! The methods and functions that releases 0.1 to 0.3 made public. Each only calls a part, where it is described.
//!
//! Our own code calls the parts. The attribute on the `impl` makes clippy enforce that in every crate.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use kvorum_config::Storage;
use kvorum_config::tls::Tls;
use kvorum_group::{Group, Heir, Observer, ProposeError};
use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_raft::{ChangeError, Channel, MembershipStatus, NodeLog, PeerState, Records, Space};
use kvorum_runtime::metrics::NodeMetrics;
use kvorum_topology::{
    Absent, Address, ClusterStatus, ConfigChange, ConfigSource, ConfigValues, Event, FileRecord, GroupCount, GroupId,
    Hints, KeyState, Libraries, LibraryEdit, MetaOp, MetaOutcome, Move, MoveId, NodeId, NodeInfo, NodeMemory, Repeat,
    ReplicaId, StoredUsers, Topology, UserEdits,
};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::bootstrap::Newcomer;
use crate::plane::gauges::sample_metrics;
use crate::plane::members::ReplicaReport;
use crate::plane::moves::AwaitedSnapshot;
use crate::plane::parts::ControlPlane;
use crate::plane::peers::{Question, check_resolvable};
use crate::plane::reports::{LedGroup, SlotLoad};
use crate::plane::routes::{Route, SlotRequests};
use crate::plane::settings::{ConfigureError, LibraryFailure, UserFailure};

/// Defines methods that each call the method of the same name on one part.
macro_rules! forward {
    (async $part:ident: $($name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(pub async fn $name(&self, $($argument: $type),*) $(-> $result)? {
            self.$part.$name($($argument),*).await
        })*
    };
    ($part:ident: $($name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(pub fn $name(&self, $($argument: $type),*) $(-> $result)? {
            self.$part.$name($($argument),*)
        })*
    };
}

#[cfg_attr(clippy, deprecated = "inside Kvorum, call the part")]
impl ControlPlane {
    forward! { replicas:
        node() -> NodeId;
        topology() -> Arc<Topology>;
        newest_topology() -> Arc<Topology>;
        newest_topologies() -> watch::Receiver<Option<Arc<Topology>>>;
        events() -> VecDeque<Event>;
        groups() -> Vec<Arc<Group>>;
        group(group: GroupId) -> Option<Arc<Group>>;
        led_groups() -> Vec<Arc<Group>>;
        set_observer(observer: Weak<dyn Observer>);
        space() -> &Arc<Space>;
        is_founded() -> bool;
        memory() -> NodeMemory;
        log_memory_bytes() -> u64;
    }
    forward! { routes:
        hints() -> Arc<Hints>;
        changes() -> watch::Receiver<u64>;
        version() -> u64;
        route(key_slot: KeySlot) -> Route;
        follower_of(key_slot: KeySlot) -> Option<Arc<Group>>;
        route_group(group: GroupId) -> Route;
        leader_of(key_slot: KeySlot) -> Option<NodeId>;
        leader_of_group(group: GroupId) -> Option<NodeId>;
        slot_requests() -> &SlotRequests;
        has_served(slot: Slot) -> bool;
        is_led(group: GroupId) -> bool;
        is_formed() -> bool;
    }
    forward! { peers:
        tls() -> &Tls;
        address() -> Address;
        send_record(node: NodeId, parts: &[&[u8]]) -> bool;
        open_channel(node: NodeId) -> Option<Channel>;
        announce_departure();
        reachable() -> BTreeSet<NodeId>;
        cuts() -> BTreeSet<(NodeId, NodeId)>;
        next_level() -> Option<u16>;
        absent() -> Absent;
        key_state() -> KeyState;
        server_questions() -> mpsc::Receiver<Question>;
        responsive_peers() -> Vec<NodeId>;
    }
    forward! { async peers:
        published() -> Records;
        accept_channel() -> Channel;
        retire_channels();
        wait_for_level_rise(deadline: Instant);
        ask_server(node: NodeId, body: &[u8], wait_max: Duration) -> Option<Bytes>;
    }
    forward! { async meta:
        propose(op: &MetaOp) -> Result<MetaOutcome, ProposeError>;
        add_learner(group: GroupId, replica: ReplicaId, node: NodeId) -> Result<(), ChangeError>;
        change_voters(group: GroupId, voters: &BTreeSet<ReplicaId>) -> Result<(), ChangeError>;
        remove_learners(group: GroupId, gone: &BTreeSet<ReplicaId>) -> Result<(), ChangeError>;
    }
    forward! { settings:
        config_change(source: ConfigSource, values: ConfigValues) -> ConfigChange;
        start_config(flags: Option<ConfigChange>);
        libraries_blocking() -> Arc<Libraries>;
    }
    forward! { async settings:
        catch_up_config();
        wait_for_flags() -> Result<(), ConfigureError>;
        configure(values: ConfigValues) -> Result<(), ConfigureError>;
        libraries() -> Arc<Libraries>;
        change_libraries(edit: LibraryEdit, repeat: Repeat) -> Result<(), LibraryFailure>;
        users() -> Arc<StoredUsers>;
    }
    forward! { async reports:
        slot_loads() -> Option<BTreeMap<Slot, SlotLoad>>;
        owned_slot_loads() -> Option<BTreeMap<Slot, SlotLoad>>;
        slot_rates() -> Option<Vec<f64>>;
        copy_slot_rates();
        status() -> ClusterStatus;
        led_everywhere() -> BTreeMap<GroupId, LedGroup>;
    }
    forward! { async moves:
        hand_over_leadership(deadline: Instant);
        prepare_for_replica(group: &Group, awaited: &mut Option<AwaitedSnapshot>) -> bool;
    }
    forward! { async members:
        removed();
        survey_replicas() -> BTreeMap<ReplicaId, ReplicaReport>;
        lacks_acknowledged(log: &NodeLog) -> bool;
        rolled_back();
    }
    forward! { members:
        terms() -> Vec<u8>;
        standing_of(cluster: &[u8], node: &[u8]) -> &'static str;
        encoded_members() -> Vec<u8>;
        probe() -> Vec<u8>;
        accept_rollback();
    }

    pub fn exchange_presence(&self, caller: &[u8], is_client: bool) -> Result<Vec<u8>, String> {
        self.peers.exchange_presence(caller, is_client).map_err(|error| error.to_string())
    }

    pub fn publish(&self, parts: &[&[u8]], is_for: impl Fn(NodeId) -> bool) {
        self.peers.publish(parts, is_for)
    }

    pub fn peers(&self) -> Vec<PeerState> {
        self.peers.states()
    }

    pub fn leads_meta(&self) -> bool {
        self.meta.leads()
    }

    pub fn meta_membership(&self) -> MembershipStatus {
        self.meta.membership()
    }

    pub fn membership(&self, group: &Group) -> MembershipStatus {
        group.membership()
    }

    pub async fn propose_anywhere(&self, op: &MetaOp) -> Result<(), String> {
        self.meta.propose_anywhere(op).await.map_err(|error| error.to_string())
    }

    pub async fn commit_flags(&self, record: impl Future<Output = ()>) {
        self.settings.commit_flags(record).await;
    }

    pub async fn roll_out_key(self: Arc<Self>) {
        self.settings.clone().roll_out_key().await;
    }

    pub async fn change_users<E: From<UserFailure>>(
        &self,
        file: Option<FileRecord>,
        plan: impl Fn(&StoredUsers) -> Result<UserEdits, E>,
    ) -> Result<Arc<StoredUsers>, E> {
        self.settings.change_users(file, plan).await
    }

    pub async fn hand_over(&self, group: Arc<Group>, deadline: Instant, suits: impl Fn(&Heir) -> bool) {
        self.moves.hand_over(group, deadline, suits).await
    }

    pub async fn hand_over_meta(&self, suits: impl Fn(&Heir) -> bool) {
        self.moves.hand_over_meta(suits).await
    }

    pub async fn start_moves(&self, to: GroupId, slots: BTreeSet<Slot>, why: &str) -> Result<Vec<MoveId>, String> {
        self.moves.start_moves(to, slots, why).await.map_err(|error| error.to_string())
    }

    pub async fn move_slots(
        &self,
        to: GroupId,
        slots: &BTreeSet<Slot>,
        why: &str,
        wait_max: Duration,
    ) -> Result<(), String> {
        self.moves.move_slots(to, slots, why, wait_max).await.map_err(|error| error.to_string())
    }

    pub async fn cancel_moves_of(&self, slots: &BTreeSet<Slot>) -> Result<(), String> {
        self.moves.cancel_moves_of(slots).await.map_err(|error| error.to_string())
    }

    pub async fn with_all_moves(&self) -> Result<Arc<Topology>, String> {
        self.moves.with_all_moves().await.map_err(|error| error.to_string())
    }

    pub async fn cancel_moves(&self, unwanted: impl Fn(&Move) -> bool) -> Result<(), String> {
        self.moves.cancel_moves(unwanted).await.map_err(|error| error.to_string())
    }

    pub async fn take_leadership(&self) -> Result<(), String> {
        self.moves.take_leadership().await.map_err(|error| error.to_string())
    }

    pub async fn set_groups(&self, count: GroupCount) -> Result<(), String> {
        self.members.set_groups(count).await.map_err(|error| error.to_string())
    }

    pub async fn record_mode(self: Arc<Self>, is_plain: bool) {
        self.members.clone().record_mode(is_plain).await;
    }

    pub fn member_named(&self, name: &str) -> Result<NodeId, String> {
        self.members.member_named(name).map_err(|error| error.to_string())
    }

    pub async fn drain(&self, node: NodeId, successor: Option<NodeId>, gone: bool) -> Result<(), String> {
        self.members.drain(node, successor, gone).await.map_err(|error| error.to_string())
    }

    pub async fn drain_by_force(&self, node: NodeId) -> Result<(), String> {
        self.members.drain_by_force(node).await.map_err(|error| error.to_string())
    }

    pub async fn stay(&self, node: NodeId) -> Result<(), String> {
        self.members.stay(node).await.map_err(|error| error.to_string())
    }

    pub async fn take_in(&self, address: &Address) -> Result<Option<NodeId>, String> {
        self.members.take_in(address).await.map_err(|error| error.to_string())
    }

    pub async fn check_meeting(&self, address: &Address) -> Result<(), String> {
        self.members.check_meeting(address).await.map_err(|error| error.to_string())
    }

    pub async fn check_terms_at(
        &self,
        address: &Address,
        groups: Option<u32>,
        replicas: Option<u32>,
    ) -> Result<(), String> {
        self.members
            .check_terms_and_storage_at(address, groups, replicas, None, &Default::default())
            .await
            .map_err(|error| error.to_string())
    }

    pub async fn check_terms_and_storage_at(
        &self,
        address: &Address,
        groups: Option<u32>,
        replicas: Option<u32>,
        storage: Option<Storage>,
    ) -> Result<(), String> {
        self.members
            .check_terms_and_storage_at(address, groups, replicas, storage, &Default::default())
            .await
            .map_err(|error| error.to_string())
    }

    pub fn check_alone(&self) -> Result<(), String> {
        self.members.check_alone().map_err(|error| error.to_string())
    }

    pub async fn join(&self, op: &[u8], newcomer: Newcomer, held: Option<&[u8]>) -> Result<Vec<u8>, String> {
        self.members.join(op, newcomer, held).await.map_err(|error| error.to_string())
    }

    pub async fn replace_lost_replicas(self: Arc<Self>) {
        self.members.clone().replace_lost_replicas().await;
    }

    pub fn sample_metrics(&self, metrics: &NodeMetrics) {
        sample_metrics(self, metrics);
    }

    pub fn readiness(&self) -> Result<(), String> {
        self.readiness.cluster_readiness().map_err(|error| error.to_string())
    }

    pub fn node_readiness(&self, leader_wait: Duration) -> Result<(), String> {
        self.readiness.node_readiness(leader_wait).map_err(|error| error.to_string())
    }
}

pub async fn announce_address(control: Arc<ControlPlane>) {
    control.members.clone().announce_address().await;
}

pub async fn find_peers(control: Arc<ControlPlane>, listed: BTreeSet<Address>) {
    let splits = control.reports.clone().watch_splits(listed.clone(), kvorum_topology::Purpose::FoundOrJoin);
    tokio::join!(splits, control.members.clone().find_peers(listed));
}

pub async fn watch_membership(control: Arc<ControlPlane>) {
    control.members.clone().watch_membership().await;
}

pub async fn report_rollbacks(control: Arc<ControlPlane>) {
    control.members.clone().report_rollbacks().await;
}

pub async fn follow_config(control: Arc<ControlPlane>) {
    control.settings.clone().follow_config().await;
}

pub async fn report_memory(control: Arc<ControlPlane>) {
    control.reports.clone().report_memory().await;
}

pub async fn watch_stalls(control: Arc<ControlPlane>) {
    control.reports.clone().watch_stalls().await;
}

pub async fn check_name(info: &NodeInfo) -> Result<(), String> {
    check_resolvable(info).await.map_err(|error| error.to_string())
}
