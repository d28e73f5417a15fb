//! The connections to the source and to the cluster, and how far the cluster has followed.

use std::time::{Duration, Instant};

use indicatif::{HumanBytes, ProgressBar};
use kvorum_protocol::Frame;
use kvorum_topology::{ClusterStatus, FollowStatus, LinkState};

use super::error::MigrateError;
use crate::client::Connection;
use crate::error::{TransferError, keys};
use crate::layout::SourceCluster;
use crate::target::Target;

pub const REPLY_WAIT_MAX: Duration = Duration::from_secs(60);
/// For so long the link may be in trouble, as during a failover.
const TROUBLE_MAX: Duration = Duration::from_secs(15);
pub const POLL_MAX: Duration = Duration::from_millis(100);

pub struct Sides {
    /// Of a Redis Cluster, the node at hand.
    pub source: Connection,
    /// `None` unless the source is a Redis Cluster.
    pub shards: Option<SourceCluster>,
    pub cluster: Target,
    /// The ACL user as whom the command logs in to the cluster, unless that is the default user.
    pub cluster_user: Option<String>,
}

/// The source's reply to INFO.
pub struct Info(pub String);

impl Sides {
    pub fn info(&mut self) -> Result<Info, MigrateError> {
        Ok(Info(self.source.request(&["INFO"])?))
    }

    pub fn ask_cluster(&mut self, command: &'static str, arguments: &[&str]) -> Result<Frame, MigrateError> {
        let words: Vec<&[u8]> = command.split(' ').chain(arguments.iter().copied()).map(str::as_bytes).collect();
        Ok(self.cluster.call(0, &words)?.reply.map_err(|message| TransferError::CommandRefused { command, message })?)
    }

    pub fn status(&mut self) -> Result<ClusterStatus, MigrateError> {
        let command = "CLUSTER KVORUM STATUS";
        let json = if let Frame::Bulk(json) = self.ask_cluster(command, &[])? { json } else { Vec::new() };
        let unread = |error: serde_json::Error| TransferError::CommandRefused { command, message: error.to_string() };
        Ok(serde_json::from_slice(&json).map_err(unread)?)
    }

    /// Fails if the link has stopped.
    pub fn following(&mut self) -> Result<FollowStatus, MigrateError> {
        running(self.status()?.following)
    }

    /// Waits until the cluster has all that the source had at the call. `bar` counts keys.
    pub fn catch_up(&mut self, bar: &ProgressBar) -> Result<(), MigrateError> {
        if self.shards.is_some() {
            return self.reach_shards(bar, None).map(drop);
        }
        let began = Instant::now();
        let mut well_at = Instant::now();
        let mut info = self.info()?;
        loop {
            let following = match self.following() {
                // A node that has just started may not know better until there is a leader.
                Err(MigrateError::NotFollowing) if well_at.elapsed() < TROUBLE_MAX => {
                    self.rest(POLL_MAX)?;
                    continue;
                }
                following => following?,
            };
            show_progress(bar, &following);
            let FollowStatus { replication_id, offset, link, .. } = following;
            let mut trouble = link.trouble;
            if link.state == LinkState::Connected {
                if info.field("master_replid") != Some(&replication_id) {
                    // Redis takes a new id when it gets its first replica.
                    info = self.info()?;
                    trouble = Some("the nodes reach another server at its address".to_owned());
                } else if offset >= info.offset()? {
                    return Ok(());
                }
            }
            match trouble {
                Some(trouble) if well_at.elapsed() > TROUBLE_MAX => return Err(MigrateError::Link(trouble)),
                Some(_) => (),
                None => well_at = Instant::now(),
            }
            self.rest(POLL_MAX.min(began.elapsed() / 4))?;
        }
    }

    /// Sleeps, and keeps the source's `timeout` from closing the connection.
    fn rest(&mut self, duration: Duration) -> Result<(), MigrateError> {
        std::thread::sleep(duration);
        Ok(self.source.try_call(&[b"PING"]).map(drop)?)
    }
}

/// Fails if a link has stopped.
pub fn running(following: Option<FollowStatus>) -> Result<FollowStatus, MigrateError> {
    match following.ok_or(MigrateError::NotFollowing)? {
        FollowStatus { link, .. } if link.state == LinkState::Stopped => {
            Err(MigrateError::Link(link.trouble.unwrap_or_default()))
        }
        following => Ok(following),
    }
}

pub fn show_progress(bar: &ProgressBar, FollowStatus { key_count, link, .. }: &FollowStatus) {
    bar.set_position(*key_count);
    bar.set_message(format!("copied {}, {} to apply", keys(*key_count), HumanBytes(link.lag_bytes)));
}

impl Info {
    pub fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    pub fn number(&self, name: &'static str) -> Result<u64, MigrateError> {
        self.field(name).and_then(|text| text.parse().ok()).ok_or(MigrateError::Info(name))
    }

    pub fn is_cluster(&self) -> bool {
        self.field("cluster_enabled") == Some("1") && self.field("kvorum_version").is_none()
    }

    pub fn offset(&self) -> Result<u64, MigrateError> {
        self.number("master_repl_offset")
    }

    pub fn key_count(&self) -> u64 {
        let count = |line: &str| line.strip_prefix("db")?.split_once(":keys=")?.1.split(',').next()?.parse().ok();
        self.0.lines().filter_map(count).fold(0, u64::saturating_add)
    }
}
