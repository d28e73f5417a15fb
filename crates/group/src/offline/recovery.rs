//! From data directories to an image of each group.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{io, slice, thread};

use kvorum_config::Storage;
use kvorum_keyspace::{HashSecret, Image};
use kvorum_protocol::slot::SlotSet;
use kvorum_runtime::clock::{Moment, Timestamp};
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{GroupId, Topology};

use crate::offline::copies::{Blank, Choice, Obstacle, Replay, choose, finish_replays};
use crate::offline::directory::{Adoption, Directory};
use crate::offline::end::RecoveryEnd;
use crate::offline::files::has_history_before;
use crate::offline::owners::{Claimant, has_source_let_go, supplier_of};
use crate::offline::topology::replay_topology;
use crate::{Held, SlotTable, Sweep};

/// Each thread reads the log once for its groups.
const THREAD_COUNT_MAX: usize = 4;
/// Even an idle group logs an entry more often than this.
const SILENCE_MAX: Duration = Duration::from_secs(12);
/// A margin between two clocks: files are retired by the node's clock, and entries are stamped by their group's.
const CLOCK_MARGIN_MS: i64 = 1000;

pub struct Salvage {
    pub topology: Topology,
    pub copies: Vec<GroupCopy>,
    /// The damage that was found, and the data that is known to be missing. § With any of these, the copies are only
    /// a part of what was wanted.
    pub losses: Vec<String>,
    /// What else may differ from the wanted state, although no key is known to be missing.
    pub warnings: Vec<String>,
    /// Something is damaged or missing that older files might replace.
    has_gaps: bool,
}

pub struct GroupCopy {
    pub group: GroupId,
    pub directory: PathBuf,
    /// The stamp of the last entry that was applied.
    pub reached: Timestamp,
    /// The stamp of the last flush or SWAPDB that was replayed.
    pub flushed_at: Option<Timestamp>,
    pub image: Image,
}

#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{} and {} belong to different clusters", .0.display(), .1.display())]
    Clusters(PathBuf, PathBuf),
    #[error("the directories do not say which cluster they belong to: node.kvn and the meta group's log are unusable")]
    NoTopology,
    #[error("the cluster's storage is memory, so its directories hold no keys")]
    Memory,
    #[error(
        "the directories do not reach back to that time:\n  {}\nGive a later time or other nodes' directories, or \
         leave those slots out with --slots. Nodes keep earlier times if they run with --history.", .0.join("\n  ")
    )]
    TooEarly(Vec<String>),
    #[error("no slot can be recovered:\n  {}", .0.join("\n  "))]
    Nothing(Vec<String>),
}

/// Recovers the `wanted` slots up to `end`.
///
/// § Files that were retired before that time are opened only if the others have gaps. A running node must be able to
/// free their space meanwhile.
pub fn salvage_directories(
    paths: &[PathBuf],
    wanted: SlotSet,
    end: &RecoveryEnd,
    sweep: Option<&Arc<Sweep>>,
) -> Result<Salvage, SalvageError> {
    let since = Timestamp(end.time.unwrap_or_else(Timestamp::wall_now).as_ms() - CLOCK_MARGIN_MS);
    let recent = salvage_since(paths, since, wanted, end, sweep);
    if recent.as_ref().is_ok_and(|found| !found.has_gaps) || !paths.iter().any(|path| has_history_before(path, since)) {
        return recent;
    }
    drop(recent);
    salvage_since(paths, Timestamp(0), wanted, end, sweep)
}

fn salvage_since(
    paths: &[PathBuf],
    since: Timestamp,
    wanted: SlotSet,
    end: &RecoveryEnd,
    sweep: Option<&Arc<Sweep>>,
) -> Result<Salvage, SalvageError> {
    let until = end.time;
    let directories = paths.iter().map(|path| Directory::read(path, since, end)).collect::<io::Result<Vec<_>>>()?;
    let mut warnings = Vec::new();
    let mut losses: Vec<String> = directories.iter().flat_map(|directory| directory.damage.clone()).collect();
    let mut topology = newest_topology(&directories)?;
    topology.spread().put_into_force()?;
    match until.map(|until| replay_topology(&directories, Some(until))) {
        Some(Some(earlier)) => topology = earlier,
        Some(None) => {
            warnings.push("function libraries, users and settings are the latest, not those of that time".into())
        }
        None => (),
    }
    let groups: BTreeSet<_> = directories.iter().flat_map(Directory::groups).collect_tree();
    let groups: Vec<_> = groups.into_iter().filter(|group| may_supply(*group, wanted, &topology)).collect();
    let mut choices =
        replay_groups(&groups, &directories, Blank { secret: HashSecret(topology.hash_secret()), sweep }, end)?;
    let copies = take_images(&mut choices, wanted, &topology, until)?;

    let obstacle_of = |group| choices.iter().find(|choice| choice.group == group)?.obstacle.as_ref();
    for GroupCopy { group, .. } in &copies {
        losses.extend(obstacle_of(*group).map(|obstacle| format!("group {group} ends early: {obstacle}")));
    }
    let mut missing = SortedMap::<GroupId, SlotSet>::new();
    for slot in copies.iter().fold(wanted, |left, copy| left.without(&copy.image.slots())).iter() {
        missing.entry(topology.group_of(slot)).or_default().insert(slot);
    }
    let has_gaps =
        !losses.is_empty() || !warnings.is_empty() || missing.keys().any(|group| obstacle_of(*group).is_some());
    warnings.extend(doubts_of_end(&choices, &copies, end));
    for (group, slots) in &missing {
        let reason = obstacle_of(*group).map_or("these directories have no copy of them".into(), Obstacle::to_string);
        losses.push(format!("no data for slots {slots} of group {group}: {reason}"));
    }
    let has_not_begun = |choice: &Choice<'_>| {
        choice.replay.as_ref().is_some_and(|replay| replay.passes_time() && !replay.state.is_founded())
    };
    if missing.keys().any(|group| matches!(obstacle_of(*group), Some(Obstacle::TooEarly(_)))) {
        Err(SalvageError::TooEarly(losses))
    } else if copies.is_empty() && choices.iter().any(has_not_begun) {
        Err(SalvageError::Nothing(vec!["the cluster was founded after that time".into()]))
    } else if copies.is_empty() {
        Err(SalvageError::Nothing([losses, warnings].concat()))
    } else {
        Ok(Salvage { topology, copies, losses, warnings, has_gaps })
    }
}

/// § Only a later entry proves that a copy has all writes up to the requested end. Without one, an idle group cannot be
/// told from a node that was down, cut off or behind, however short the time in between.
fn doubts_of_end(choices: &[Choice<'_>], copies: &[GroupCopy], end: &RecoveryEnd) -> Vec<String> {
    let is_unproven = |group: GroupId| {
        let choice = choices.iter().find(|choice| choice.group == group && choice.obstacle.is_none());
        end.limits(group) && choice.and_then(|choice| choice.replay.as_ref()).is_some_and(|copy| !copy.passes_time())
    };
    let unproven = copies.iter().filter(|copy| is_unproven(copy.group)).map(|GroupCopy { group, reached, .. }| {
        format!(
            "group {group} ends at {}, which is not past --until. If its node was down or cut off from then on, \
             writes are missing; name other nodes' directories too",
            reached.to_rfc3339()
        )
    });
    let unknown = end.entries.keys().filter(|group| choices.iter().all(|choice| choice.group != **group));
    unproven.chain(unknown.map(|group| format!("--until names group {group}, of which nothing is saved"))).collect()
}

/// § Different clusters use the same group and log ids, so their directories must never be mixed.
fn newest_topology(directories: &[Directory]) -> Result<Topology, SalvageError> {
    let mut known = Vec::new();
    for directory in directories {
        let own = directory.topology.clone().or_else(|| replay_topology(slice::from_ref(directory), None));
        known.extend(own.map(|topology| (topology, &directory.path)));
    }
    if let Some(pair) = known.windows(2).find(|pair| pair[0].0.cluster_id() != pair[1].0.cluster_id()) {
        return Err(SalvageError::Clusters(pair[0].1.clone(), pair[1].1.clone()));
    }
    let all = replay_topology(directories, None).into_iter().chain(known.into_iter().map(|(topology, _)| topology));
    let newest = all.max_by_key(Topology::epoch).ok_or(SalvageError::NoTopology)?;
    if newest.storage() == Storage::Memory { Err(SalvageError::Memory) } else { Ok(newest) }
}

/// § A group that was reset or dissolved supplies nothing, although an old copy of it still claims its slots.
fn may_supply(group: GroupId, wanted: SlotSet, topology: &Topology) -> bool {
    let mut moves = topology.moves().map(|(_, moved)| moved).filter(|moved| wanted.contains(moved.slot));
    group >= topology.next_group()
        || (wanted == SlotSet::ALL && topology.group(group).is_some())
        || topology.slots_of(group).any(|slot| wanted.contains(slot))
        || moves.any(|moved| [moved.from, moved.to].contains(&group))
}

fn replay_groups<'a>(
    groups: &[GroupId],
    directories: &'a [Directory],
    blank: Blank<'_>,
    end: &RecoveryEnd,
) -> io::Result<Vec<Choice<'a>>> {
    let until = end.time;
    let is_outdated = |replay: &Replay<'_>| {
        !replay.passes_time() && Some(replay.state.moment().wall().saturating_add(SILENCE_MAX)) < until
    };
    let replay_share = |share: &[GroupId]| -> io::Result<Vec<Choice<'a>>> {
        let mut choices: Vec<_> = share.iter().map(|group| choose(*group, directories, blank, end)).collect();
        for directory in directories {
            finish_replays(directory, choices.iter_mut().filter_map(|choice| choice.replay.as_mut()))?;
        }
        for choice in &mut choices {
            if choice.replay.take_if(|replay| replay.state.lacks_snapshot.load(Ordering::Relaxed)).is_some() {
                choice.obstacle = Some(Obstacle::Following);
            } else if choice.replay.as_ref().is_some_and(is_outdated) {
                choice.obstacle.get_or_insert(Obstacle::Outdated);
            }
        }
        Ok(choices)
    };
    thread::scope(|scope| {
        let shares = groups.chunks(groups.len().div_ceil(THREAD_COUNT_MAX).max(1));
        let threads: Vec<_> = shares.map(|share| scope.spawn(move || replay_share(share))).collect();
        let mut choices = Vec::new();
        for thread in threads {
            choices.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(choices)
    })
}

fn take_images(
    choices: &mut [Choice<'_>],
    wanted: SlotSet,
    topology: &Topology,
    until: Option<Timestamp>,
) -> io::Result<Vec<GroupCopy>> {
    let replays = || choices.iter().filter_map(|choice| choice.replay.as_ref());
    let claimant = |replay: &Replay<'_>| Claimant {
        group: replay.state.id,
        slots: replay.state.read_slots(SlotTable::clone),
        is_exact: replay.passes_time(),
    };
    let claimants = replays().map(claimant).collect::<Vec<_>>();
    let mut supplied = SortedMap::<_, SlotSet>::new();
    for slot in wanted.iter() {
        supplied.entry(supplier_of(slot, &claimants, topology)).or_default().insert(slot);
    }
    let copy = |Replay { source, state, flushed_at, .. }: &Replay<'_>, slots: SlotSet| {
        let reached = state.moment().wall();
        let offset = state.calibration.offset();
        let at = Moment { clock: offset.to_group(until.unwrap_or(reached)), offset };
        let directory = source.directory.path.clone();
        let image = state.keyspace.image(slots, at);
        GroupCopy { group: state.id, directory, reached, flushed_at: *flushed_at, image }
    };
    let mut copies: Vec<_> =
        replays().filter_map(|replay| Some(copy(replay, *supplied.get(&Some(replay.state.id))?))).collect();
    // § If a move's target has a clock that is ahead of the source's, there are times at which the source has dropped
    // the slot and the target has yet to adopt it. Such a slot is taken as it arrives.
    let mut missing = supplied.get(&None).copied().unwrap_or_default();
    for replay in choices.iter_mut().filter_map(|choice| choice.replay.as_mut()) {
        for &Adoption { group, log_id, slot, id } in &replay.source.directory.late_adoptions {
            if group == replay.state.id && missing.contains(slot) && has_source_let_go(slot, id, &claimants) {
                replay.advance_through(log_id)?;
                if replay.state.read_slots(|slots| slots.held(slot)) == Some(Held::Adopted { id }) {
                    let arrived: SlotSet = [slot].into_iter().collect();
                    copies.push(GroupCopy { flushed_at: None, ..copy(replay, arrived) });
                    missing = missing.without(&arrived);
                }
            }
        }
    }
    Ok(copies)
}
