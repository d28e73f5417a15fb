//! Changes the cluster's part in a pair (`topology/pairing.rs`), and puts its status together from the groups' leaders.

use std::time::Duration;

use futures_util::future::{join, join_all};
use kvorum_group::Group;
use kvorum_protocol::slot::SlotSet;
use kvorum_raft::Ask;
use kvorum_runtime::clock::Timestamp;
use kvorum_topology::{
    FollowStatus, GroupId, LinkState, LinkStatus, MetaOp, PairStatus, Pairing, Promotion, PromotionStep, Role,
    RoleName, SettingDifference, StandbyStatus, Task, Topology,
};
use serde::{Deserialize, Serialize};

use crate::plane::failure::Failure;
use crate::plane::polling::{CHANGE_WAIT_MAX, wait_until};
use crate::plane::settings::cluster_config::ClusterSettings;

const WAIT_MAX: Duration = Duration::from_millis(500);
const NO_LEADER: &str = "a group of this standby has no leader that answers";

/// The status of a standby's link that only the node running the link knows. The meta leader also keeps a note for its
/// remote tasks, under the meta group's id.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LinkNote {
    pub state: LinkState,
    pub trouble: Option<String>,
    /// The group logs this only once a second.
    pub complete_at: Option<Timestamp>,
    /// During a copy: the memory of the group's keys once that is loaded.
    #[serde(skip)]
    pub planned_bytes: u64,
}

/// The answer to [`Ask::PairReport`] is a list of these, and then a list of their trailers.
#[derive(Debug, Default, Serialize, Deserialize)]
struct PairReport {
    group: GroupId,
    generation: u64,
    note: LinkNote,
    lag_ms: u64,
    is_whole: bool,
    copied_slots: u64,
    source_groups: usize,
    key_count: u64,
    reached: Option<Promotion>,
    #[serde(skip)]
    trailer: ReportTrailer,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct ReportTrailer {
    missing_slots: SlotSet,
    emptied_slots: SlotSet,
    /// The memory of the group's keys.
    held_bytes: u64,
    /// See `LinkNote::planned_bytes`.
    planned_bytes: u64,
    /// What the node knows as a source.
    standby_lag_ms: Option<u64>,
}

impl ClusterSettings {
    /// Fails unless `known` is still the newest record, even if `change` changes nothing.
    pub(crate) async fn change_pairing(
        &self,
        known: &Pairing,
        change: &(dyn Fn(&mut Pairing) + Sync),
    ) -> Result<(), Failure> {
        self.change_pairing_by(MetaOp::Pair, known, change).await
    }

    /// Like [`Self::change_pairing`], with another op for the new record.
    pub(crate) async fn change_pairing_by(
        &self,
        op: fn(Box<Pairing>) -> MetaOp,
        known: &Pairing,
        change: &(dyn Fn(&mut Pairing) + Sync),
    ) -> Result<(), Failure> {
        let mut next = known.clone();
        change(&mut next);
        next.version += u64::from(next != *known);
        let version = next.version;
        self.meta.propose_anywhere(&op(Box::new(next))).await?;
        wait_until(CHANGE_WAIT_MAX, || self.replicas.newest_topology().pairing().version >= version).await;
        Ok(())
    }

    /// `None` for a cluster that has never been in a pair.
    pub async fn pair_status(&self) -> Option<PairStatus> {
        let topology = Some(self.replicas.newest_topology()).filter(|topology| topology.pairing().version > 0)?;
        let pairing = topology.pairing();
        let (reports, old_sources) = join(self.pair_reports(&topology), self.old_source_statuses(&topology)).await;
        let is_settled = covers(&topology, &reports, &|_| true);
        let link = worst_link(pairing, &reports).map(|link| match is_settled {
            true => link,
            false => StandbyStatus { state: LinkState::Connecting, trouble: Some(NO_LEADER.to_owned()), ..link },
        });
        Some(PairStatus {
            role: match pairing.role {
                Role::Primary => RoleName::Primary,
                Role::Sealed(_) => RoleName::Sealed,
                Role::Standby(_) => RoleName::Standby,
                Role::Superseded(_) => RoleName::Superseded,
            },
            era: pairing.era,
            has_standby: pairing.has_standby,
            is_settled,
            link,
            promotion: pairing.remote_task.as_ref().map(|remote_task| match remote_task.task {
                Task::Seal(_) => PromotionStep::Sealing,
                Task::Lift => PromotionStep::Cancelling,
                Task::GiveWay(_) => PromotionStep::TurningSource,
            }),
            standby_lag_ms: reports.iter().map(|report| report.trailer.standby_lag_ms).max().flatten(),
            emptied_slots: united(&reports, &|trailer| trailer.emptied_slots),
            differing_settings: self.differing_settings(&topology),
            old_sources,
            trouble: reports
                .into_iter()
                .find(|report| report.group == GroupId::META)
                .and_then(|meta| meta.note.trouble),
        })
    }

    /// The memory of each group that has a leader which answers.
    pub(crate) async fn held_bytes(&self, topology: &Topology) -> Vec<(GroupId, u64)> {
        self.pair_reports(topology).await.iter().map(|report| (report.group, report.trailer.held_bytes)).collect()
    }

    /// The memory that these groups' copies have yet to take. `None` unless the link of one of them makes progress.
    pub(crate) async fn awaited_bytes(&self, groups: &[GroupId]) -> Option<u64> {
        groups.first()?;
        let reports = self.pair_reports(&self.replicas.newest_topology()).await;
        let advances = |report: &&PairReport| {
            groups.contains(&report.group) && report.generation > 0 && report.note.trouble.is_none()
        };
        let awaited = |report: &PairReport| report.trailer.planned_bytes.saturating_sub(report.trailer.held_bytes);
        reports.iter().filter(advances).map(awaited).reduce(u64::saturating_add)
    }

    /// Whether every group has applied the source's seals for this promotion.
    pub async fn has_reached(&self, topology: &Topology, promotion: Promotion) -> bool {
        covers(topology, &self.pair_reports(topology).await, &|report| report.reached == Some(promotion))
    }

    /// The worst link of the groups that this node leads, and of its replicas that have no leader.
    pub fn standby_status_here(&self) -> Option<StandbyStatus> {
        worst_link(self.replicas.newest_topology().pairing(), &self.own_pair_reports())
    }

    /// A standby as INFO and ROLE show it: like a replica.
    pub(super) async fn standby_as_replica(&self) -> Option<FollowStatus> {
        let topology =
            Some(self.replicas.newest_topology()).filter(|topology| topology.pairing().source().is_some())?;
        as_replica(topology.pairing(), &self.pair_reports(&topology).await)
    }

    pub(super) fn standby_as_replica_here(&self) -> Option<FollowStatus> {
        as_replica(self.replicas.newest_topology().pairing(), &self.own_pair_reports())
    }

    pub(in crate::plane) fn encoded_pair_reports(&self) -> Vec<u8> {
        let reports = self.own_pair_reports();
        let trailers: Vec<_> = reports.iter().map(|report| report.trailer).collect();
        postcard::to_vec(&(reports, trailers)).expect("numbers and texts encode")
    }

    fn differing_settings(&self, topology: &Topology) -> Vec<SettingDifference> {
        let mut theirs = topology.source_settings().clone();
        let difference = |(name, here): (String, String)| {
            let at_source = theirs.remove(&name).filter(|value| *value != here)?;
            Some(SettingDifference { name, here, at_source })
        };
        self.replicas.parameters().cluster_values().into_iter().filter_map(difference).collect()
    }

    fn own_pair_reports(&self) -> Vec<PairReport> {
        let topology = self.replicas.newest_topology();
        let notes = self.link_notes.lock().clone();
        let report = |group: &Group| {
            let pair = group.pair();
            let note = notes.get(&group.id()).cloned().unwrap_or_default();
            let lag_ms = Timestamp::wall_now().0.saturating_sub(note.complete_at.unwrap_or(pair.complete_at).0);
            PairReport {
                group: group.id(),
                // A group that has just been promoted takes writes only when its node has stored the topology.
                generation: if group.leads() && group.is_following() != topology.is_primary() {
                    pair.generation
                } else {
                    0
                },
                note,
                lag_ms: if pair.mode.is_standby() { lag_ms.try_into().unwrap_or(0) } else { 0 },
                is_whole: !group.lacks_snapshot(),
                copied_slots: pair.copied_slots,
                source_groups: pair.tracks.len(),
                key_count: group.keyspace().counters().keys,
                reached: topology.pairing().open_promotion().filter(|promotion| pair.has_reached(*promotion)),
                trailer: ReportTrailer {
                    missing_slots: pair.missing_slots(),
                    emptied_slots: pair.trailer.emptied_slots,
                    held_bytes: group.all_slot_bytes(),
                    planned_bytes: notes.get(&group.id()).map_or(0, |note| note.planned_bytes),
                    standby_lag_ms: self.standby_lag_ms(),
                },
            }
        };
        let is_reported =
            |group: &Group| topology.is_in_use(group.id()) && (group.leads() || !self.routes.is_led(group.id()));
        let meta = notes.get(&GroupId::META).map(|note| PairReport { note: note.clone(), ..PairReport::default() });
        self.replicas
            .groups()
            .iter()
            .filter(|group| is_reported(group))
            .map(|group| report(group))
            .chain(meta)
            .collect()
    }

    /// At most one for each group.
    async fn pair_reports(&self, topology: &Topology) -> Vec<PairReport> {
        let meta_leader = self.routes.hints().leader(GroupId::META).map(|leader| leader.node);
        let leaders =
            topology.groups().keys().filter_map(|group| self.routes.leader_of_group(*group)).chain(meta_leader);
        let mut leaders: Vec<_> = leaders.filter(|node| *node != self.replicas.node()).collect();
        leaders.sort_unstable();
        leaders.dedup();
        let answers =
            join_all(leaders.into_iter().map(|node| self.peers.ask(node, Ask::PairReport, &[], WAIT_MAX))).await;
        let mut reports = self.own_pair_reports();
        for answer in answers.iter().flatten() {
            let (theirs, trailers): (Vec<PairReport>, Vec<_>) = postcard::from_bytes(answer).unwrap_or_default();
            reports.extend(theirs.into_iter().zip(trailers).map(|(report, trailer)| PairReport { trailer, ..report }));
        }
        reports.sort_unstable_by_key(|report| (report.group, std::cmp::Reverse(report.generation)));
        reports.dedup_by_key(|report| report.group);
        reports
    }
}

/// Whether each group with slots has logged the present role, and its report `holds`.
fn covers(topology: &Topology, reports: &[PairReport], holds: &dyn Fn(&PairReport) -> bool) -> bool {
    let counts = |report: &PairReport| report.generation == topology.pairing().generation && holds(report);
    topology.groups_in_use().all(|group| reports.iter().any(|report| report.group == group && counts(report)))
}

/// Some slots of all groups, as ranges.
fn united(reports: &[PairReport], slots_of: &dyn Fn(&ReportTrailer) -> SlotSet) -> String {
    let others = reports.iter().fold(SlotSet::ALL, |others, report| others.without(&slots_of(&report.trailer)));
    SlotSet::ALL.without(&others).to_string()
}

fn worst_link(pairing: &Pairing, reports: &[PairReport]) -> Option<StandbyStatus> {
    let groups = || reports.iter().filter(|report| report.group != GroupId::META);
    let worst_first = [LinkState::Stopped, LinkState::Sync, LinkState::Connecting, LinkState::Connected];
    let notes = || worst_first.into_iter().flat_map(|state| groups().filter(move |report| report.note.state == state));
    Some(StandbyStatus {
        source: pairing.source()?.login.to_string(),
        state: notes().next().map_or(LinkState::Connected, |report| report.note.state),
        lag_ms: groups().map(|report| report.lag_ms).max().unwrap_or(0),
        is_whole: groups().all(|report| report.is_whole),
        missing_slots: united(reports, &|trailer| trailer.missing_slots),
        copied_slots: groups().map(|report| report.copied_slots).sum(),
        source_groups: groups().map(|report| report.source_groups).max().unwrap_or(0),
        trouble: notes().find_map(|report| report.note.trouble.clone()),
    })
}

fn as_replica(pairing: &Pairing, reports: &[PairReport]) -> Option<FollowStatus> {
    let source = pairing.source()?;
    let link = worst_link(pairing, reports)?;
    let address = source.login.addresses.first()?;
    Some(FollowStatus {
        host: address.host.clone(),
        port: address.port,
        replication_id: if link.is_whole {
            format!("{:0>40}", source.lineage.cluster.to_string())
        } else {
            String::new()
        },
        offset: 0,
        key_count: reports.iter().map(|report| report.key_count).sum(),
        link: LinkStatus { state: link.state, lag_bytes: 0, silent_seconds: link.lag_ms / 1000, trouble: link.trouble },
    })
}
