//! The state that the parts of a link to Redis share. A link lasts for one leadership and one REPLICAOF, through any
//! number of connections.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use kvorum_config::tls::TlsError;
use kvorum_control::plane::{Delay, LinkReport, SURVEY_ID};
use kvorum_group::Group;
use kvorum_keyspace::rdb::file::FileError;
use kvorum_runtime::task;
use kvorum_server::Shared;
use kvorum_topology::{FollowSource, Followed, LinkStatus, Stream, Topology};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::client::ClientError;
use crate::layout::LayoutError;
use crate::replay::ReplayError;
use crate::survey::Sentinel;

/// How often a thread that waits checks whether the link is still wanted, or has a new offset to acknowledge.
pub const POLL: Duration = Duration::from_millis(10);
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The pause before a batch that lacked memory is checked again. It is long because the check can take as long as
/// applying the writes.
const MEASURING_PAUSE: Duration = Duration::from_secs(1);
const REASON_CHARS_MAX: usize = 1024;
/// One batch from each link totals at most the working memory divided by this, not counting later copies of the
/// batches.
const WORKING_PART: usize = 16;
/// The lower bound of a batch's size limit, however small the working memory is.
const BATCH_BYTES_MIN: usize = 16 << 10;

pub(super) struct Link {
    pub shared: Arc<Shared>,
    pub group: Arc<Group>,
    pub source: FollowSource,
    pub generation: u64,
    pub job: Job,
    pub is_ended: AtomicBool,
    /// The `run_id` of the source's process that this link has followed last.
    pub source_run_id: Mutex<Option<String>>,
    /// The offset in the source's stream up to which this link has published the messages.
    pub published_offset: Mutex<Option<u64>>,
}

pub(super) enum Job {
    /// Replicates a whole Redis into the cluster's only group, whose own state records the source.
    Whole,
    /// Replicates one stream into the groups that own its keys. Holds the topology as of the link's start. The link
    /// ends if a group is reset.
    Stream(Stream, Arc<Topology>),
    /// Watches the shards of a Redis Cluster (`surveyor.rs`).
    Survey,
}

/// Why a connection has ended.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Layout(#[from] LayoutError),
    #[error(transparent)]
    Replay(#[from] ReplayError),
    #[error("{0}; set masterauth and masteruser, and repeat REPLICAOF")]
    Login(ClientError),
    #[error("the source refuses PSYNC ({0}); allow it, or stop the writers and run `kvorum import`")]
    Psync(ClientError),
    #[error(transparent)]
    Sentinel(#[from] Sentinel),
    #[error(
        "the source is a node of a Redis Cluster, so it has only some of the keys; send REPLICAOF NO ONE, and run `kvorum migrate`"
    )]
    Cluster,
    #[error("the source is a Kvorum node; add nodes to its cluster with --join, or copy it with `kvorum import`")]
    Kvorum,
    #[error("the source is a replica that has lost its primary")]
    Detached,
    #[error(
        "the source needs a login, but this cluster would serve its keys without one; set requirepass on every node"
    )]
    Unguarded,
    #[error(
        "the source has restarted or was replaced, and may lack writes that this cluster has; send REPLICAOF NO ONE to \
         keep this cluster's keys, or repeat REPLICAOF to replace them by the source's"
    )]
    OtherHistory,
    /// The text of a failure, in the form that `FollowState::failure` holds.
    #[error("{0}")]
    Failed(String),
    #[error("the cluster did not commit the source's writes")]
    Uncommitted,
    #[error("the node is no longer the primary of this shard")]
    OtherShard,
    #[error("a group that did not follow has taken writes; send REPLICAOF NO ONE and FLUSHALL, and migrate again")]
    Written,
}

impl Link {
    /// Whether the link should keep running. Once false, it stays false.
    pub fn is_wanted(&self) -> bool {
        let is_replaced = || self.group.read_following(|state| state.generation) != self.generation;
        let is_over = !self.group.leads() || (matches!(self.job, Job::Whole) && is_replaced());
        !(self.is_ended.fetch_or(is_over, Relaxed) || is_over)
    }

    pub fn report(&self, report: impl FnOnce(&mut LinkStatus)) {
        if self.id().is_some() {
            self.report_stream(|own| report(&mut own.status));
        } else if self.is_wanted() {
            self.group.report_link(report);
        }
    }

    pub fn report_stream(&self, report: impl FnOnce(&mut LinkReport)) {
        let Some(id) = self.id() else { return };
        let mut links = self.shared.local.control.settings.links.lock();
        if self.is_wanted() {
            report(links.entry(id).or_default());
        }
    }

    pub fn id(&self) -> Option<u64> {
        match &self.job {
            Job::Whole => None,
            Job::Stream(stream, _) => Some(stream.id),
            Job::Survey => Some(SURVEY_ID),
        }
    }

    /// The size limit of a batch: this link's share of the node's working memory.
    pub fn batch_bytes_max(&self) -> usize {
        let count = if let Job::Stream(_, topology) = &self.job { topology.followed().streams.len() } else { 1 };
        (self.shared.local.control.replicas.ledger().working_bytes() as usize / WORKING_PART / count)
            .max(BATCH_BYTES_MIN)
    }

    /// Runs `work` on the group's worker. § A link's thread must not poll the future itself, because timers panic on
    /// that thread once the node stops.
    pub fn start<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> oneshot::Receiver<T> {
        let (sender, result) = oneshot::channel();
        task::spawn_on(&self.group.runtime, async move { drop(sender.send(work.await)) });
        result
    }

    /// Changes the meta group's `Followed` record. Blocks. § Fails unless `known` still belongs to this link's
    /// REPLICAOF.
    pub fn change_followed(&self, known: &Followed, change: &dyn Fn(&mut Followed)) -> Result<(), LinkError> {
        let settings = self.shared.local.control.settings.clone();
        let next = known.with(change);
        let recording = async move { settings.record_followed(&next).await.is_ok() };
        let is_changed = self.is_wanted()
            && known.generation == self.generation
            && self.start(recording).blocking_recv() == Ok(true);
        is_changed.then_some(()).ok_or(LinkError::Uncommitted)
    }

    /// Raises the version of the meta group's record before a stream's load. Blocks. § A REPLICAOF NO ONE that has not
    /// seen this link's snapshot arrive then fails to replace the record, and checks again.
    ///
    /// The first change may only repeat an equal change of another link, made before the snapshot began to arrive. So
    /// the version must rise once more.
    pub fn announce_load(&self) -> Result<(), LinkError> {
        let mut first_version = None;
        loop {
            let topology = self.shared.local.control.replicas.newest_topology();
            let known = topology.followed();
            if known.generation == self.generation && first_version.is_some_and(|first| known.version > first) {
                return Ok(());
            }
            match self.change_followed(known, &|_| ()) {
                Ok(()) => first_version = first_version.or(Some(known.version + 1)),
                Err(_) => self.pause(RETRY_PAUSE)?,
            }
        }
    }

    /// Sets the status's `trouble`, and logs a warning if it has changed.
    pub fn report_trouble(&self, trouble: &str) {
        self.report(|status| {
            if status.trouble.replace(trouble.to_owned()).as_deref() != Some(trouble) {
                tracing::warn!(trouble, "the link to Redis makes no progress");
            }
        });
    }

    /// Sleeps for `duration`. Fails as soon as the link is no longer wanted.
    pub fn pause(&self, duration: Duration) -> Result<(), LinkError> {
        let began = Instant::now();
        while self.is_wanted() {
            if began.elapsed() >= duration {
                return Ok(());
            }
            std::thread::sleep(POLL);
        }
        Err(LinkError::Uncommitted)
    }
}

pub fn pause_for(delay: Delay) -> Duration {
    if delay == Delay::Memory { MEASURING_PAUSE } else { RETRY_PAUSE }
}

impl LinkError {
    /// The error's text, as one line of bounded length.
    pub fn reason(&self) -> String {
        self.to_string().replace(char::is_control, " ").chars().take(REASON_CHARS_MAX).collect()
    }

    pub fn is_slot_move(&self) -> bool {
        matches!(self, Self::Replay(ReplayError::SlotMove | ReplayError::Rdb(FileError::SlotImport)))
    }

    /// Whether the error is permanent. § The link then stops, because a retry would fail in the same way, and might
    /// make the source fork each time.
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::Replay(ReplayError::Rdb(error)) => !matches!(error, FileError::Io(_) | FileError::Truncated { .. }),
            Self::Replay(error) => !matches!(error, ReplayError::Io(_) | ReplayError::CutOff),
            Self::Cluster | Self::Kvorum | Self::Sentinel(_) | Self::Failed(_) | Self::Written | Self::OtherHistory => {
                true
            }
            Self::Client(_)
            | Self::Tls(_)
            | Self::Login(_)
            | Self::Psync(_)
            | Self::Detached
            | Self::Unguarded
            | Self::Uncommitted
            | Self::Layout(_)
            | Self::OtherShard => false,
        }
    }
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        Self::Replay(error.into())
    }
}
