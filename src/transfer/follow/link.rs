//! What the parts of a link share. A link lasts for one leadership and one REPLICAOF, through any number of
//! connections.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use crate::client::ClientError;
use crate::cluster::LinkStatus;
use crate::group::{FollowSource, Group};
use crate::rdb::file::FileError;
use crate::server::Shared;
use crate::tls::TlsError;
use crate::transfer::replay::ReplayError;
use crate::transfer::survey::Sentinel;

/// How often a thread that waits checks whether the link is still wanted, or has a new offset to acknowledge.
pub const POLL: Duration = Duration::from_millis(10);

pub struct Link {
    pub shared: Arc<Shared>,
    pub group: Arc<Group>,
    pub source: FollowSource,
    pub generation: u64,
    pub is_ended: AtomicBool,
}

/// Why a connection has ended.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Replay(#[from] ReplayError),
    #[error("{0}; set masterauth and masteruser, and repeat REPLICAOF")]
    Login(ClientError),
    #[error("the source refuses PSYNC ({0}); allow it, or stop the writers and run `kvorum import`")]
    Psync(ClientError),
    #[error(transparent)]
    Sentinel(#[from] Sentinel),
    #[error(
        "the source is a node of a Redis Cluster, which cannot be followed; stop its writers and run `kvorum import`"
    )]
    Cluster,
    #[error("the source is a Kvorum node; add nodes to its cluster with --join, or copy it with `kvorum import`")]
    Kvorum,
    #[error("the source is a replica that has lost its primary")]
    Detached,
    /// As `FollowState::failure` has it.
    #[error("{0}")]
    Failed(String),
    #[error("the cluster did not commit the source's writes")]
    Uncommitted,
}

impl Link {
    /// Once false, it stays false.
    pub fn is_wanted(&self) -> bool {
        let is_over = !self.group.leads() || self.group.read_following(|state| state.generation) != self.generation;
        !(self.is_ended.fetch_or(is_over, Relaxed) || is_over)
    }

    pub fn report(&self, report: impl FnOnce(&mut LinkStatus)) {
        if self.is_wanted() {
            self.group.report_link(report);
        }
    }

    /// Logs each trouble once.
    pub fn report_trouble(&self, trouble: &str) {
        self.report(|status| {
            if status.trouble.replace(trouble.to_owned()).as_deref() != Some(trouble) {
                tracing::warn!(trouble, "the link to Redis makes no progress");
            }
        });
    }

    /// Fails as soon as the link is no longer wanted.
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

impl LinkError {
    /// § Another attempt would fail alike, and might make the source fork each time.
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::Replay(ReplayError::Rdb(error)) => !matches!(error, FileError::Io(_) | FileError::Truncated { .. }),
            Self::Replay(error) => !matches!(error, ReplayError::Io(_) | ReplayError::CutOff),
            Self::Cluster | Self::Kvorum | Self::Sentinel(_) | Self::Failed(_) => true,
            Self::Client(_) | Self::Tls(_) | Self::Login(_) | Self::Psync(_) | Self::Detached | Self::Uncommitted => {
                false
            }
        }
    }
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        Self::Replay(error.into())
    }
}
