//! Runs the links to Redis for the groups that this node leads, and reconnects whenever a connection ends.

use std::io::{self, BufReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures_util::FutureExt;
use kvorum_control::files::{BUFFER_BYTES, Spool};
use kvorum_group::{FollowFence, FollowOp, Group};
use kvorum_protocol::slot::KeySlot;
use kvorum_runtime::task::{self, Spawn};
use kvorum_server::Shared;
use kvorum_topology::{FollowSource, Followed, Halt, LinkState, LinkStatus};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::applier::{Applier, Sink};
use super::dispatcher::Dispatcher;
use super::feed::Feed;
use super::handshake::{Start, shake_hands};
use super::intake::Intake;
use super::link::{Job, Link, LinkError};
use super::snapshot::check_snapshot;
use super::surveyor::survey;

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The longest pause before reconnecting after a connection that began with a snapshot. It is long because each
/// snapshot makes the source fork.
const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(60);
/// How often `Group::hide_due_keys` is called for each led group that follows Redis.
const HIDING_INTERVAL: Duration = Duration::from_millis(100);

/// Ends the link when it is dropped, as when the node stops.
struct Held(Arc<Link>);

/// Starts and ends this node's links as leaderships and sources change. Runs until aborted.
pub async fn keep_link(shared: Arc<Shared>) {
    let mut changes = shared.local.control.routes.changes();
    let mut threads = JoinSet::new();
    let mut held = Vec::<Held>::new();
    let mut tick = tokio::time::interval(HIDING_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let mut groups = shared.local.control.replicas.led_groups();
        groups
            .retain(|group| group.is_following() || shared.local.control.replicas.newest_topology().follows_streams());
        let mut wanted: Vec<_> = groups.iter().flat_map(|group| links_of(&shared, group)).collect();
        held.retain(|Held(link)| link.is_wanted() && wanted.extract_if(.., |other| is_same(link, other)).count() > 0);
        for link in wanted.into_iter().map(Arc::new) {
            held.push(Held(link.clone()));
            threads.start(task::spawn_blocking(move || run(&link)).map(drop));
        }
        tokio::select! {
            _ = changes.changed() => (),
            Some(_) = threads.join_next() => (),
            _ = tick.tick(), if !groups.is_empty() => {
                for group in &groups {
                    group.hide_due_keys().await;
                }
            }
        }
    }
}

/// The links that the group's leader should run: one for each stream whose first key slot the group owns. The owner of
/// key slot 0 also runs the survey of a Redis Cluster.
fn links_of(shared: &Arc<Shared>, group: &Arc<Group>) -> Vec<Link> {
    let link = |source, generation, job| Link {
        shared: shared.clone(),
        group: group.clone(),
        source,
        generation,
        job,
        is_ended: AtomicBool::new(false),
        source_run_id: Mutex::default(),
        published_offset: Mutex::default(),
    };
    let topology = shared.local.control.replicas.newest_topology();
    let Followed { source: Some(source), generation, streams, is_cluster, .. } = topology.followed() else {
        return Vec::from_iter(
            group.read_following(|state| Some(link(state.source.clone()?, state.generation, Job::Whole))),
        );
    };
    let owns = |first: Option<KeySlot>| first.is_some_and(|first| topology.group_of(first.slot()) == group.id());
    let own =
        streams.iter().filter(|stream| stream.halt.is_none() && owns(stream.key_slots.iter().next())).map(|stream| {
            let source =
                FollowSource { host: stream.primary.host.clone(), port: stream.primary.port, ..source.clone() };
            link(source, *generation, Job::Stream(stream.clone(), topology.clone()))
        });
    own.chain((*is_cluster && owns(KeySlot::new(0))).then(|| link(source.clone(), *generation, Job::Survey))).collect()
}

fn is_same(one: &Link, other: &Link) -> bool {
    (one.id(), one.generation, &one.source) == (other.id(), other.generation, &other.source)
        && !matches!((&one.job, &other.job), (Job::Stream(_, old), Job::Stream(_, new)) if old.slots() != new.slots())
}

fn run(link: &Arc<Link>) {
    link.report(|status| *status = LinkStatus::default());
    let mut pause = Duration::ZERO;
    while link.pause(pause).is_ok() {
        let began = Instant::now();
        let mut pause_max = PAUSE_MAX;
        let Err(error) = connect_and_follow(link, &mut pause_max) else { continue };
        let reason = error.reason();
        if error.is_lasting() && log_stop(link, &error) {
            if error.is_slot_move() {
                return tracing::info!("the source moves slots, so a shard is copied again afterwards");
            }
            return tracing::error!(reason, "the link to Redis has stopped until REPLICAOF is repeated");
        }
        link.report(|status| (status.state, status.lag_bytes) = (LinkState::Connecting, 0));
        link.report_trouble(&reason);
        pause = if began.elapsed() > pause_max { PAUSE_MIN } else { (2 * pause).clamp(PAUSE_MIN, pause_max) };
    }
    tracing::info!("this node no longer holds the link to Redis");
}

fn connect_and_follow(link: &Arc<Link>, pause_max: &mut Duration) -> Result<(), LinkError> {
    let (points, held, sink) = match &link.job {
        Job::Survey => return survey(link),
        Job::Stream(stream, topology) => Dispatcher::find(link, stream, topology)
            .map(|dispatcher| (dispatcher.points(), dispatcher.held.clone(), Sink::Groups(dispatcher)))?,
        Job::Whole => {
            let known = link.group.read_following(Clone::clone);
            if known.generation != link.generation {
                return Err(LinkError::Uncommitted);
            } else if let Some(failure) = known.failure {
                return Err(LinkError::Failed(failure));
            }
            // A REPLICAOF that restarts a stopped link asks for a new snapshot, whatever that snapshot holds.
            let is_restarted = known.version == known.generation && known.resume_point().is_none();
            let held = known.point.clone().filter(|_| !is_restarted);
            (Vec::from_iter(known.resume_point().cloned()), held, Sink::Group { version: known.version })
        }
    };
    let (connection, start, dialect) = shake_hands(link, points, held.as_ref())?;
    let config = &link.shared.config;
    let spool = Spool::new(config.data_dir.clone(), config.disk_free_min.0);
    let mut feed =
        BufReader::with_capacity(BUFFER_BYTES.min(link.batch_bytes_max()), Feed::new(link, connection, &spool));
    if matches!(start, Start::Snapshot(_)) {
        *pause_max = SNAPSHOT_PAUSE_MAX;
        // § The old keys are kept until the whole snapshot is spooled and has been verified.
        check_snapshot(&mut feed)?;
    }
    feed.get_mut().is_streaming = true;
    std::thread::scope(|scope| {
        let apply = || {
            let applied = Applier::new(link, &spool, &Intake::new(link, &spool), sink).run(start, dialect);
            spool.close();
            applied
        };
        let applier = std::thread::Builder::new().name("follow".to_owned()).spawn_scoped(scope, apply)?;
        let received = io::copy(&mut feed, &mut io::sink());
        drop(feed);
        // The bytes already received are still applied, since the source may be gone for good.
        spool.close();
        applier.join().expect("a panic ends the process")?;
        Ok(received.map(drop)?)
    })
}

fn log_stop(link: &Link, error: &LinkError) -> bool {
    if let Some(id) = link.id() {
        let halt = if error.is_slot_move() { Halt::Void } else { Halt::Stopped(error.reason()) };
        let topology = || link.shared.local.control.replicas.newest_topology();
        // Other links may change the record at the same time. Retry here instead of reconnecting, because a new
        // connection might make the source fork.
        while link.change_followed(topology().followed(), &|next| next.halt(id, &halt)).is_err()
            && link.pause(PAUSE_MIN).is_ok()
        {}
        return true;
    }
    let group = link.group.clone();
    let op = FollowOp::Stop(error.reason());
    let fence = FollowFence::Link { version: group.read_following(|state| state.version), has_transaction: false };
    let runtime = &link.group.runtime;
    let logged = async move { group.submit_following(BytesMut::new(), op, fence).await };
    link.is_wanted() && runtime.block_on(task::spawn_on(runtime, logged)).unwrap_or(false)
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.is_ended.store(true, Relaxed);
        self.0.id().and_then(|id| self.0.shared.local.control.settings.links.lock().remove(&id));
    }
}
