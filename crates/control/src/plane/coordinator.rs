//! The task that updates the parts of a server's `ControlPlane`. It receives leader sightings, hints, connection
//! changes and topologies. It starts the replicas that the topology assigns to this node, and stops those that it
//! removes. `leaders.rs` tracks the leaders and builds the route table, `topologies.rs` puts new topologies into use
//! and stores them, and `log_release.rs` keeps the log within its limit.
//!
//! § The task's loop awaits nothing but its next event. Whatever may wait for the disk runs in a task of its own, whose
//! end is such an event. Otherwise a slow disk would freeze the routes, the gossip and the readiness.

mod leaders;
mod log_release;
mod topologies;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use kvorum_config::ConfigTable;
use kvorum_config::tls::Tls;
use kvorum_group::{Founding, Group, MetaReplica, Replica, ReplicaSeed, leader_transfer, retention};
use kvorum_keyspace::HashSecret;
use kvorum_raft::{JOIN_ANEW, LeaderSighting, NodeFile, Transport, blocking, retire_replica};
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_runtime::task::{self, Spawn};
use kvorum_topology::{FoundingPlan, GroupId, Hints, MetaOp, MetaRole, NodeId, NodeInfo, ReplicaId, Topology};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use self::topologies::Topologies;
use crate::plane::parts::{ControlPlane, ServerBasis};
use crate::plane::peers::{Contact, set_peers};
use crate::plane::replicas::{Basis, check_replicas_fit};

/// Hints are sent at every change, and also at this interval for peers that missed one.
const HINT_INTERVAL: Duration = Duration::from_millis(500);

/// How often replicas that are still applying their logs are checked, so that peers soon learn when they can lead.
const LATE_INTERVAL: Duration = Duration::from_millis(50);

/// How long the connection to a removed node is kept open.
const PARTING: Duration = Duration::from_secs(3);

/// Everything the coordinator is started with.
pub struct Start {
    pub file: NodeFile,
    /// An earlier process has run as this member.
    pub is_restart: bool,
    /// The address that this node announces.
    pub announced: NodeInfo,
    pub topology: Topology,
    pub seed: ReplicaSeed,
    pub transport: Transport,
    pub tls: Tls,
    pub parameters: Arc<ConfigTable>,
    /// The runtimes across which the replicas are spread.
    pub runtimes: Vec<Handle>,
    pub sightings: mpsc::Receiver<LeaderSighting>,
    /// Hints from peers, encoded.
    pub hints: mpsc::Receiver<(NodeId, Bytes)>,
    /// Peers whose connection was made (true) or lost.
    pub connections: mpsc::Receiver<(NodeId, bool)>,
}

/// Owns this node's replicas; see the module documentation.
pub struct Coordinator {
    control: Arc<ControlPlane>,
    meta: MetaReplica,
    plan: Option<FoundingPlan>,
    /// § False if the node has started below the floor level. This coordinator then only serves the rise, and starts no
    /// data replica. So no new entry of a data group has a level below the floor.
    runs_data: bool,
    replicas: SortedMap<GroupId, (ReplicaId, Replica)>,
    hints: Hints,
    leads: BTreeSet<GroupId>,
    /// Peers whose connection was lost recently, and when.
    lost: SortedMap<NodeId, Instant>,
    /// Nodes that have long been disconnected from this node, and that no connected peer reaches either.
    gone: BTreeSet<NodeId>,
    /// The leaderless groups for which a warning has been logged.
    leaderless_told: BTreeSet<GroupId>,
    /// Peers that were recently removed from the cluster, and when.
    parting: SortedMap<NodeId, Instant>,
    start: StartRest,
    topologies: Topologies,
    /// Groups whose replica is starting or stopping. These steps run concurrently, so one slow snapshot does not delay
    /// the rest.
    unsettled: BTreeSet<GroupId>,
    /// Each task stops a replica, and returns its handle.
    stops: JoinSet<Arc<Group>>,
    /// Groups whose local replica was stopped during this process's life, and when.
    stopped: SortedMap<GroupId, Instant>,
    /// Sightings from replicas that this task has not yet registered as started.
    early: SortedMap<GroupId, LeaderSighting>,
    proposals: JoinSet<()>,
    log_checked: Instant,
    started: (mpsc::Sender<StartedReplica>, mpsc::Receiver<StartedReplica>),
}

struct StartRest {
    seed: ReplicaSeed,
    runtimes: Vec<Handle>,
    sightings: mpsc::Receiver<LeaderSighting>,
    hint_messages: mpsc::Receiver<(NodeId, Bytes)>,
    connections: mpsc::Receiver<(NodeId, bool)>,
}

type StartedReplica = (GroupId, ReplicaId, io::Result<Replica>);

/// Capacity of the channel for started replicas. Further replicas wait while it is full.
const STARTING_MAX: usize = 64;

fn founding_of_meta(topology: &Topology, initializer: ReplicaId) -> Founding {
    let voters = topology.meta_members().into_iter().filter(|(_, (_, role))| *role == MetaRole::Voter);
    Founding { initializer, members: voters.map(|(replica, (node, _))| (replica, node)).collect_tree() }
}

fn no_longer_member() -> io::Error {
    io::Error::other(format!("this node is no longer a member of its cluster: {JOIN_ANEW}"))
}

impl Coordinator {
    /// Starts the meta replica and returns; data replicas follow in `run`.
    pub async fn start(start: Start) -> io::Result<Self> {
        let Start { file, announced, topology, seed, transport, parameters, runtimes, .. } = start;
        let Start { sightings, hints, connections, .. } = start;
        topology.spread().put_into_force()?;
        let node = file.record.node;
        let topology = Arc::new(topology);
        let replica = topology.meta_replica_on(node).ok_or_else(no_longer_member)?;
        check_replicas_fit(seed.memory.ledger.limit_bytes(), topology.replicas_on(node).count())?;
        set_peers(&transport, &topology);
        // § Only the founder initializes the meta group. After a crash it does so again if its log is still empty.
        let plan = file.plan().cloned();
        let founding = plan.iter().find(|plan| plan.founder() == node).map(|_| founding_of_meta(&topology, replica));
        let meta = MetaReplica::start(&seed, &runtimes[0], replica, topology.clone(), founding).await?;
        let meta_state = meta.group.state.clone();
        let level = seed.level.clone();
        let election_timeout = seed.timers.election_max;
        let topologies = Topologies::new(file, topology.clone());
        let basis = Basis { node, meta_state, topology, parameters, level, election_timeout };
        let server = ServerBasis { seed: &seed, meta: meta.group.clone(), is_restart: start.is_restart };
        let control = ControlPlane::new(basis, Contact { announced, transport, tls: start.tls }, Some(server));
        let rest = StartRest { seed, runtimes, sightings, hint_messages: hints, connections };
        Ok(Self::new(control, meta, plan, topologies, rest))
    }

    fn new(
        control: Arc<ControlPlane>,
        meta: MetaReplica,
        plan: Option<FoundingPlan>,
        topologies: Topologies,
        start: StartRest,
    ) -> Self {
        Self {
            runs_data: control.replicas.stored_topology().has_risen(),
            control,
            meta,
            plan,
            replicas: SortedMap::new(),
            hints: Hints::default(),
            leads: BTreeSet::new(),
            lost: SortedMap::new(),
            gone: BTreeSet::new(),
            leaderless_told: BTreeSet::new(),
            parting: SortedMap::new(),
            start,
            topologies,
            unsettled: BTreeSet::new(),
            stops: JoinSet::new(),
            stopped: SortedMap::new(),
            early: SortedMap::new(),
            proposals: JoinSet::new(),
            log_checked: Instant::now(),
            started: mpsc::channel(STARTING_MAX),
        }
    }

    pub fn replication(&self) -> Arc<ControlPlane> {
        self.control.clone()
    }

    /// Runs until `stop` changes, then stops every replica.
    pub async fn run(mut self, mut stop: watch::Receiver<bool>) {
        let mut topologies = self.meta.group.state.topology();
        // Also take a topology that was applied before this subscription.
        topologies.mark_changed();
        let mut interval = tokio::time::interval(HINT_INTERVAL);
        let mut late_interval = tokio::time::interval(LATE_INTERVAL);
        late_interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let disk_state = self.start.seed.space.room();
        let mut first_replica = self.control.members.watch_first_replica();
        let mut ended = self.control.members.watch_ended();
        self.forget_removed();
        self.arrange_replicas();
        loop {
            tokio::select! {
                biased;
                // A closed channel stops the node as well.
                _ = stop.changed() => break,
                _ = interval.tick() => {
                    interval.reset_after(until_tick(HINT_INTERVAL));
                    self.learn_missed_connections();
                    self.look_for_late();
                    self.control.peers.announce();
                    self.propose_founding();
                    self.forget_lost();
                    self.look_for_leaders();
                    self.part();
                    self.control.peers.drop_forgotten_proxies();
                    self.release_log();
                    self.topologies.start_write();
                }
                _ = late_interval.tick(), if !self.control.routes.late_here().is_empty() => self.look_again(),
                // Announce low disk space at once: a leader refuses writes only when it knows that a majority is short.
                () = disk_state.lowered() => self.control.peers.announce(),
                Some(sighting) = self.start.sightings.recv() => self.learn_sighting(sighting),
                Some((from, bytes)) = self.start.hint_messages.recv() => self.learn_news(from, &bytes),
                Some((node, connected)) = self.start.connections.recv() => self.learn_connection(node, connected),
                Ok(()) = topologies.changed() => {
                    let topology = topologies.borrow_and_update().clone();
                    if let Some(topology) = topology {
                        self.take_applied(topology);
                    }
                }
                Some(Ok(written)) = self.topologies.write.join_next() => self.take_written(written),
                Some(Ok(copy)) = self.topologies.copy.join_next() => {
                    if let Some(topology) = copy {
                        self.learn_topology(Arc::new(topology));
                    }
                }
                Ok(()) = first_replica.changed() => self.arrange_replicas(),
                Ok(()) = ended.changed() => self.rearrange(),
                Some(Ok(group)) = self.stops.join_next() => self.note_stop(group),
                Some(started) = self.started.1.recv() => self.take_replica(started),
            }
        }
        // § The caller may go on to set the directory's contents aside, so no write of the node file may be left.
        self.topologies.write.join_all().await;
        self.stops.join_all().await;
        for (_, (_, replica)) in self.replicas {
            replica.stop().await;
        }
        self.meta.stop().await;
    }

    /// The founding plan is the meta log's first op. Whichever founding node leads proposes it until it is applied.
    fn propose_founding(&mut self) {
        if self.meta.group.state.is_founded() {
            self.plan = None;
        }
        if let Some(plan) = &self.plan
            && self.control.meta.leads()
        {
            let control = self.control.clone();
            let op = MetaOp::Found(Box::new(plan.clone()));
            self.proposals.start(async move {
                if let Err(error) = control.meta.propose(&op).await {
                    tracing::info!(%error, "the founding plan is not in the meta log yet");
                }
            });
        }
        while self.proposals.try_join_next().is_some() {}
    }

    /// Deletes the logs and directories of replicas that the stored topology has removed, whether just now, before a
    /// crash, or while this node was down.
    fn forget_removed(&mut self) {
        let topology = self.control.replicas.stored_topology();
        let mut kept: BTreeSet<(GroupId, ReplicaId)> =
            topology.replicas_on(self.control.replicas.node()).collect_tree();
        kept.extend(self.replicas.iter().map(|(group, (replica, _))| (*group, *replica)));
        kept.insert((GroupId::META, self.meta.group.state.replica));
        let seed = &self.start.seed;
        for directory in retention::forget_others(&seed.log, &seed.data_directory, &kept, &self.unsettled) {
            self.proposals.start(async move {
                let removed = directory.clone();
                // A failure is retried at the next topology change or start.
                if let Err(error) = blocking(move || retire_replica(&removed)).await.flatten() {
                    tracing::warn!(%error, directory = %directory.display(), "a removed replica's directory stays");
                }
            });
        }
    }

    fn own_replica(&self, group: GroupId) -> Option<ReplicaId> {
        if group == GroupId::META {
            return Some(self.meta.group.state.replica);
        }
        self.replicas.get(&group).map(|(replica, _)| *replica)
    }

    /// Drops removed peers after `PARTING`. The delay lets a removed node receive the entry that tells it of its
    /// removal.
    fn part(&mut self) {
        let transport = self.control.peers.transport();
        self.parting.retain(|node, since| {
            let stays = since.elapsed() < PARTING && transport.is_connected(*node);
            if !stays {
                transport.remove_peer(*node);
            }
            stays
        });
    }

    fn fail(&self, reason: String) {
        // A full channel means that the node is stopping for another reason already.
        let _ = self.start.seed.failed.try_send(reason);
    }

    /// Brings the replicas into line with the stored topology, and publishes the routes.
    fn rearrange(&mut self) {
        self.stop_outdated();
        self.arrange_replicas();
        self.publish();
    }

    /// Stops the replicas that the stored topology no longer assigns to this node. Also stops an empty replica that has
    /// since been named its group's initializer, so that it initializes the group when it restarts; see
    /// `GroupInfo::initializer`.
    fn stop_outdated(&mut self) {
        let topology = self.control.replicas.stored_topology();
        let wanted = self.control.members.runnable_replicas(&topology);
        let begins = |group: &GroupId, (id, replica): &(ReplicaId, Replica)| {
            let is_named = topology.group(*group).is_some_and(|info| info.initializer == *id);
            is_named && replica.group.log.last_log_id().is_none()
        };
        let is_outdated = |group: &GroupId, running: &(ReplicaId, Replica)| {
            wanted.get(group) != Some(&running.0) || begins(group, running)
        };
        let outdated: Vec<GroupId> = self
            .replicas
            .iter()
            .filter(|(group, running)| is_outdated(group, running))
            .map(|(group, _)| *group)
            .collect();
        for group in outdated {
            let Some((id, replica)) = self.replicas.remove(&group) else { continue };
            self.leads.remove(&group);
            self.publish_groups();
            self.control.peers.transport().deregister(group, id);
            self.unsettled.insert(group);
            // A replica that is storing a vote stops only when the disk has taken it.
            self.stops.start(async move {
                let stopped = replica.group.clone();
                replica.stop().await;
                stopped
            });
        }
        self.forget_removed();
    }

    fn note_stop(&mut self, stopped: Arc<Group>) {
        self.unsettled.remove(&stopped.id());
        self.stopped.insert(stopped.id(), Instant::now());
        // Freeing millions of keys takes a while, so do it on a blocking thread.
        self.proposals.start(blocking(move || drop(stopped)).map(drop));
        self.rearrange();
    }

    /// Starts the replicas that the stored topology assigns to this node, and publishes which fenced groups have
    /// stopped here. Call this after `stop_outdated`.
    fn arrange_replicas(&mut self) {
        if !self.runs_data {
            return;
        }
        let topology = self.control.replicas.stored_topology();
        let is_stopped = |group: &GroupId| {
            topology.is_fenced(*group) && !self.replicas.contains_key(group) && !self.unsettled.contains(group)
        };
        self.control.members.note_stopped(topology.groups().keys().copied().filter(is_stopped).collect_tree());
        let mut new = Vec::new();
        for (group, replica) in self.control.members.runnable_replicas(&topology) {
            if self.replicas.contains_key(&group) || !self.unsettled.insert(group) {
                continue;
            }
            let Some(info) = topology.group(group) else { continue };
            self.start.seed.memory.catch_up.expect_start(group);
            new.push((group, replica, info));
        }
        for (group, replica, info) in new {
            let founding = Founding { initializer: info.initializer, members: info.founding.clone() };
            let runtime = self.start.runtimes[worker_of(group, self.start.runtimes.len())].clone();
            let mut seed = self.start.seed.clone();
            let started = self.started.0.clone();
            // § A leader's lease may rest on answers given until the replica stopped, so the vote delay counts from
            // then.
            seed.started = self.stopped.remove(&group).unwrap_or(seed.started);
            let secret = HashSecret(topology.hash_secret());
            let target = runtime.clone();
            task::spawn_on(&runtime, async move {
                let result = Replica::start(&seed, &target, group, replica, secret, founding).await;
                // The coordinator is gone only when the node stops.
                let _ = started.send((group, replica, result)).await;
            });
        }
    }

    fn take_replica(&mut self, (group, id, result): StartedReplica) {
        self.unsettled.remove(&group);
        match result {
            Ok(replica) => {
                let handle = replica.group.clone();
                self.control.replicas.catalog().hand_to(&handle);
                let preferred = self.control.replicas.topology().group(group).is_some_and(|info| info.preferred == id);
                if preferred && handle.state().found_term > 0 {
                    self.proposals.start(leader_transfer::stand_first(handle, self.start.seed.timers));
                }
                self.replicas.insert(group, (id, replica));
                self.publish_groups();
                if let Some(sighting) = self.early.remove(&group).filter(|sighting| sighting.replica == id) {
                    self.learn_sighting(sighting);
                }
                // The topology may have changed during the start, and may even assign another replica of the group
                // here.
                self.rearrange();
            }
            Err(error) => self.fail(format!("replica {id} of group {group} does not start: {error}")),
        }
    }

    fn publish_groups(&self) {
        let groups = self.replicas.iter().map(|(group, (_, replica))| (*group, replica.group.clone())).collect();
        self.control.replicas.set_running(groups);
    }
}

/// The number of the worker that runs a data group's replica.
pub fn worker_of(group: GroupId, worker_count: usize) -> usize {
    group.0 as usize % worker_count
}
