//! The meta leader's work at the other cluster: copying its definitions, reporting the lag, learning which master its
//! Sentinel port names, and the steps of a planned promotion.
//!
//! Each step is recorded in the meta group's `Pairing` and can be repeated, so a promotion continues after the operator
//! disconnects, and through any failover.

use std::time::Duration;

use kvorum_runtime::planted::{self, Bug};
use kvorum_topology::{Counterpart, GroupId, Lineage, Login, MetaOp, Pairing, Promotion, RemoteTask, Task, Topology};
use tokio::time::Instant;

use super::error::LinkError;
use super::history::{check_history, diverged_reason};
use super::source::{Site, Source};
use crate::plane::{Answer, Call, Failure, RequestTrailer};

const DEFINITIONS_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const SEALS_POLL: Duration = Duration::from_millis(10);
/// A promotion is cancelled when the source may have refused writes for this long.
const SEALED_MAX: Duration = Duration::from_secs(30);

struct RemoteTasks<'a> {
    site: &'a Site,
    source: Source,
    /// When the source was last known to take writes, as far as this leader has seen.
    open_at: Instant,
    /// The source's last answer to `Call::Seal`.
    sealed: Option<Answer>,
    /// When the next lag report to the source is due.
    next_report: Instant,
}

/// Runs until this node no longer leads the meta group, or the cluster's role changes.
pub(super) async fn run_remote_tasks(site: &Site) -> GroupId {
    let first = site.topology();
    let Some(counterpart) = counterpart_of(first.pairing()) else { return GroupId::META };
    let source = Source::new(site, counterpart, first.pairing().generation, GroupId::META);
    let mut remote_tasks =
        RemoteTasks { site, source, open_at: Instant::now(), sealed: None, next_report: Instant::now() };
    loop {
        let topology = site.topology();
        if !site.control.meta.leads()
            || !remote_tasks.source.is_current()
            || counterpart_of(topology.pairing()).is_none()
        {
            return GroupId::META;
        }
        let outcome = Box::pin(remote_tasks.step(&topology)).await;
        let trouble = outcome.as_ref().err().filter(|error| !matches!(error, LinkError::Ended));
        site.note(GroupId::META, &|note| note.trouble = trouble.map(ToString::to_string));
        if site.topology().pairing().version == topology.pairing().version {
            site.pause(outcome.unwrap_or(RETRY_PAUSE)).await;
        }
    }
}

fn counterpart_of(pairing: &Pairing) -> Option<&Counterpart> {
    pairing.source().or(pairing.remote_task.as_ref().map(|remote_task| &remote_task.at))
}

impl RemoteTasks<'_> {
    /// Runs the next step of the pending remote task, or copies the definitions if there is no task. Returns the pause
    /// before the following step.
    async fn step(&mut self, topology: &Topology) -> Result<Duration, LinkError> {
        let pairing = topology.pairing();
        let call = match &pairing.remote_task {
            Some(RemoteTask { task: Task::Seal(back), promotion, .. }) => {
                return self.seal(topology, *promotion, back).await;
            }
            Some(RemoteTask { task: Task::Lift, promotion, .. }) => Some(Call::Lift(*promotion)),
            Some(RemoteTask { task: Task::GiveWay(own), promotion, .. }) => {
                Some(Call::GiveWay(*promotion, own.clone()))
            }
            None => None,
        };
        self.open_at = Instant::now();
        let Some(call) = call else { return self.copy_definitions(pairing).await.map(|()| DEFINITIONS_INTERVAL) };
        self.source.call(call).await?;
        self.site.control.settings.change_pairing(pairing, &|next| next.remote_task = None).await?;
        Ok(Duration::ZERO)
    }

    async fn copy_definitions(&mut self, pairing: &Pairing) -> Result<(), LinkError> {
        let report = RequestTrailer { lag_ms: self.due_report().await, ..RequestTrailer::default() };
        let answer = self.source.call_with(Call::Definitions(pairing.definitions_version), report).await;
        let master = answer.as_ref().ok().and_then(|answer| answer.trailer.sentinel_master.clone());
        self.site.control.settings.note_source_master(pairing.generation, master);
        let Answer { lineage, definitions, trailer, .. } = answer?;
        if let Some(values) = &trailer.settings {
            self.site.control.settings.inherit_password(values).await.map_err(|error| Failure(error.to_string()))?;
        }
        let topology = self.site.topology();
        if let Some(values) = trailer.settings.filter(|values| values != topology.source_settings()) {
            let op = MetaOp::NoteSourceSettings { generation: pairing.generation, values };
            self.site.control.meta.propose_anywhere(&op).await?;
        }
        // § Adopt the source's era, so that a later forced promotion of this standby begins a higher era.
        if lineage.era > pairing.era {
            self.site.control.settings.change_pairing(pairing, &|next| next.era = lineage.era).await?;
        } else if let Some(definitions) = definitions {
            self.confirm_history(pairing).await?;
            let op = MetaOp::CopyDefinitions { generation: pairing.generation, definitions };
            self.site.control.meta.propose_anywhere(&op).await?;
        }
        Ok(())
    }

    /// Fails if the source has gone back, as far as this node's replicas can tell. § Its definitions would then replace
    /// later functions, indexes and users.
    async fn confirm_history(&mut self, pairing: &Pairing) -> Result<(), LinkError> {
        for group in self.site.control.replicas.groups().iter() {
            let state = group.pair();
            if state.generation == pairing.generation && check_history(&mut self.source, &state).await?.is_some() {
                return Err(LinkError::Halted(diverged_reason()));
            }
        }
        Ok(())
    }

    /// The standby's lag in milliseconds, if a report is due and every group has reported its own lag.
    async fn due_report(&mut self) -> Option<u64> {
        if Instant::now() < self.next_report {
            return None;
        }
        self.next_report = Instant::now() + REPORT_INTERVAL;
        let status = self.site.control.settings.pair_status().await.filter(|status| status.is_settled)?;
        Some(status.link?.lag_ms)
    }

    /// Asks the source to seal itself (refuse writes), and then commits the promotion. § It commits only when every
    /// group has applied the source's seals, and the definitions are final.
    async fn seal(&mut self, topology: &Topology, promotion: Promotion, back: &Login) -> Result<Duration, LinkError> {
        let settings = &self.site.control.settings;
        let pairing = topology.pairing();
        let Some(sealed) = self.sealed.as_ref().filter(|answer| answer.seal == Some(promotion)) else {
            self.give_up_if_late(pairing).await?;
            let answer = self.sealed.insert(self.source.call(Call::Seal(promotion)).await?);
            if answer.promised_seal != Some(promotion) {
                tracing::warn!(
                    "the promotion is cancelled, because of a forced promotion, or a seal of the source for another standby"
                );
                self.site.cancel(pairing).await?;
            }
            // Until the source reports the seal, it is finishing its slot moves and still takes writes.
            let is_sealed = answer.seal == Some(promotion);
            self.open_at = Instant::now();
            return Ok(if is_sealed { Duration::ZERO } else { 5 * SEALS_POLL });
        };
        let lineage = Lineage { era: sealed.lineage.era.saturating_add(1), ..topology.lineage() };
        if pairing.definitions_version < sealed.definitions_version {
            self.give_up_if_late(pairing).await?;
            return self.copy_definitions(pairing).await.map(|()| SEALS_POLL);
        } else if !settings.has_reached(topology, promotion).await {
            return self.give_up_if_late(pairing).await.map(|()| SEALS_POLL);
        }
        let at = self.source.counterpart.clone();
        let task = Task::GiveWay(Counterpart { login: back.clone(), lineage });
        let remote_task = RemoteTask { at, promotion, task };
        let commit = |next: &mut Pairing| {
            next.promote(lineage.era);
            (next.has_standby, next.remote_task) = (true, Some(remote_task.clone()));
        };
        settings.change_pairing(pairing, &commit).await?;
        Ok(Duration::ZERO)
    }

    async fn give_up_if_late(&self, pairing: &Pairing) -> Result<(), LinkError> {
        if self.open_at.elapsed() < SEALED_MAX {
            return Ok(());
        }
        tracing::warn!("the promotion is cancelled, because the source's last writes have not arrived in time");
        self.site.cancel(pairing).await?;
        Err(LinkError::Ended)
    }
}

impl Site {
    /// Cancels the planned promotion. § The source is told to lift its seal only after the cancellation is logged,
    /// since another meta leader may be about to commit the promotion.
    pub(super) async fn cancel(&self, pairing: &Pairing) -> Result<(), Failure> {
        if let Some(RemoteTask { at, promotion, .. }) =
            pairing.remote_task.as_ref().filter(|_| planted::is(Bug::SealLiftedEarly))
        {
            let _ = Source::new(self, at, pairing.generation, GroupId::META).call(Call::Lift(*promotion)).await;
        }
        let cancel =
            |next: &mut Pairing| next.remote_task.iter_mut().for_each(|remote_task| remote_task.task = Task::Lift);
        self.control.settings.change_pairing(pairing, &cancel).await
    }
}
