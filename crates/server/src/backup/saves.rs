//! The backups that this node is making, and how its last save ended. `server/backup/` does the work.

use kvorum_command::BackupError;
use kvorum_runtime::clock::{Boottime, Timestamp};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, oneshot};

use crate::local_node::LocalNode;
use crate::stats::Stats;

/// Backups that a node sends to clients at a time.
const SYNCS_MAX: usize = 2;

type Outcome = Result<(), BackupError>;

/// The service that makes backups.
#[derive(Debug, Clone, Copy)]
pub struct Backups<'a> {
    pub local: &'a LocalNode,
    pub saves: &'a Saves,
    pub stats: &'a Stats,
}

#[derive(Debug)]
pub struct Saves {
    state: Mutex<State>,
    requested: Notify,
    syncs: Semaphore,
}

/// What INFO and LASTSAVE report.
#[derive(Debug, Clone, Copy, Default)]
pub struct SaveFigures {
    pub running_seconds: Option<u64>,
    pub last_seconds: Option<u64>,
    pub has_last_failed: bool,
    pub succeeded_at: Option<Timestamp>,
    pub count: u64,
    /// How often BGREWRITEAOF was accepted.
    pub rewrite_count: u64,
}

#[derive(Debug, Default)]
struct State {
    running: Option<(Boottime, oneshot::Sender<Outcome>)>,
    figures: SaveFigures,
}

impl Backups<'_> {
    /// The last save counts as failed for as long as Redis's dump lies in its place.
    pub fn figures(&self) -> SaveFigures {
        let figures = self.saves.figures();
        let is_hindered = self.local.control.replicas.space().foreign_dump.lock().is_some();
        SaveFigures { has_last_failed: figures.has_last_failed || is_hindered, ..figures }
    }
}

impl Default for Saves {
    fn default() -> Self {
        Self { state: Mutex::default(), requested: Notify::new(), syncs: Semaphore::new(SYNCS_MAX) }
    }
}

impl Saves {
    /// Starts a save, unless one is running. The save goes on if the receiver is dropped.
    pub fn request(&self) -> Result<oneshot::Receiver<Outcome>, BackupError> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        if state.running.is_some() {
            return Err(BackupError::InProgress);
        }
        state.running = Some((Boottime::now(), sender));
        state.figures.count += 1;
        self.requested.notify_one();
        Ok(receiver)
    }

    /// Waits for the next request, which must be answered with `finish`.
    pub async fn requested(&self) {
        self.requested.notified().await;
    }

    pub fn finish(&self, outcome: Outcome) {
        let State { running, figures } = &mut *self.state.lock();
        let (began, sender) = running.take().expect("a save was requested");
        figures.last_seconds = Some(Boottime::now().saturating_since(began).as_secs());
        figures.has_last_failed = outcome.is_err();
        figures.succeeded_at = outcome.is_ok().then(Timestamp::wall_now).or(figures.succeeded_at);
        // Nobody waits for a BGSAVE.
        let _ = sender.send(outcome);
    }

    pub fn count_rewrite(&self) {
        self.state.lock().figures.rewrite_count += 1;
    }

    pub fn figures(&self) -> SaveFigures {
        let state = self.state.lock();
        let running = state.running.as_ref().map(|(began, _)| Boottime::now().saturating_since(*began));
        SaveFigures { running_seconds: running.map(|time| time.as_secs()), ..state.figures }
    }

    pub fn admit_sync(&self) -> Result<SemaphorePermit<'_>, BackupError> {
        self.syncs.try_acquire().map_err(|_| BackupError::TooMany(SYNCS_MAX))
    }
}
