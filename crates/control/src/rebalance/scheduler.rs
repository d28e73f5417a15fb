//! The scheduler decides where replicas, leaders and slots should be. It acts on the node that leads the meta group,
//! and proposes one step at a time as a meta entry that includes the reason. The leaders of the data groups carry the
//! steps out (`driver.rs`).
//!
//! § Each step names the epoch that it was planned for, so a late duplicate or a proposal from a former meta leader has
//! no effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kvorum_group::ProposeError;
use kvorum_raft::failpoints;
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::collections::CollectTree;
use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{DiskSpace, GroupId, GroupInfo, MetaOp, NodeId, Topology};
use tokio::time::Instant;

use crate::plane::{ControlPlane, LedGroup};
use crate::rebalance::absence::Watch;
use crate::rebalance::balance::{Balance, Batches, LOOK_INTERVAL};
use crate::rebalance::leaders::Leaders;
use crate::rebalance::placement::{Situation, next_placement};
use crate::rebalance::slots::{SlotWeights, Unable, next_slots, waits_for_moves};

const INTERVAL: Duration = Duration::from_millis(500);
/// Replaces `INTERVAL` while a step is in progress.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// How long an emptied group stays if the cluster has a standby.
const STANDBY_WAIT: Duration = Duration::from_secs(10);

/// Runs the scheduler until the task is aborted. `node_down_after` is how long a node may be absent before its replicas
/// are rebuilt elsewhere.
pub async fn schedule(control: Arc<ControlPlane>, node_down_after: Duration) {
    let mut watch = Watch::new(node_down_after);
    let mut looked = Instant::now();
    let mut copied = Instant::now();
    let mut balance = Balance::new();
    let mut leaders = Leaders::default();
    let mut led = false;
    let mut busy = false;
    let mut moved = looked;
    let mut next_move = control.replicas.newest_topology().next_move();
    let mut batches = Batches::new(control.replicas.newest_topology());
    loop {
        tokio::time::sleep(if busy { BUSY_INTERVAL } else { until_tick(INTERVAL) }).await;
        // § Time during which this process was stalled does not count as absence, because it observed nothing then.
        let passed = looked.elapsed().min(INTERVAL * 2);
        looked = Instant::now();
        // § Absences are tracked before the cluster is fully formed, because a node may be lost before it has created a
        // group that formation still needs.
        let watches = control.meta.leads() && control.replicas.is_founded();
        let topology = control.replicas.newest_topology();
        batches.look(&topology);
        if topology.moves().next().is_some() || topology.next_move() != next_move {
            (moved, next_move) = (looked, topology.next_move());
        }
        for op in watch.look(&topology, &control.peers.reachable(), watches, passed) {
            propose(&control, &op).await;
        }
        let leads = control.meta.leads() && control.routes.is_formed();
        if leads && !led {
            // This node has just become meta leader. State left over from an earlier leadership is stale.
            balance = Balance::taken_over(&batches, control.reports.slot_rates().await);
            leaders = Leaders::default();
        }
        if copied.elapsed() >= LOOK_INTERVAL {
            control.reports.copy_slot_rates().await;
            copied = Instant::now();
        }
        led = leads;
        if leads && let Some(rise) = control.settings.next_rise().await {
            propose(&control, &rise).await;
        }
        busy = leads && step(&control, &mut balance, &mut leaders, moved).await;
    }
}

/// Runs one round of scheduling. Returns true while work is in progress. `moved` is when a slot last moved.
async fn step(control: &ControlPlane, balance: &mut Balance, leaders: &mut Leaders, moved: Instant) -> bool {
    let led = control.reports.led_everywhere().await;
    let topology = control.replicas.newest_topology();
    let silent = silent_groups(&topology, &led);
    if let Some(op) = leaders.look(&topology, &control.routes.hints(), &silent, Instant::now())
        && propose(control, &op).await
    {
        leaders.note(&op);
    }
    // Counting asks every group's leader, so it would wait again for a leader that has just failed to answer.
    if silent.is_empty() {
        balance.count_requests(control).await;
    }
    let given_up = balance.give_up(&topology, &short_groups(&led));
    let finished = departures(&topology, &led).into_iter().chain(removals(control, &topology)).chain(given_up);
    for op in finished.collect::<Vec<_>>() {
        propose(control, &op).await;
    }
    // The proposals above have changed the epoch, so plan from the new topology.
    let topology = control.replicas.newest_topology();
    let mut now = situation(control, &topology, &led);
    now.quiet = balance.is_quiet(&topology);
    balance.rests.note_placing(now.is_busy());
    let silent = silent_groups(&topology, &led);
    let crowded = balance.rests.is_load_heavy();
    let unable = Unable { silent, short: balance.short(), absent: now.absent.clone(), crowded };
    if !waits_for_moves(&topology, &unable) {
        balance.note_moves_over(&topology);
    }
    let mut next = next_placement(&now);
    if balance.rests.is_resting() && !next.as_ref().is_some_and(|op| now.cannot_wait(op)) {
        return true;
    }
    if let Some(MetaOp::MakeGroup { epoch, .. }) = next {
        let Ok(rules) = control.members.rules_across_slots().await else { return true };
        next = rules.or_else(|| topology.proxy_objection()).map(|why| MetaOp::KeepOneGroup { epoch, why }).or(next);
    }
    // A standby has to read the end of a group's log before that is deleted, or else copy the group's slots again.
    let awaits_standby = matches!(next, Some(MetaOp::Dissolve { .. }))
        && topology.pairing().has_standby
        && moved.elapsed() < STANDBY_WAIT;
    if let Some(op) = next.as_ref().filter(|_| !awaits_standby) {
        propose(control, op).await;
    }
    let placed = next.is_none() && !now.is_busy();
    // Groups that are to be dissolved are emptied while replicas are still moving, unless client load is heavy. A
    // draining node has to wait for both. § Once those groups are empty, no slot moves until they are gone, since moves
    // for balance could prolong the wait for a standby without end.
    let is_emptying = topology.leaving_groups().into_iter().any(|group| topology.is_in_use(group));
    if placed || (is_emptying && !crowded) {
        place_slots(control, balance, &unable).await;
    }
    !placed || balance.has_batch()
}

/// Starts the next batch of slot moves, if a batch is due.
async fn place_slots(control: &ControlPlane, balance: &mut Balance, unable: &Unable) {
    let topology = control.replicas.newest_topology();
    if topology.keeps_shape() || balance.has_batch() || waits_for_moves(&topology, unable) || !balance.is_due(&topology)
    {
        return;
    }
    let weights = match balance.look(control).await {
        Some(weights) => weights,
        // Some slot loads are unknown. Use equal weights, so that a draining node need not wait for an unrelated group.
        None if !topology.leaving_groups().is_empty() => SlotWeights::equal(),
        None => return,
    };
    match next_slots(&topology, &weights, unable, balance.tolerance()) {
        Some(op) if balance.may_move(&topology) => {
            // A batch whose proposal was not accepted is planned again, and does not count as a failed batch.
            if propose(control, &op).await
                && let MetaOp::StartMoves { to, slots, .. } = op
            {
                balance.note_moves(to, slots);
            }
        }
        Some(_) => (),
        None if unable.delays_evenness(&topology) => (),
        None => balance.note_even(),
    }
}

/// Collects the planner's input from what this node knows. Any node may call this to show a plan, not only the meta
/// leader.
pub fn situation<'a>(
    control: &ControlPlane,
    topology: &'a Topology,
    led: &BTreeMap<GroupId, LedGroup>,
) -> Situation<'a> {
    let connected = control.peers.reachable();
    let nodes = || topology.nodes().keys().copied();
    let own = control.replicas.node();
    let space = control.replicas.space();
    let is_full = |node: NodeId| if node == own { space.is_crammed() } else { space.is_crammed_at(node) };
    let is_tight = |node: NodeId| if node == own { space.takes_nothing() } else { space.takes_nothing_at(node) };
    let answered = topology.groups().iter().filter_map(|(group, info)| Some((group, info, led.get(group)?)));
    let (settled, moving): (Vec<_>, Vec<_>) = answered
        .map(|(group, info, led)| (*group, info.departing.is_empty() && led.members.iter().eq(info.replicas.keys())))
        .partition(|(_, settled)| *settled);
    let ids = |groups: Vec<(GroupId, bool)>| groups.into_iter().map(|(group, _)| group).collect_tree();
    Situation {
        topology,
        absent: nodes().filter(|node| !connected.contains(node)).collect_tree(),
        full: nodes().filter(|node| is_full(*node)).collect_tree(),
        tight: nodes().filter(|node| is_tight(*node)).collect_tree(),
        short: short_groups(led),
        voters: led.iter().map(|(group, led)| (*group, led.voters.clone())).collect_tree(),
        settled: ids(settled),
        moving: ids(moving),
        weights: led.iter().filter_map(|(group, led)| Some((*group, led.keys?))).collect_tree(),
        quiet: true,
    }
}

/// Groups for which no leader with a quorum has answered.
fn silent_groups(topology: &Topology, led: &BTreeMap<GroupId, LedGroup>) -> BTreeSet<GroupId> {
    topology.groups().keys().filter(|group| !led.contains_key(group)).copied().collect_tree()
}

/// Groups whose leaders report a shortage of disk space.
fn short_groups(led: &BTreeMap<GroupId, LedGroup>) -> BTreeMap<GroupId, DiskSpace> {
    led.iter().map(|(group, led)| (*group, led.space)).filter(|(_, space)| *space != DiskSpace::Enough).collect_tree()
}

/// A `Departed` op for each departing replica whose group has committed a membership without it.
fn departures(topology: &Topology, led: &BTreeMap<GroupId, LedGroup>) -> Vec<MetaOp> {
    let is_done = |led: &LedGroup, info: &GroupInfo| {
        let has_left = led.members.iter().eq(info.replicas.keys()) && led.departing.iter().eq(info.departing.keys());
        has_left || planted::is(Bug::DepartsWithVote)
    };
    let done = topology.groups().iter().filter(|(group, info)| led.get(group).is_some_and(|led| is_done(led, info)));
    let replicas = done.flat_map(|(group, info)| info.departing.keys().map(|replica| (*group, *replica)));
    replicas.map(|(group, replica)| MetaOp::Departed { group, replica }).collect()
}

/// A `Forget` op for each draining node that has neither a data replica nor a vote in the meta group.
fn removals(control: &ControlPlane, topology: &Topology) -> Vec<MetaOp> {
    let meta = control.meta.membership();
    let votes = |node: &NodeId| {
        let replica = topology.meta_replica_on(*node);
        meta.joint || replica.is_none_or(|replica| meta.voters.contains(&replica))
    };
    let leaves = |node: &NodeId| topology.draining(*node).is_some() && *node != control.replicas.node();
    let empty = |node: &NodeId| {
        let holds = topology.replicas_on(*node).next().is_some() && !planted::is(Bug::ForgottenWithReplicas);
        !holds && !votes(node)
    };
    let gone = topology.nodes().keys().copied().filter(|node| leaves(node) && empty(node));
    gone.map(|node| MetaOp::Forget { node }).collect()
}

/// Proposes `op` to the meta group. Returns whether the op was accepted.
pub(super) async fn propose(control: &ControlPlane, op: &MetaOp) -> bool {
    match op {
        MetaOp::Place { group, .. } => failpoints::before("place", group.0).await,
        MetaOp::Departed { group, .. } => failpoints::before("departed", group.0).await,
        MetaOp::StartMoves { to, .. } => failpoints::before("slots", to.0).await,
        MetaOp::Dissolve { group, .. } => failpoints::before("dissolve", group.0).await,
        MetaOp::MakeGroup { .. } => failpoints::before("group", GroupId::META.0).await,
        MetaOp::Forget { .. } => failpoints::before("forget", GroupId::META.0).await,
        _ => (),
    }
    let before = control.replicas.newest_topology().epoch();
    match control.meta.propose(op).await {
        Ok(_) => {
            tell(control, before);
            true
        }
        // The leader has changed or the plan is outdated. The next round plans again.
        Err(error) => {
            // Without a quorum every proposal fails. The coordinator reports that once, so it is only debug output
            // here.
            if control.routes.is_led(GroupId::META) && !matches!(error, ProposeError::NotLeader) {
                tracing::info!(%error, ?op, "a step of the scheduler was not taken");
            } else {
                tracing::debug!(%error, ?op, "a step of the scheduler was not taken");
            }
            false
        }
    }
}

/// Logs the events that the topology has recorded since epoch `before`.
fn tell(control: &ControlPlane, before: kvorum_topology::Epoch) {
    let topology = control.replicas.newest_topology();
    for event in topology.events().iter().filter(|event| event.epoch > before) {
        tracing::info!(what = event.what, why = event.why, "the cluster changes");
    }
}
