//! The settings that every replica of a node runs with: Raft's timers and the read mode.

use std::time::Duration;

/// How a leader confirms that it may answer a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reads {
    /// By its lease, which assumes that clocks of different nodes run at nearly the same speed.
    ByLease,
    /// By a ReadIndex for each batch of reads, which assumes nothing about clocks.
    ByReadIndex,
}

#[derive(Debug, Clone, Copy)]
pub struct Timers {
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
}

impl Timers {
    /// Builds openraft's configuration. An error names the value that does not fit.
    ///
    /// § `may_lose` says that a power loss can cost a node acknowledged entries, which the operator may accept. It lets
    /// a follower's log go backwards. Otherwise a leader that stayed in office would for ever offer that replica only
    /// the entries after the lost ones.
    pub fn raft_config(&self, may_lose: bool) -> Result<openraft::Config, openraft::ConfigError> {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        openraft::Config {
            cluster_name: "kvorum".to_owned(),
            heartbeat_interval: ms(self.heartbeat),
            heartbeat_min_interval: Some(ms(self.heartbeat)),
            election_timeout_min: ms(self.election_min),
            election_timeout_max: ms(self.election_max),
            max_payload_entries: 64,
            enable_pre_vote: Some(true),
            allow_log_reversion: Some(may_lose),
            // A restarted leader does not stand at once. That election has no pre-vote, and would depose a successor.
            enable_leader_restore: Some(false),
            // Snapshots and purges are triggered by the log's size in bytes; see `group/replica/maintenance.rs`.
            snapshot_policy: openraft::SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            removed_leader_step_down: openraft::StepDownPolicy::Never,
            ..Default::default()
        }
        .validate()
    }
}
