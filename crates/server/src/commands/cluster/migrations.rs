//! Valkey 9's CLUSTER MIGRATESLOTS and related commands, and Redis 8.4's CLUSTER MIGRATION: they start the same moves
//! as CLUSTER SETSLOT, and return at once.
//!
//! Key slots move in blocks of sixteen. The key slots of a block that were not named move too, and a later job for them
//! finds them moved or moving.
//!
//! Sources: <https://valkey.io/commands/cluster-migrateslots/>,
//! <https://redis.io/docs/latest/commands/cluster-migration/>.

use std::collections::BTreeSet;

use kvorum_command::{ClusterMigration, WireError, integer_argument};
use kvorum_control::plane::ControlPlane;
use kvorum_protocol::slot::{KeySlot, Slot};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::Timestamp;
use kvorum_runtime::collections::{CollectTree, SortedMap};
use kvorum_topology::{GroupId, NodeId, Topology};

use crate::commands::cluster::slots::{BY_OPERATOR, key_slot, ranges};
use crate::commands::context::CommandContext;
use crate::local_node::LocalNode;
use crate::resharding::{KeySlotRange, Migration, MigrationState, Resharding};

/// What one job is to move, and where.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Wanted {
    ranges: Vec<KeySlotRange>,
    target: NodeId,
}

pub async fn run(
    command: ClusterMigration,
    args: &Args<'_>,
    context: &mut CommandContext<'_>,
) -> Result<(), WireError> {
    let shared = context.shared;
    let reply = &mut *context.reply;
    let control = &shared.local.control;
    match command {
        ClusterMigration::Migrateslots => {
            let topology = control.replicas.newest_topology();
            let wanted = parse(args, &topology, control.replicas.node())?;
            let jobs = wanted.into_iter().map(|wanted| export_job(wanted, &topology, &shared.resharding()));
            match start(jobs.collect::<Result<_, _>>()?, &shared.resharding()).await {
                Ok(()) => reply.ok(),
                Err(reason) => refuse(&reason, reply),
            }
        }
        ClusterMigration::Getslotmigrations => {
            let jobs = look(&shared.resharding());
            reply.array(jobs.len());
            jobs.iter().for_each(|job| as_valkey(job, control.replicas.node(), reply));
        }
        ClusterMigration::Cancelslotmigrations => match cancel(|_| true, &shared.resharding()).await {
            Ok(0) => return Err(WireError::NoMigrations),
            Ok(_) => reply.ok(),
            Err(reason) => refuse(&reason, reply),
        },
        ClusterMigration::Migration => return migration(args, context).await,
    }
    Ok(())
}

async fn migration(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let shared = context.shared;
    let reply = &mut *context.reply;
    let task = match (args.len(), args[3].to_ascii_lowercase().as_slice()) {
        (5, b"id") => Some(Some(String::from_utf8_lossy(&args[4]).into_owned())),
        (4, b"all") => Some(None),
        _ => None,
    };
    let is_asked = |job: &Migration| matches!(&task, Some(id) if id.as_ref().is_none_or(|id| *id == job.id));
    match (args[2].to_ascii_lowercase().as_slice(), &task) {
        (b"import", _) => {
            let ranges = ranges(args, 3, "cluster|migration")?;
            let job = import_job(ranges, &shared.local.control.replicas.newest_topology(), &shared.local)?;
            let id = job.id.clone();
            match start(vec![job], &shared.resharding()).await {
                Ok(()) => reply.bulk(id.as_bytes()),
                Err(reason) => refuse(&reason, reply),
            }
        }
        (b"status", Some(_)) => {
            let jobs: Vec<Migration> = look(&shared.resharding()).into_iter().filter(is_asked).collect();
            reply.array(jobs.len());
            jobs.iter().for_each(|job| as_redis(job, &shared.local.control, reply));
        }
        (b"cancel", Some(_)) => match cancel(is_asked, &shared.resharding()).await {
            Ok(count) => reply.integer(i64::try_from(count).unwrap_or(i64::MAX)),
            Err(reason) => refuse(&reason, reply),
        },
        _ => return Err(WireError::UnknownArgument),
    }
    Ok(())
}

fn refuse(reason: &str, reply: &mut Reply) {
    reply.error(&format!("ERR {}", reason.replace(['\r', '\n'], " ")));
}

/// `SLOTSRANGE start end [start end ...] NODE id`, once or more.
fn parse(args: &Args<'_>, topology: &Topology, own: NodeId) -> Result<Vec<Wanted>, WireError> {
    let mut wanted = Vec::new();
    let mut at = 2;
    while at < args.len() {
        let mut ranges: Vec<KeySlotRange> = Vec::new();
        if !args[at].eq_ignore_ascii_case(b"slotsrange") {
            return Err(WireError::Syntax);
        }
        at += 1;
        while args.get(at).is_some_and(|word| integer_argument(word).is_ok()) {
            let range = (key_slot(&args[at])?, key_slot(args.get(at + 1).ok_or(WireError::Syntax)?)?);
            ranges.push(checked(range, &ranges)?);
            at += 2;
        }
        if ranges.is_empty() {
            return Err(WireError::NoSlotRanges);
        }
        let (Some(word), Some(id)) = (args.get(at), args.get(at + 1)) else { return Err(WireError::Syntax) };
        if !word.eq_ignore_ascii_case(b"node") {
            return Err(WireError::Syntax);
        }
        at += 2;
        wanted.push(Wanted { ranges, target: target(id, topology, own)? });
    }
    Ok(wanted)
}

fn checked(range: KeySlotRange, before: &[KeySlotRange]) -> Result<KeySlotRange, WireError> {
    if range.0 > range.1 {
        return Err(WireError::SlotRangeReversed(range.0, range.1));
    }
    match before.iter().find(|other| range.0 <= other.1 && other.0 <= range.1) {
        Some(other) => Err(WireError::SlotRangesOverlap { range, before: *other }),
        None => Ok(range),
    }
}

fn target(id: &[u8], topology: &Topology, own: NodeId) -> Result<NodeId, WireError> {
    let node = NodeId::parse(id).ok_or_else(|| WireError::InvalidNodeName(WireError::echo(id)))?;
    match topology.node(node) {
        None => Err(WireError::UnknownNodeName(node)),
        Some(_) if node == own => Err(WireError::TargetIsMyself),
        Some(_) => Ok(node),
    }
}

fn slots_in(ranges: &[KeySlotRange]) -> BTreeSet<Slot> {
    ranges.iter().flat_map(|(first, last)| first.up_to(*last)).map(KeySlot::slot).collect_tree()
}

fn job(wanted: Wanted, source: NodeId, topology: &Topology, local: &LocalNode) -> Result<Migration, WireError> {
    let Wanted { ranges, target } = wanted;
    let slots = topology.receivers(slots_in(&ranges), target, &local.control.routes.hints());
    let slots = slots.ok_or(WireError::LeadsNothing(target))?;
    let job = Migration { ranges, slots, ..Migration::new(source, target, Timestamp::wall_now()) };
    Ok(Migration { left: job.slot_count(), ..job })
}

/// This node has the slots, or has had them: the target may have them by now.
fn export_job(wanted: Wanted, topology: &Topology, resharding: &Resharding<'_>) -> Result<Migration, WireError> {
    let active = look(resharding).into_iter().filter(|job| job.state == MigrationState::Active);
    let covered: Vec<Migration> = active.collect();
    let all = || wanted.ranges.iter().flat_map(|(first, last)| first.up_to(*last));
    if let Some(moving) = all().find(|key_slot| covered.iter().any(|job| job.covers(*key_slot))) {
        return Err(WireError::AlreadyMigrating(moving));
    }
    let hints = resharding.local.control.routes.hints();
    let leader = |group: GroupId| hints.leader(group).map(|leader| leader.node);
    let own = resharding.local.control.replicas.node();
    let is_served = |slot: &Slot| {
        leader(topology.group_of(*slot)) == Some(own) || leader(topology.destination_of(*slot)) == Some(wanted.target)
    };
    if !slots_in(&wanted.ranges).iter().all(is_served) {
        return Err(WireError::SlotsNotServed);
    }
    job(wanted, own, topology, resharding.local)
}

/// This node is to have the slots.
fn import_job(ranges: Vec<KeySlotRange>, topology: &Topology, local: &LocalNode) -> Result<Migration, WireError> {
    let hints = local.control.routes.hints();
    let own = local.control.replicas.node();
    let leader = |slot: Slot| hints.leader(topology.group_of(slot)).map(|leader| leader.node);
    let owners: BTreeSet<NodeId> =
        slots_in(&ranges).into_iter().filter_map(leader).filter(|node| *node != own).collect_tree();
    if owners.len() > 1 {
        return Err(WireError::SeveralSources);
    }
    // All of them came with others of their blocks.
    let source = owners.first().copied().unwrap_or(own);
    job(Wanted { ranges, target: own }, source, topology, local)
}

/// All of the jobs, or none.
async fn start(mut jobs: Vec<Migration>, resharding: &Resharding<'_>) -> Result<(), String> {
    let mut seen = SortedMap::<Slot, NodeId>::new();
    for (slot, target) in jobs.iter().flat_map(|job| job.slots.values().flatten().map(|slot| (*slot, job.target))) {
        if seen.insert(slot, target).is_some_and(|other| other != target) {
            let (first, last) = slot.key_slot_bounds();
            return Err(format!("Slot ranges in migrations overlap: slots {first}-{last} move together"));
        }
    }
    let control = &resharding.local.control;
    for at in 0..jobs.len() {
        if let Err(reason) = begin(&mut jobs[at], control).await {
            give_up(&jobs, control).await;
            return Err(reason);
        }
    }
    let topology = control.replicas.newest_topology();
    jobs.into_iter().for_each(|job| resharding.migrations.note(job, &topology, Timestamp::wall_now()));
    Ok(())
}

/// What others have begun already goes on without the job.
async fn begin(job: &mut Migration, control: &ControlPlane) -> Result<(), String> {
    for (to, slots) in &job.slots {
        job.moves.extend(control.moves.start_moves(*to, slots.clone(), BY_OPERATOR).await?);
    }
    Ok(())
}

async fn give_up(jobs: &[Migration], control: &ControlPlane) {
    if let Err(error) = control.moves.cancel_moves(|moved| jobs.iter().any(|job| job.has_begun(moved))).await {
        tracing::warn!(%error, "moves that were started with others that could not be go on");
    }
}

fn look(resharding: &Resharding<'_>) -> Vec<Migration> {
    let control = &resharding.local.control;
    let now = Timestamp::wall_now();
    let topology = control.replicas.newest_topology();
    resharding.migrations.adopt(&topology, &control.routes.hints(), control.replicas.node(), now);
    resharding.migrations.look(&topology, now)
}

/// How many jobs were under way.
async fn cancel(is_asked: impl Fn(&Migration) -> bool, resharding: &Resharding<'_>) -> Result<usize, String> {
    // The other end may have begun one a moment ago.
    resharding.local.control.moves.with_all_moves().await?;
    let active = look(resharding).into_iter().filter(|job| job.state == MigrationState::Active && is_asked(job));
    let active: Vec<Migration> = active.collect();
    resharding.local.control.moves.cancel_moves(|moved| active.iter().any(|job| job.has_begun(moved))).await?;
    let ids = active.iter().map(|job| job.id.clone()).collect_tree();
    resharding.migrations.note_cancelled(
        &ids,
        &resharding.local.control.replicas.newest_topology(),
        Timestamp::wall_now(),
    );
    Ok(active.len())
}

fn text_of(ranges: &[KeySlotRange]) -> String {
    ranges.iter().map(|(first, last)| format!("{first}-{last}")).collect::<Vec<_>>().join(" ")
}

/// What there is to say beside the state.
fn remark(job: &Migration) -> String {
    match job.state {
        MigrationState::Active => format!("{} of {} blocks have moved", job.slot_count() - job.left, job.slot_count()),
        MigrationState::Failed => format!("{} blocks are in other groups, see kvorum cluster events", job.left),
        MigrationState::Done | MigrationState::Cancelled => String::new(),
    }
}

fn as_valkey(job: &Migration, own: NodeId, reply: &mut Reply) {
    let state = match job.state {
        MigrationState::Active => "migrating",
        MigrationState::Done => "success",
        MigrationState::Cancelled => "cancelled",
        MigrationState::Failed => "failed",
    };
    let heard = if job.state == MigrationState::Active { Timestamp::wall_now() } else { job.updated };
    reply.map(11);
    for (name, text) in [
        ("name", job.id.clone()),
        ("operation", if job.target == own { "IMPORT" } else { "EXPORT" }.to_owned()),
        ("slot_ranges", text_of(&job.ranges)),
        ("target_node", job.target.to_string()),
        ("source_node", job.source.to_string()),
    ] {
        reply.bulk(name.as_bytes());
        reply.bulk(text.as_bytes());
    }
    for (name, at) in [("create_time", job.created), ("last_update_time", job.updated), ("last_ack_time", heard)] {
        reply.bulk(name.as_bytes());
        reply.integer(at.as_ms() / 1000);
    }
    for (name, text) in [("state", state.to_owned()), ("message", remark(job))] {
        reply.bulk(name.as_bytes());
        reply.bulk(text.as_bytes());
    }
    reply.bulk(b"cow_size");
    reply.integer(0);
}

/// The longest that one of its slots was frozen here. As in Redis, only the source of a job that is done tells it.
fn write_pause_ms(job: &Migration, control: &ControlPlane) -> i64 {
    if job.state != MigrationState::Done || job.source != control.replicas.node() {
        return 0;
    }
    let groups = control.replicas.groups();
    let slots = job.slots.values().flatten();
    let longest = slots.flat_map(|slot| groups.iter().filter_map(|group| group.frozen_for(*slot))).max();
    longest.map_or(0, |longest| longest.as_micros().div_ceil(1000) as i64)
}

fn as_redis(job: &Migration, control: &ControlPlane, reply: &mut Reply) {
    let own = control.replicas.node();
    let state = match job.state {
        MigrationState::Active => "in_progress",
        MigrationState::Done => "completed",
        MigrationState::Cancelled => "canceled",
        MigrationState::Failed => "failed",
    };
    let error = if job.state == MigrationState::Failed { remark(job) } else { String::new() };
    let end = if job.state == MigrationState::Active { 0 } else { job.updated.as_ms() };
    reply.map(12);
    for (name, text) in [
        ("id", job.id.clone()),
        ("slots", text_of(&job.ranges)),
        ("source", job.source.to_string()),
        ("dest", job.target.to_string()),
        ("operation", if job.target == own { "import" } else { "migrate" }.to_owned()),
        ("state", state.to_owned()),
        ("last_error", error),
    ] {
        reply.bulk(name.as_bytes());
        reply.bulk(text.as_bytes());
    }
    let created = job.created.as_ms();
    for (name, number) in [
        ("retries", job.retries.into()),
        ("create_time", created),
        ("start_time", created),
        ("end_time", end),
        ("write_pause_ms", write_pause_ms(job, control)),
    ] {
        reply.bulk(name.as_bytes());
        reply.integer(number);
    }
}
