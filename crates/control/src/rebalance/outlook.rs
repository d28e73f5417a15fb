//! What the scheduler is going to do, for operators.

use std::sync::Arc;
use std::time::Duration;

use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::task;
use kvorum_topology::GroupId;

use crate::plane::ControlPlane;
use crate::rebalance::balance::slot_weights_now;
use crate::rebalance::placement::{Plan, later_moves, whole_plan};
use crate::rebalance::scheduler::situation;
use crate::rebalance::slots::{EVEN, UNEVEN};

/// The next batch of a job begins sooner than this after the last one.
const BATCH_PAUSE_MAX: Duration = Duration::from_secs(10);

/// What `kvorum cluster rebalance` would do: whether it is paused, and what each step does and why.
pub async fn plan_now(control: &Arc<ControlPlane>) -> Result<Plan, String> {
    let led = control.reports.led_everywhere().await;
    let (weights, is_weighed) = slot_weights_now(control).await;
    let topology = control.replicas.newest_topology();
    let control = control.clone();
    // A thousand steps of many groups take a while.
    let planned = task::spawn_blocking(move || {
        let situation = situation(&control, &topology, &led);
        Plan {
            epoch: topology.epoch().0,
            paused: topology.is_paused(),
            held_slots: topology.held_count(),
            held_empty: topology.groups_held_empty().map(|group| group.0).collect(),
            moving_slots: topology.moves().count(),
            moving_groups: situation.busy_groups(),
            absent: situation.absent.iter().map(|node| topology.name_of(*node)).collect(),
            unweighed: !is_weighed,
            steps: whole_plan(&situation, &weights),
        }
    });
    planned.await.map_err(|error| error.to_string())
}

/// How many slots each group will get after the present batch. Costs nothing while the cluster is not changing.
pub async fn slots_to_come(control: &Arc<ControlPlane>) -> SortedMap<GroupId, usize> {
    let topology = control.replicas.newest_topology();
    let since_ms = Timestamp::wall_now().as_ms() - BATCH_PAUSE_MAX.as_millis() as i64;
    let recent = Vec::from_iter(topology.events().iter().rev().take_while(|event| event.at.as_ms() >= since_ms));
    let is_moving = topology.moves().next().is_some();
    if !is_moving && recent.is_empty() {
        return SortedMap::new();
    }
    // A job that has begun balances more closely than it takes to begin one. An operator's moves are no such job.
    let is_in_job =
        topology.held_count() == 0 && (is_moving || recent.iter().any(|event| event.ends_moves_to().is_some()));
    let tolerance = if is_in_job { EVEN } else { UNEVEN };
    let led = control.reports.led_everywhere().await;
    let (weights, _) = slot_weights_now(control).await;
    let topology = control.replicas.newest_topology();
    let control = control.clone();
    task::spawn_blocking(move || later_moves(&situation(&control, &topology, &led), &weights, tolerance))
        .await
        .unwrap_or_default()
}
