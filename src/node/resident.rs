//! Keeps the node's resident size close to the size of its data.
//!
//! One task compares the two a few times a second. It has the log drop what idle replicas hold, has every worker return
//! its free pages, defragments the keyspaces when `policy` expects a gain, and asks for huge pages where they waste
//! nothing. None of this changes anything that is replicated.
//!
//! Outside Linux the resident size cannot be read, so a pass runs whenever the data has shrunk.
//!
//! # What a node holds beside its data
//!
//! * About 2 MB of empty tables per replica, and deleted or replaced values of up to 4 MB beyond the data's own peak.
//! * Per group, a long write's result and working memory, which is up to four times the values that it reads.
//! * Per group, the writes of a transaction or script, and copies of the parts of values that it changes.
//! * The original of a string above 128 KB that was set whole, until each 128 KB of it has been edited.
//! * The newest log entries: 16 MB for all replicas, and large entries until they are applied. An older entry takes 32
//!   bytes until a snapshot lets it go.
//! * Entries on their way to a replica: 8 MB, or one larger entry.
//! * Requests above 128 KB: 12 MB at a time, or one larger request, held twice. Others wait in their sockets.
//! * Other requests and replies: `maxmemory-clients`, and the largest client.
//! * Outcomes of forwarded writes: 16 MB of replies per replica, about 250 bytes for each write in flight, and 5 MB for
//!   the ids of their messages.
//! * During a snapshot, the values that are replaced before it has written them.
//! * At the start, one log segment, before the data is loaded.

mod pass;
mod policy;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::clock::until_tick;
use crate::platform::{self, HugePages};
use crate::raft::{self, NodeLog};
use crate::server::Shared;

use pass::Pass;
use policy::{Pace, Policy, Reading};

const TICK: Duration = Duration::from_millis(100);
/// Work that is never urgent is done on every so many ticks.
const SLOW_TICKS: u64 = 5;
/// Time spent on huge pages per slow tick.
const SWEEP_TIME_MAX: Duration = Duration::from_millis(20);

/// Runs until it is aborted.
pub async fn keep_small(shared: Arc<Shared>, log: Option<NodeLog>, workers: Vec<Handle>) {
    let mut policy = Policy::new(read(&shared), Instant::now());
    let (mut huge_pages, mut pass) = (HugePages::new(), None::<Pass>);
    for tick in 1u64.. {
        match &mut pass {
            Some(running) => {
                let pace = if policy.is_pressed(read(&shared)) { running.pace_if_pressed } else { Pace::Gentle };
                if !running.advance(&shared, pace).await {
                    release_free_memory(&workers).await;
                    policy.note_pass(read(&shared), Instant::now());
                    pass = None;
                }
            }
            None => tokio::time::sleep(until_tick(TICK)).await,
        }
        let (reading, is_slow_tick) = (read(&shared), tick.is_multiple_of(SLOW_TICKS));
        let is_requested = pass.is_none() && shared.purge_requested.swap(false, Ordering::Relaxed);
        if is_slow_tick && let Some(log) = &log {
            log.release_idle();
        }
        // A pass empties most pages only towards its end, and loses time while it waits for the workers.
        let is_pressed = policy.is_pressed(reading) && (pass.is_none() || is_slow_tick);
        // Writes may be waiting for the memory that an earlier write has freed.
        let is_awaited = pass.is_none() && shared.replication.replicas.is_memory_tight();
        if is_requested || is_pressed || is_awaited || (is_slow_tick && policy.has_settled(reading)) {
            release_free_memory(&workers).await;
        }
        let reading = read(&shared);
        match (&mut pass, policy.wants_pass(reading, Instant::now()).or(is_requested.then_some(Pace::Gentle))) {
            (Some(running), Some(Pace::Urgent)) => running.pace_if_pressed = Pace::Urgent,
            (None, Some(pace)) => {
                policy.begin_pass(reading);
                pass = Some(Pass::new(&shared, pace));
            }
            (Some(_), Some(Pace::Gentle)) | (_, None) => (),
        }
        if is_slow_tick && let Some(mut pages) = huge_pages.take() {
            let sweep = move || {
                pages.sweep(reading.resident_bytes, SWEEP_TIME_MAX);
                pages
            };
            huge_pages = raft::blocking(sweep).await.ok();
        }
    }
}

fn read(shared: &Shared) -> Reading {
    let mut reading = Reading { resident_bytes: platform::anonymous_resident_bytes(), data_bytes: 0, keys: 0 };
    for group in shared.replication.replicas.groups() {
        reading.data_bytes += group.used_bytes();
        reading.keys += group.keyspace().counters().keys;
    }
    reading
}

/// The bulk goes back to the kernel on a thread of its own, because the workers have heartbeats to answer.
async fn release_free_memory(workers: &[Handle]) {
    on_every_thread(workers, platform::collect_empty_pages).await;
    // A panic ends the process.
    let _ = raft::blocking(platform::release_free_memory).await;
    on_every_thread(workers, platform::release_free_memory).await;
}

async fn on_every_thread(workers: &[Handle], call: fn()) {
    let mut tasks = JoinSet::new();
    for worker in workers {
        tasks.spawn_on(async move { call() }, worker);
    }
    call();
    while tasks.join_next().await.is_some() {}
}
