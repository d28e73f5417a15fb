//! Keeps the node's resident size close to the size of its data.
//!
//! One task compares the two sizes several times a second. It has the log drop the entries that idle replicas hold in
//! memory, has every worker return its free pages, defragments the keyspaces when `policy` expects a gain, and asks for
//! huge pages where they waste nothing. None of this changes anything that is replicated.
//!
//! Outside Linux the resident size cannot be read, so a defragmentation pass runs whenever the data has shrunk.
//!
//! § Writers wait while the ledger has no free memory, and a cache evicts to make up for fragmentation only after a
//! pass has failed to remove it. So whenever memory is short and fragmentation is high, a pass must run and report its
//! end to the ledger.

mod pass;
mod policy;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_raft::NodeLog;
use kvorum_runtime::clock::until_tick;
use kvorum_runtime::platform::{self, HugePages};
use kvorum_runtime::task::Spawn;
use kvorum_server::{LocalNode, Shared};
use pass::{Outcome, Pass};
use policy::{Pace, Policy, Reading};
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// How often the task compares the resident size with the size of the data. A shorter tick costs an idle node more CPU,
/// and a longer one lets fragmentation grow unnoticed.
const TICK: Duration = Duration::from_millis(100);
/// The tick while memory is short. Writers may be waiting for this task, but each such tick interrupts every worker to
/// return its pages.
const SHORT_TICK: Duration = Duration::from_millis(20);
/// Work that is never urgent is done at this interval. It ends between two ticks, so that jitter does not change which
/// tick does the work.
const SLOW_INTERVAL: Duration = Duration::from_millis(450);
/// The most time that is spent on huge pages in each `SLOW_INTERVAL`. The task does nothing else meanwhile, so more
/// time would delay its response to a shortage.
const SWEEP_TIME_MAX: Duration = Duration::from_millis(20);
/// A worker walks over the blocks of so many deleted keys in about 20 ms.
const WALKED_KEYS_MAX: u64 = 100_000;

/// The background task that defragments and returns free memory to the kernel. It runs until it is aborted.
pub async fn keep_small(shared: Arc<Shared>, log: Option<NodeLog>, workers: Vec<Handle>) {
    let mut policy = Policy::new(read(&shared.local), Instant::now());
    let mut workers = Workers { handles: workers, key_count_max: 0 };
    let mut huge_pages = HugePages::new();
    let mut pass = None::<Pass>;
    let replicas = &shared.local.control.replicas;
    let mut slow_tick = Instant::now();
    let mut is_short = false;
    let ledger = replicas.ledger();
    loop {
        match &mut pass {
            Some(running) => {
                let is_pressed = is_short || policy.is_pressed(read(&shared.local));
                if !running
                    .advance(&shared.local, if is_pressed { running.pace_if_pressed } else { Pace::Gentle })
                    .await
                {
                    workers.release_free_memory(read(&shared.local).keys).await;
                    replicas.refresh_memory();
                    // Keys that wait to be freed, as after a flush, are no lasting overhead.
                    let is_freeing = replicas.groups().iter().any(|group| group.keyspace().unfreed_count() > 0);
                    let freed_bytes = freed_bytes(&shared.local).saturating_sub(running.freed_bytes_before);
                    ledger.note_pass(if is_freeing { u64::MAX } else { freed_bytes });
                    policy.note_pass(read(&shared.local), Instant::now());
                    match running.outcome() {
                        Outcome::Completed => policy.note_completed(),
                        Outcome::CutShort => policy.note_cut_short(read(&shared.local)),
                        Outcome::NotBegun => (),
                    }
                    pass = None;
                }
            }
            None => tokio::time::sleep(if is_short { SHORT_TICK } else { until_tick(TICK) }).await,
        }
        let reading = read(&shared.local);
        workers.key_count_max = workers.key_count_max.max(reading.keys);
        let is_slow_tick = slow_tick.elapsed() >= SLOW_INTERVAL;
        if is_slow_tick {
            slow_tick = Instant::now();
        }
        let is_requested = pass.is_none() && shared.purge_requested.swap(false, Ordering::Relaxed);
        if is_slow_tick && let Some(log) = &log {
            log.release_idle();
        }
        // During a pass, pressure counts only on slow ticks, because a pass empties most pages only towards its end,
        // and loses time while it waits for the workers to return theirs.
        let is_pressed = policy.is_pressed(reading) && (pass.is_none() || is_slow_tick);
        let is_awaited = ledger.take_awaited();
        let is_starved = ledger.take_starved();
        is_short = policy::is_short(&ledger.balance(), is_awaited);
        if is_requested || is_pressed || is_short || (is_slow_tick && policy.has_settled(reading)) {
            replicas.refresh_memory();
            workers.release_free_memory(read(&shared.local).keys).await;
        }
        let reading = read(&shared.local);
        let now = Instant::now();
        let wanted = policy.wants_pass(reading, now).or(is_requested.then_some(Pace::Gentle));
        let is_needed = is_short && policy.needs_pass(&ledger.measure(), is_awaited, is_starved, now);
        match (&mut pass, if is_needed { Some(Pace::Urgent) } else { wanted }) {
            (Some(running), Some(Pace::Urgent)) => running.pace_if_pressed = Pace::Urgent,
            (None, Some(pace)) => {
                policy.begin_pass(reading);
                let charge_bytes_max = policy.charge_bytes_max(&ledger.measure(), reading);
                pass = Some(Pass::new(&shared.local, pace, freed_bytes(&shared.local), charge_bytes_max));
            }
            (Some(_), Some(Pace::Gentle)) | (_, None) => (),
        }
        let spare_bytes = (ledger.balance().free_bytes.max(0).unsigned_abs()).saturating_sub(ledger.working_bytes());
        if let Some(mut pages) = huge_pages.take_if(|pages| !pages.allow(spare_bytes) || (is_slow_tick && !is_short)) {
            let sweep = move || {
                pages.sweep(reading.resident_bytes, SWEEP_TIME_MAX);
                pages
            };
            huge_pages = kvorum_raft::blocking(sweep).await.ok();
        }
    }
}

fn read(local: &LocalNode) -> Reading {
    let mut reading = Reading { resident_bytes: platform::anonymous_resident_bytes(), data_bytes: 0, keys: 0 };
    for group in local.control.replicas.groups() {
        let bytes = group.used_bytes() + group.keyspace().moving_bytes();
        reading.data_bytes += bytes.saturating_sub(group.keyspace().cold_size().bytes);
        reading.keys += group.keyspace().counters().keys;
    }
    reading
}

/// A running total that rises by about the size of the keys that are deleted, evicted or spilled. Only the difference
/// between two calls has a meaning.
fn freed_bytes(local: &LocalNode) -> u64 {
    // Keys that grow lower the sum, so it starts high.
    local.control.replicas.groups().iter().fold(u64::MAX / 2, |sum, group| {
        let keyspace = group.keyspace();
        sum.wrapping_add(keyspace.turnover().created_bytes + keyspace.cold_size().bytes).wrapping_sub(keyspace.bytes())
    })
}

/// The threads whose free pages are returned.
struct Workers {
    handles: Vec<Handle>,
    /// The most keys that the node has had since the workers last gave up the pages that they keep in reserve.
    key_count_max: u64,
}

impl Workers {
    /// Returns the allocator's free pages to the kernel. Most of that work runs on a separate thread, because the
    /// workers have heartbeats to answer.
    ///
    /// § To give up its few pages in reserve, a worker walks over every block that it has freed since the last time.
    /// After a flush or a mass expiry that would hold its clients up, so those pages are then left to age out.
    async fn release_free_memory(&mut self, key_count: u64) {
        on_every_thread(&self.handles, platform::collect_empty_pages).await;
        // The error can be ignored, since a panic ends the process.
        let _ = kvorum_raft::blocking(platform::release_free_memory).await;
        if self.key_count_max.saturating_sub(key_count) <= WALKED_KEYS_MAX {
            on_every_thread(&self.handles, platform::release_free_memory).await;
            self.key_count_max = key_count;
        }
    }
}

async fn on_every_thread(workers: &[Handle], call: fn()) {
    let mut tasks = JoinSet::new();
    for worker in workers {
        tasks.start_on(async move { call() }, worker);
    }
    call();
    while tasks.join_next().await.is_some() {}
}
