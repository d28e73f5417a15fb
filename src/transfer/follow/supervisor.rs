//! Keeps a link while this node leads a group that follows, and connects again whenever a connection ends.

use std::io::{self, BufReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures_util::FutureExt;
use tokio::task::JoinSet;

use super::applier::Applier;
use super::feed::Feed;
use super::handshake::{Start, shake_hands};
use super::link::{Link, LinkError};
use super::snapshot::check_snapshot;
use super::spool::{BUFFER_BYTES, Spool};
use crate::cluster::{LinkState, LinkStatus};
use crate::group::{FollowFence, FollowOp};
use crate::server::Shared;
use crate::task::{self, Spawn};

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// While connections end soon after the source has forked for them.
const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(60);
const HIDING_INTERVAL: Duration = Duration::from_millis(100);
const REASON_CHARS_MAX: usize = 1024;

/// Ends the link when it is dropped, as when the node stops.
struct Held(Arc<Link>);

/// Runs until aborted.
pub async fn keep_link(shared: Arc<Shared>) {
    let (mut changes, mut threads, mut held) = (shared.replication.routes.changes(), JoinSet::new(), None::<Held>);
    loop {
        if !held.as_ref().is_some_and(|Held(link)| link.is_wanted()) {
            held = shared.replication.replicas.led_groups().into_iter().find_map(|group| {
                let (source, generation) =
                    group.read_following(|state| Some((state.source.clone()?, state.generation)))?;
                let link = Link { shared: shared.clone(), group, source, generation, is_ended: AtomicBool::new(false) };
                Some(Held(Arc::new(link)))
            });
            if let Some(link) = held.as_ref().map(|Held(link)| link.clone()) {
                threads.start(task::spawn_blocking(move || run(&link)).map(drop));
            }
        }
        tokio::select! {
            _ = changes.changed() => (),
            Some(_) = threads.join_next() => (),
            () = tokio::time::sleep(HIDING_INTERVAL), if held.is_some() => {
                if let Some(Held(link)) = &held {
                    link.group.hide_due_keys().await;
                }
            }
        }
    }
}

fn run(link: &Link) {
    link.report(|status| *status = LinkStatus::default());
    let mut pause = Duration::ZERO;
    while link.pause(pause).is_ok() {
        let (began, mut pause_max) = (Instant::now(), PAUSE_MAX);
        let Err(error) = connect_and_follow(link, &mut pause_max) else { continue };
        let reason: String = error.to_string().replace(char::is_control, " ").chars().take(REASON_CHARS_MAX).collect();
        if error.is_lasting() && log_stop(link, &reason) {
            return tracing::error!(reason, "the link to Redis has stopped; remove the cause and repeat REPLICAOF");
        }
        link.report(|status| (status.state, status.lag_bytes) = (LinkState::Connecting, 0));
        link.report_trouble(&reason);
        pause = if began.elapsed() > pause_max { PAUSE_MIN } else { (2 * pause).clamp(PAUSE_MIN, pause_max) };
    }
    tracing::info!("this node no longer holds the link to Redis");
}

fn connect_and_follow(link: &Link, pause_max: &mut Duration) -> Result<(), LinkError> {
    let known = link.group.read_following(Clone::clone);
    if known.generation != link.generation {
        return Err(LinkError::Uncommitted);
    } else if let Some(failure) = known.failure {
        return Err(LinkError::Failed(failure));
    }
    let (connection, start, dialect) = shake_hands(link, known.resume_point())?;
    let config = &link.shared.config;
    let spool = Spool::new(config.data_dir.clone(), config.disk_free_min.0);
    let mut feed = BufReader::with_capacity(BUFFER_BYTES, Feed::new(link, connection, &spool));
    if matches!(start, Start::Snapshot(_)) {
        *pause_max = SNAPSHOT_PAUSE_MAX;
        // § The old keys stay until the new snapshot is here, whole and fit to be loaded.
        check_snapshot(&mut feed)?;
    }
    feed.get_mut().is_streaming = true;
    std::thread::scope(|scope| {
        let apply = || {
            let applied = Applier::new(link, &spool, known.version).run(start, dialect);
            spool.close();
            applied
        };
        let applier = std::thread::Builder::new().name("follow".to_owned()).spawn_scoped(scope, apply)?;
        let received = io::copy(&mut feed, &mut io::sink());
        drop(feed);
        // What has been received is still applied, since the source may be gone for good.
        spool.close();
        applier.join().expect("a panic ends the process")?;
        Ok(received.map(drop)?)
    })
}

fn log_stop(link: &Link, reason: &str) -> bool {
    let (group, op) = (link.group.clone(), FollowOp::Stop(reason.to_owned()));
    let fence = FollowFence::Link { version: group.read_following(|state| state.version), has_transaction: false };
    let (runtime, logged) =
        (&link.group.runtime, async move { group.submit_following(BytesMut::new(), op, fence).await });
    link.is_wanted() && runtime.block_on(task::spawn_on(runtime, logged)).unwrap_or(false)
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.is_ended.store(true, Relaxed);
    }
}
