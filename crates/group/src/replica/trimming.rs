//! Keeps a log in memory short, for `--storage memory`.
//!
//! Applied entries are of use only to followers that lack them. Every replica keeps the newest few, for the case that
//! it becomes the leader. A leader also keeps what its followers lack, within `--log-bytes-max`; a follower that is
//! further behind is sent a snapshot. So is a follower that stands still while writers wait for the log's memory.

use std::sync::Arc;
use std::time::Duration;

use kvorum_raft::log::NodeLog;
use kvorum_raft::membership;
use kvorum_runtime::clock::{Boottime, until_tick};
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::{Part, Patience, Reservation};
use kvorum_topology::ReplicaId;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::replica::handle::Group;
use crate::replica::maintenance::ENTRIES_PURGED_AT_ONCE;

/// How often a log that grows slowly is trimmed.
const TICK: Duration = Duration::from_millis(100);
/// Time for openraft to register the snapshot, without which it purges nothing.
const SNAPSHOT_WAIT: Duration = Duration::from_millis(1);
/// Bytes of applied entries that a node's replicas keep in total. Each replica keeps at least `KEPT_BYTES_MIN`.
const KEPT_BYTES: u64 = 8 << 20;
const KEPT_BYTES_MIN: u64 = 1 << 20;
/// The total is at most this part of the node's working memory.
const KEPT_PART: u64 = 8;
/// A leader may keep at least this many bytes of entries while it sends a snapshot, since even an empty snapshot takes
/// a while to send.
const HELD_BYTES_MIN: u64 = 64 << 20;
/// No entries are kept for a follower that has not answered for this long.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// § An entry that alone exceeds what is kept goes after this time. Otherwise it would stay until further writes push
/// it out, and those may be waiting for its memory.
const OVERSIZED_MAX: Duration = Duration::from_secs(1);

pub struct Trimmer {
    pub group: Arc<Group>,
    pub node_log: NodeLog,
    pub log_bytes_max: u64,
    /// Entries below this index are no longer sent to followers.
    pub floor: watch::Sender<u64>,
}

/// For each follower that holds up a purge: the last entry that it has, and since when.
type Standstills = SortedMap<ReplicaId, (u64, Instant)>;

impl Trimmer {
    /// Runs until it is aborted with its group.
    pub async fn run(self) {
        let log = &self.group.log;
        let raft = self.group.raft();
        let ledger = &self.group.memory.ledger;
        let mut reservation = Reservation::new(ledger, Part::Log);
        let mut standstills = Standstills::new();
        let mut oversized = None::<(u64, Instant)>;
        loop {
            let _ = tokio::time::timeout(until_tick(TICK), log.grown()).await;
            self.group.state().metrics.log_bytes.set(log.bytes() as f64);
            reservation.record(log.bytes());
            let is_alone = self.group.leads() && self.group.quorum_follower_count() == 0;
            let total_bytes = if is_alone { 0 } else { KEPT_BYTES.min(ledger.working_bytes() / KEPT_PART) };
            let share = (total_bytes / self.node_log.count_in_memory().max(1) as u64).max(KEPT_BYTES_MIN);
            let kept_bytes = share.min(self.log_bytes_max / 2);
            if log.bytes() <= kept_bytes {
                continue;
            }
            // Errors are ignored, because a stopped core is reported elsewhere.
            if log.snapshot_index() < Some(self.group.applied_index()) {
                let _ = raft.trigger().snapshot().await;
            }
            tokio::time::sleep(SNAPSHOT_WAIT).await;
            let kept_bytes = kept_bytes.max(self.group.standby_log_bytes());
            let first = log.purged_index().map_or(0, |purged| purged + 1);
            let is_oversized = log.entry_bytes(first) > kept_bytes && log.snapshot_index() >= Some(first);
            oversized =
                is_oversized.then(|| oversized.filter(|(index, _)| *index == first).unwrap_or((first, Instant::now())));
            let overdue = oversized.filter(|(_, since)| since.elapsed() >= OVERSIZED_MAX).map(|(index, _)| index);
            if let Some(index) = log.purgeable(kept_bytes, ENTRIES_PURGED_AT_ONCE).or(overdue) {
                let index = self.spare_standby(first, index);
                let _ = raft.trigger().purge_log(self.spare_followers(index, &mut standstills)).await;
            }
        }
    }

    /// Lowers the purge `index` to keep the entries that a standby is about to fetch, within `standby-log-bytes`.
    fn spare_standby(&self, first: u64, index: u64) -> u64 {
        let Group { log, memory, state, standby_cursors, .. } = &*self.group;
        if log.bytes() > state.duties.wanted_log_bytes() {
            return index;
        }
        standby_cursors.spare(first, index, Instant::now(), |waited| memory.ledger.abandons(waited, Patience::Step))
    }

    /// Lowers the purge `index` to keep the entries that followers lack. If the log is already too long, those
    /// followers get a snapshot instead.
    fn spare_followers(&self, index: u64, standstills: &mut Standstills) -> u64 {
        let Group { log, acks, memory, .. } = &*self.group;
        // § Keep the entries after a snapshot that is being sent, or the follower would need one snapshot after
        // another. The larger the snapshot, the more is logged while it is sent.
        let for_snapshot = acks.held().map(|_| self.group.keyspace().counters().bytes.max(HELD_BYTES_MIN));
        let bytes_max = self.log_bytes_max.max(for_snapshot.unwrap_or(0)) + self.group.standby_log_bytes();
        if log.bytes() > bytes_max {
            self.floor.send_replace(index + 1);
            return index;
        }
        let status = membership::status_with_answers(self.group.raft(), acks);
        let before = std::mem::take(standstills);
        let mut spared = index;
        for replica in status.members.keys() {
            let answers = status.heard.get(replica).is_some_and(|age| *age < SILENCE_MAX);
            let matched = status.matched.get(replica).copied().filter(|at| answers && Some(*at) >= log.purged_index());
            let Some(has) = matched.max(acks.held_for(*replica)).filter(|has| *has < index) else { continue };
            // A transfer watches its own progress.
            let is_filled = acks.has_sent_snapshot_since(*replica, Boottime::now());
            let known = before.get(replica).filter(|(had, _)| *had == has && !is_filled);
            let since = known.map_or_else(Instant::now, |(_, since)| *since);
            standstills.insert(*replica, (has, since));
            // § A follower that advances is always spared, or a refill under constant writes would never end.
            if !memory.ledger.abandons(since.elapsed(), Patience::Step) {
                spared = spared.min(has);
            }
        }
        // openraft purges no entry that is on its way, even to a follower that has been given up.
        if memory.ledger.balance().is_low() {
            self.floor.send_if_modified(|floor| std::mem::replace(floor, spared + 1) <= spared);
        }
        spared
    }
}
