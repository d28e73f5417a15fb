//! Keeps the groups that this node leads in line with the meta group's record, and runs their links.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kvorum_group::{Group, Mode, PairChange};
use kvorum_topology::{GroupId, Role, Topology};

use super::errands::run_errands;
use super::link::Link;
use super::source::{Site, Source};
use super::writer::Writer;

const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

impl Site {
    /// Runs until aborted. It sleeps for as long as the cluster has never changed its role.
    pub async fn supervise(self) {
        let replicas = &self.replication.replicas;
        let (mut topologies, mut routes) = (replicas.newest_topologies(), self.replication.routes.changes());
        let (mut work, mut busy) = (FuturesUnordered::<BoxFuture<'_, GroupId>>::new(), Vec::new());
        loop {
            let topology = self.topology();
            let pairing = topology.pairing();
            for group in replicas.led_groups().into_iter().filter(|_| pairing.generation > 0) {
                let follows = topology.is_read_only() && pairing.source().is_some() && topology.is_in_use(group.id());
                if !busy.contains(&group.id()) && (follows || due_turn(&topology, &group).is_some()) {
                    busy.push(group.id());
                    work.push(Box::pin(self.lead(group)));
                }
            }
            let has_errands = pairing.source().is_some() || pairing.errand.is_some();
            if has_errands && self.replication.meta.leads() && !busy.contains(&GroupId::META) {
                busy.push(GroupId::META);
                work.push(Box::pin(run_errands(&self)));
            }
            tokio::select! {
                biased;
                Some(group) = work.next() => {
                    busy.retain(|other| *other != group);
                    self.replication.settings.link_notes.lock().remove(&group);
                }
                _ = topologies.changed() => (),
                _ = routes.changed(), if pairing.generation > 0 => (),
                () = tokio::time::sleep(LOOK_INTERVAL), if pairing.generation > 0 => (),
            }
        }
    }

    /// § The same task logs a turn and runs the link, so a promotion waits for a spooled copy to be loaded.
    async fn lead(&self, group: Arc<Group>) -> GroupId {
        let topology = self.topology();
        let pairing = topology.pairing();
        if let Some(source) = pairing.source().filter(|_| group.pair().generation == pairing.generation) {
            Link::new(self, &group, Source::new(self, source, pairing.generation, group.id())).run().await;
        } else if let Ok((mut writer, _)) = Writer::begin(self, &group).await
            && let Some(turn) = due_turn(&topology, &group)
            && writer.write_change(turn).await.is_ok()
        {
            tracing::info!(group = %group.id(), mode = ?group.pair().mode, "the group has a new role");
        } else {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        group.id()
    }
}

fn due_turn(topology: &Topology, group: &Group) -> Option<PairChange> {
    let pairing = topology.pairing();
    let mode = match pairing.role {
        Role::Primary => Mode::Writable,
        Role::Sealed(promotion) => Mode::Sealed(promotion),
        Role::Standby(_) => Mode::Standby { is_at_origins: pairing.is_as_sealed },
    };
    let is_due = group.pair().generation < pairing.generation && (topology.is_primary() || topology.is_read_only());
    (is_due && group.is_founded()).then_some(PairChange::Turn { generation: pairing.generation, mode })
}
