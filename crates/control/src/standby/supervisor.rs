//! Makes the groups that this node leads log the cluster's role (`Pairing`), and runs their links to the source.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kvorum_group::{Group, Mode, PairChange};
use kvorum_topology::{GroupId, Role, Topology};

use super::link::run_link;
use super::old_sources::stop_old_sources;
use super::remote_tasks::run_remote_tasks;
use super::source::{Site, Source};
use super::writer::Writer;

const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

impl Site {
    /// Runs until aborted. It wakes only for new topologies as long as the cluster has never changed its role.
    pub async fn supervise(self) {
        tokio::select! {
            biased;
            never = Box::pin(self.supervise_groups()) => match never {},
            never = Box::pin(stop_old_sources(&self)) => match never {},
        }
    }

    /// Starts the links and role changes of the groups that this node leads, and on the meta leader the remote tasks.
    async fn supervise_groups(&self) -> Infallible {
        let replicas = &self.control.replicas;
        let mut topologies = replicas.newest_topologies();
        let mut routes = self.control.routes.changes();
        let mut work = FuturesUnordered::<BoxFuture<'_, GroupId>>::new();
        let mut busy = Vec::new();
        loop {
            let topology = self.topology();
            let pairing = topology.pairing();
            // The first call starts the lag's clock, so that a standby that never reports shows as lagging.
            self.control.settings.standby_lag_ms();
            for group in replicas.led_groups().into_iter().filter(|_| pairing.generation > 0) {
                let follows = topology.is_read_only() && pairing.source().is_some() && topology.is_in_use(group.id());
                if !busy.contains(&group.id()) && (follows || is_turn_due(&topology, &group)) {
                    busy.push(group.id());
                    work.push(Box::pin(self.lead(group)));
                }
            }
            let has_remote_tasks = pairing.source().is_some() || pairing.remote_task.is_some();
            if has_remote_tasks && self.control.meta.leads() && !busy.contains(&GroupId::META) {
                busy.push(GroupId::META);
                work.push(Box::pin(run_remote_tasks(self)));
            }
            tokio::select! {
                biased;
                Some(group) = work.next() => {
                    busy.retain(|other| *other != group);
                    self.control.settings.link_notes.lock().remove(&group);
                }
                _ = topologies.changed() => (),
                _ = routes.changed(), if pairing.generation > 0 => (),
                () = tokio::time::sleep(LOOK_INTERVAL), if pairing.generation > 0 => (),
            }
        }
    }

    /// Runs the group's link, or logs its new role (`PairChange::Turn`). § The same task does both, so a promotion
    /// waits for a spooled copy to be loaded.
    async fn lead(&self, group: Arc<Group>) -> GroupId {
        let topology = self.topology();
        let pairing = topology.pairing();
        if let Some(source) = pairing.source().filter(|_| group.pair().generation == pairing.generation) {
            run_link(self, &group, Source::new(self, source, pairing.generation, group.id())).await;
        } else if let Ok((mut writer, _)) = Writer::begin(self, &group).await
            && is_turn_due(&topology, &group)
            && writer.write_changes(turn(&topology, &group)).await.is_ok()
        {
            tracing::info!(group = %group.id(), mode = ?group.pair().mode, "the group has a new role");
        } else {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        group.id()
    }
}

fn is_turn_due(topology: &Topology, group: &Group) -> bool {
    let is_behind = group.pair().generation < topology.pairing().generation;
    is_behind && (topology.is_primary() || topology.is_read_only()) && group.is_founded()
}

/// The changes by which the group takes the cluster's role.
fn turn(topology: &Topology, group: &Group) -> Vec<PairChange> {
    let pairing = topology.pairing();
    let before = group.pair();
    let mode = match pairing.role {
        Role::Primary => Mode::Writable,
        Role::Sealed(promotion) => Mode::Sealed(promotion),
        Role::Superseded(promotion) => Mode::Sealed(promotion.id),
        Role::Standby(_) => Mode::Standby { is_at_origins: pairing.is_as_sealed },
    };
    let mut changes = vec![PairChange::Turn { generation: pairing.generation, mode }];
    if mode.is_standby() && pairing.is_as_sealed && before.mode.seal().is_some() {
        // § The new source has taken writes since the seal, however late this cluster learned of the promotion. So the
        // data counts as complete only up to the time of the seal.
        changes.push(PairChange::Complete(before.complete_at));
    } else if mode.is_standby() {
        // § The group's keys are not an earlier state of the source, so they must be neither served nor promoted.
        changes.push(PairChange::Clear(topology.slots_of(group.id()).collect()));
    }
    changes
}
