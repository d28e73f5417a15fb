//! Keeps the node's shared log within its size limit, by making the groups that pin its oldest segments release them.

use std::time::Duration;

use kvorum_group::{Replica, retention};
use kvorum_raft::WRITTEN_AGAIN_MAX;
use kvorum_runtime::task::Spawn;
use kvorum_topology::GroupId;
use tokio::time::Instant;

use super::Coordinator;

const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Coordinator {
    /// Keeps the shared log within its size limit. A segment stays until every group is purged past it, so a quiet
    /// group, above all the meta group, would pin every segment. When the log is longer than the busy groups alone
    /// would keep it, the groups that pin the oldest segments are made to release them.
    pub(super) fn release_log(&mut self) {
        if self.log_checked.elapsed() < LOG_CHECK_INTERVAL {
            return;
        }
        self.log_checked = Instant::now();
        self.cover_leaderless();
        let seed = &self.start.seed;
        let data_bytes = |replica: &Replica| replica.group.keyspace().counters().bytes;
        let all_data: u64 = self.replicas.values().map(|(_, replica)| data_bytes(replica)).sum();
        let groups = self.replicas.values().map(|(_, replica)| &*replica.group);
        let usual = retention::plan_log(groups, &seed.space, seed.log_bytes_max);
        // § When the disk is short of space, which the log alone may have caused, the log is limited to the size of the
        // snapshots that would replace it.
        let is_short = seed.space.is_short();
        // The share of a replica that is still loading its snapshot is not known yet.
        if !is_short && !self.unsettled.is_empty() {
            return;
        }
        let bytes_max = if is_short { usual.min(all_data) } else { usual };
        // A follower that is sent a snapshot needs the entries after it. They are held, but only up to this larger
        // limit.
        let overdue = seed.log.pins(usual.saturating_add(all_data.saturating_mul(2)));
        let mut granted = 0u64;
        for pin in seed.log.pins(bytes_max) {
            let log = seed.log.group(pin.group, pin.replica);
            if (pin.group, pin.replica) == (GroupId::META, self.meta.group.state.replica) {
                self.proposals.start(self.meta.group.release_log(log, pin));
                continue;
            }
            let replica = self.replicas.get(&pin.group).filter(|(id, _)| *id == pin.replica);
            let Some((_, replica)) = replica else { continue };
            let may_go = if !is_short {
                replica.group.acks.held().is_none() || overdue.iter().any(|other| other.group == pin.group)
            } else if pin.snapshot > pin.purged {
                true
            } else {
                // § All snapshots started in this round must fit together. A snapshot that does not fit is skipped, and
                // smaller ones may still be written.
                let wanted = granted.saturating_add(data_bytes(replica));
                let fits = seed.space.holds_snapshots_of(wanted);
                granted = if fits { wanted } else { granted };
                fits
            };
            if may_go {
                self.proposals.start(replica.group.release_log(log, pin));
            }
        }
    }

    /// § Snapshots the groups that have long been leaderless. The commit index is known only in memory, so after a
    /// restart without a quorum their entries could not be applied. If those entries were too many to rewrite, they
    /// would pin all later segments for as long as the other nodes were away.
    fn cover_leaderless(&mut self) {
        for (_, replica) in self.leaderless_told.iter().filter_map(|group| self.replicas.get(group)) {
            let group = replica.group.clone();
            let log = &replica.group.log;
            let covers_more =
                group.state().applied_id().is_some_and(|applied| log.snapshot_index() < Some(applied.index));
            if covers_more && log.bytes_since_snapshot() > WRITTEN_AGAIN_MAX && !self.start.seed.space.is_short() {
                // openraft ignores the request while it is building a snapshot, so it is repeated at the next check.
                self.proposals.start(async move { group.trigger_snapshot().await });
            }
        }
    }
}
