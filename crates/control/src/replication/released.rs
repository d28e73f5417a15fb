//! The methods and functions that releases 0.1 to 0.3 made public. Each only calls a part, where it is described.
//!
//! Our own code calls the parts. The attribute on the `impl` makes clippy enforce that in every crate.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use kvorum_config::Storage;
use kvorum_config::tls::Tls;
use kvorum_group::{Group, Heir, MoveOp, Observer, ProposeError};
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
use crate::replication::gauges::sample_metrics;
use crate::replication::members::ReplicaReport;
use crate::replication::moves::{AwaitedSnapshot, CallMoveError, MoveAnswer};
use crate::replication::parts::Replication;
use crate::replication::peers::{Question, check_resolvable};
use crate::replication::reports::{LedGroup, SlotLoad};
use crate::replication::routes::{Route, SlotRequests};
use crate::replication::settings::{ConfigureError, LibraryFailure, UserFailure};

#[cfg_attr(clippy, deprecated = "inside Kvorum, call the part")]
impl Replication {
    pub fn node(&self) -> NodeId {
        self.replicas.node()
    }

    pub fn topology(&self) -> Arc<Topology> {
        self.replicas.topology()
    }

    pub fn newest_topology(&self) -> Arc<Topology> {
        self.replicas.newest_topology()
    }

    pub fn newest_topologies(&self) -> watch::Receiver<Option<Arc<Topology>>> {
        self.replicas.newest_topologies()
    }

    pub fn events(&self) -> VecDeque<Event> {
        self.replicas.events()
    }

    pub fn groups(&self) -> Vec<Arc<Group>> {
        self.replicas.groups()
    }

    pub fn group(&self, group: GroupId) -> Option<Arc<Group>> {
        self.replicas.group(group)
    }

    pub fn led_groups(&self) -> Vec<Arc<Group>> {
        self.replicas.led_groups()
    }

    pub fn set_observer(&self, observer: Weak<dyn Observer>) {
        self.replicas.set_observer(observer);
    }

    pub fn space(&self) -> &Arc<Space> {
        self.replicas.space()
    }

    pub fn is_founded(&self) -> bool {
        self.replicas.is_founded()
    }

    pub fn memory(&self) -> NodeMemory {
        self.replicas.memory()
    }

    pub fn log_memory_bytes(&self) -> u64 {
        self.replicas.log_memory_bytes()
    }

    pub fn hints(&self) -> Arc<Hints> {
        self.routes.hints()
    }

    pub fn changes(&self) -> watch::Receiver<u64> {
        self.routes.changes()
    }

    pub fn version(&self) -> u64 {
        self.routes.version()
    }

    pub fn route(&self, key_slot: KeySlot) -> Route {
        self.routes.route(key_slot)
    }

    pub fn follower_of(&self, key_slot: KeySlot) -> Option<Arc<Group>> {
        self.routes.follower_of(key_slot)
    }

    pub fn route_group(&self, group: GroupId) -> Route {
        self.routes.route_group(group)
    }

    pub fn leader_of(&self, key_slot: KeySlot) -> Option<NodeId> {
        self.routes.leader_of(key_slot)
    }

    pub fn leader_of_group(&self, group: GroupId) -> Option<NodeId> {
        self.routes.leader_of_group(group)
    }

    pub fn slot_requests(&self) -> &SlotRequests {
        self.routes.slot_requests()
    }

    pub fn has_served(&self, slot: Slot) -> bool {
        self.routes.has_served(slot)
    }

    pub fn is_led(&self, group: GroupId) -> bool {
        self.routes.is_led(group)
    }

    pub fn is_formed(&self) -> bool {
        self.routes.is_formed()
    }

    pub fn exchange_presence(&self, caller: &[u8], is_client: bool) -> Result<Vec<u8>, String> {
        self.peers.exchange_presence(caller, is_client).map_err(|error| error.to_string())
    }

    pub fn tls(&self) -> &Tls {
        self.peers.tls()
    }

    pub fn address(&self) -> Address {
        self.peers.address()
    }

    pub fn publish(&self, parts: &[&[u8]], is_for: impl Fn(NodeId) -> bool) {
        self.peers.publish(parts, is_for)
    }

    pub fn send_record(&self, node: NodeId, parts: &[&[u8]]) -> bool {
        self.peers.send_record(node, parts)
    }

    pub async fn published(&self) -> Records {
        self.peers.published().await
    }

    pub fn open_channel(&self, node: NodeId) -> Option<Channel> {
        self.peers.open_channel(node)
    }

    pub async fn accept_channel(&self) -> Channel {
        self.peers.accept_channel().await
    }

    pub async fn retire_channels(&self) {
        self.peers.retire_channels().await;
    }

    pub fn peers(&self) -> Vec<PeerState> {
        self.peers.states()
    }

    pub fn announce_departure(&self) {
        self.peers.announce_departure();
    }

    pub fn reachable(&self) -> BTreeSet<NodeId> {
        self.peers.reachable()
    }

    pub fn cuts(&self) -> BTreeSet<(NodeId, NodeId)> {
        self.peers.cuts()
    }

    pub fn next_level(&self) -> Option<u16> {
        self.peers.next_level()
    }

    pub async fn wait_for_level_rise(&self, deadline: Instant) {
        self.peers.wait_for_level_rise(deadline).await;
    }

    pub fn absent(&self) -> Absent {
        self.peers.absent()
    }

    pub fn key_state(&self) -> KeyState {
        self.peers.key_state()
    }

    pub fn server_questions(&self) -> mpsc::Receiver<Question> {
        self.peers.server_questions()
    }

    pub fn responsive_peers(&self) -> Vec<NodeId> {
        self.peers.responsive_peers()
    }

    pub async fn ask_server(&self, node: NodeId, body: &[u8], wait_max: Duration) -> Option<Bytes> {
        self.peers.ask_server(node, body, wait_max).await
    }

    pub fn leads_meta(&self) -> bool {
        self.meta.leads()
    }

    pub async fn propose(&self, op: &MetaOp) -> Result<MetaOutcome, ProposeError> {
        self.meta.propose(op).await
    }

    pub fn meta_membership(&self) -> MembershipStatus {
        self.meta.membership()
    }

    pub fn membership(&self, group: &Group) -> MembershipStatus {
        group.membership()
    }

    pub async fn add_learner(&self, group: GroupId, replica: ReplicaId, node: NodeId) -> Result<(), ChangeError> {
        self.meta.add_learner(group, replica, node).await
    }

    pub async fn change_voters(&self, group: GroupId, voters: &BTreeSet<ReplicaId>) -> Result<(), ChangeError> {
        self.meta.change_voters(group, voters).await
    }

    pub async fn remove_learners(&self, group: GroupId, gone: &BTreeSet<ReplicaId>) -> Result<(), ChangeError> {
        self.meta.remove_learners(group, gone).await
    }

    pub async fn propose_anywhere(&self, op: &MetaOp) -> Result<(), String> {
        self.meta.propose_anywhere(op).await.map_err(|error| error.to_string())
    }

    pub fn config_change(&self, source: ConfigSource, values: ConfigValues) -> ConfigChange {
        self.settings.config_change(source, values)
    }

    pub fn start_config(&self, flags: Option<ConfigChange>) {
        self.settings.start_config(flags);
    }

    pub async fn catch_up_config(&self) {
        self.settings.catch_up_config().await;
    }

    pub async fn commit_flags(&self, record: impl Future<Output = ()>) {
        self.settings.commit_flags(record).await;
    }

    pub async fn wait_for_flags(&self) -> Result<(), ConfigureError> {
        self.settings.wait_for_flags().await
    }

    pub async fn configure(&self, values: ConfigValues) -> Result<(), ConfigureError> {
        self.settings.configure(values).await
    }

    pub async fn roll_out_key(self: Arc<Self>) {
        self.settings.clone().roll_out_key().await;
    }

    pub async fn libraries(&self) -> Arc<Libraries> {
        self.settings.libraries().await
    }

    pub fn libraries_blocking(&self) -> Arc<Libraries> {
        self.settings.libraries_blocking()
    }

    pub async fn change_libraries(&self, edit: LibraryEdit, repeat: Repeat) -> Result<(), LibraryFailure> {
        self.settings.change_libraries(edit, repeat).await
    }

    pub async fn users(&self) -> Arc<StoredUsers> {
        self.settings.users().await
    }

    pub async fn change_users<E: From<UserFailure>>(
        &self,
        file: Option<FileRecord>,
        plan: impl Fn(&StoredUsers) -> Result<UserEdits, E>,
    ) -> Result<Arc<StoredUsers>, E> {
        self.settings.change_users(file, plan).await
    }

    pub async fn slot_loads(&self) -> Option<BTreeMap<Slot, SlotLoad>> {
        self.reports.slot_loads().await
    }

    pub async fn owned_slot_loads(&self) -> Option<BTreeMap<Slot, SlotLoad>> {
        self.reports.owned_slot_loads().await
    }

    pub async fn slot_rates(&self) -> Option<Vec<f64>> {
        self.reports.slot_rates().await
    }

    pub async fn copy_slot_rates(&self) {
        self.reports.copy_slot_rates().await;
    }

    pub async fn status(&self) -> ClusterStatus {
        self.reports.status().await
    }

    pub async fn led_everywhere(&self) -> BTreeMap<GroupId, LedGroup> {
        self.reports.led_everywhere().await
    }

    pub async fn hand_over(&self, group: Arc<Group>, deadline: Instant, suits: impl Fn(&Heir) -> bool) {
        self.moves.hand_over(group, deadline, suits).await
    }

    pub async fn hand_over_leadership(&self, deadline: Instant) {
        self.moves.hand_over_leadership(deadline).await;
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

    pub async fn call_move(
        &self,
        group: GroupId,
        slot: Slot,
        step: &MoveOp,
        page: &[u8],
        wait_max: Duration,
    ) -> Result<MoveAnswer, CallMoveError> {
        self.moves.call_move(group, slot, step, page, wait_max).await
    }

    pub async fn prepare_for_replica(&self, group: &Group, awaited: &mut Option<AwaitedSnapshot>) -> bool {
        self.moves.prepare_for_replica(group, awaited).await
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

    pub async fn removed(&self) {
        self.members.removed().await;
    }

    pub fn terms(&self) -> Vec<u8> {
        self.members.terms()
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

    pub fn standing_of(&self, cluster: &[u8], node: &[u8]) -> &'static str {
        self.members.standing_of(cluster, node)
    }

    pub fn encoded_members(&self) -> Vec<u8> {
        self.members.encoded_members()
    }

    pub fn probe(&self) -> Vec<u8> {
        self.members.probe()
    }

    pub async fn join(&self, op: &[u8], newcomer: Newcomer, held: Option<&[u8]>) -> Result<Vec<u8>, String> {
        self.members.join(op, newcomer, held).await.map_err(|error| error.to_string())
    }

    pub async fn replace_lost_replicas(self: Arc<Self>) {
        self.members.clone().replace_lost_replicas().await;
    }

    pub async fn survey_replicas(&self) -> BTreeMap<ReplicaId, ReplicaReport> {
        self.members.survey_replicas().await
    }

    pub async fn lacks_acknowledged(&self, log: &NodeLog) -> bool {
        self.members.lacks_acknowledged(log).await
    }

    pub fn accept_rollback(&self) {
        self.members.accept_rollback();
    }

    pub async fn rolled_back(&self) {
        self.members.rolled_back().await;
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

pub async fn announce_address(replication: Arc<Replication>) {
    replication.members.clone().announce_address().await;
}

pub async fn find_peers(replication: Arc<Replication>, listed: BTreeSet<Address>) {
    let splits = replication.reports.clone().watch_splits(listed.clone(), kvorum_topology::Purpose::FoundOrJoin);
    tokio::join!(splits, replication.members.clone().find_peers(listed));
}

pub async fn watch_membership(replication: Arc<Replication>) {
    replication.members.clone().watch_membership().await;
}

pub async fn report_rollbacks(replication: Arc<Replication>) {
    replication.members.clone().report_rollbacks().await;
}

pub async fn follow_config(replication: Arc<Replication>) {
    replication.settings.clone().follow_config().await;
}

pub async fn report_memory(replication: Arc<Replication>) {
    replication.reports.clone().report_memory().await;
}

pub async fn watch_stalls(replication: Arc<Replication>) {
    replication.reports.clone().watch_stalls().await;
}

pub async fn check_name(info: &NodeInfo) -> Result<(), String> {
    check_resolvable(info).await.map_err(|error| error.to_string())
}
