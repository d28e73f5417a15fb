//! Disk space across the cluster: which nodes are short of it, and what that means for a group.
//!
//! Each node announces its state with its hints:
//! * A node is *short* when its disk has less free space than `disk-free-min`, or when its log could not preallocate
//!   more (`log/segments.rs`). It transfers its leaderships to nodes that have space (`rebalance/driver.rs`), and keeps
//!   following as long as its log can take entries.
//! * A node is *tight* when it has no space for a snapshot that it was sent. It gets no new replicas, but leads and
//!   writes as before.
//!
//! A leader refuses client writes when a majority of the voters is short, because their remaining space is kept for
//! essential records. § It also refuses writes, before proposing them, when the voters that can still write are not a
//! majority. Such a write could not commit, and its client could not be told the outcome. Reads, votes and heartbeats
//! continue, and writes resume when there is space again.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_runtime::clock::until_tick;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::metrics::NodeMetrics;
use kvorum_topology::{DiskSpace, GroupId, NodeId, ReplicaId};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::batch::CHUNK_BYTES_MAX;
use crate::blocking::blocking;
use crate::disk::{GROUPS_DIRECTORY, LOG_DIRECTORY};
use crate::log::{Disk, RealDisk, Room};
use crate::types::StoredMembership;

/// Requests below this size are not checked against the free space, because the log's reserve covers them.
const CHECKED_BYTES_MIN: u64 = 1 << 20;
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a refused snapshot is logged. The leader retries it twice a second.
const REFUSAL_SAID_INTERVAL: Duration = Duration::from_secs(60);
/// How long a refusal lasts after the last attempt. The replica is placed elsewhere meanwhile, and after this time a
/// smaller snapshot may be tried here.
const REFUSAL_HOLDS: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub struct Space {
    disk_state: Arc<Room>,
    /// Free bytes in the log's folder or the snapshots', whichever has fewer. Each may be a file system of its own.
    folders_free: AtomicU64,
    /// Snapshots that did not fit.
    refused: Mutex<SortedMap<GroupId, Refused>>,
    /// The state that each connected peer last announced.
    peers: Mutex<SortedMap<NodeId, DiskSpace>>,
    /// How far back `--history` reaches on this disk; `None` if it is off.
    pub history_seconds: Mutex<Option<u64>>,
    /// The file that SAVE would write, while that file is not a backup of Kvorum's.
    pub foreign_dump: Mutex<Option<PathBuf>>,
}

#[derive(Debug, Clone, Copy)]
struct Refused {
    bytes: u64,
    at: Instant,
    said: Instant,
}

impl Refused {
    fn holds(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < REFUSAL_HOLDS
    }
}

impl Space {
    pub fn new(disk_state: Arc<Room>) -> Self {
        let (refused, peers, history_seconds, foreign_dump) = Default::default();
        Self { disk_state, folders_free: u64::MAX.into(), refused, peers, history_seconds, foreign_dump }
    }

    pub fn room(&self) -> Arc<Room> {
        self.disk_state.clone()
    }

    /// The state of this node's disk.
    pub fn own(&self) -> DiskSpace {
        let now = Instant::now();
        match (self.disk_state.has_ended(), self.disk_state.is_low()) {
            (true, _) => DiskSpace::Ended,
            (false, true) => DiskSpace::Low,
            (false, false) if self.refused.lock().values().any(|refused| refused.holds(now)) => DiskSpace::Tight,
            (false, false) => DiskSpace::Enough,
        }
    }

    /// True if this node's disk is low or full, so that writes may fail.
    pub fn is_short(&self) -> bool {
        is_short(self.own())
    }

    /// `None` if the disk is not measured, as on a node that keeps no data there.
    pub fn free_bytes(&self) -> Option<u64> {
        Some(self.folders_free.load(Ordering::Relaxed)).filter(|free| *free < u64::MAX)
    }

    /// How many bytes the log and the snapshots may add before this node is short of space.
    pub fn spare_bytes(&self) -> u64 {
        let free = self.disk_state.free().min(self.folders_free.load(Ordering::Relaxed));
        if self.is_short() { 0 } else { free.saturating_sub(self.disk_state.least()) }
    }

    /// Whether the disk has space for snapshots of `bytes` of data, which would let the log purge more.
    pub fn holds_snapshots_of(&self, bytes: u64) -> bool {
        bytes.saturating_add(bytes / 8) <= self.disk_state.free()
    }

    /// Whether a request of this size may be logged. § A value that fills the disk would block every record queued
    /// after it, including votes, and nothing would ever free the space.
    pub fn fits(&self, bytes: u64) -> bool {
        bytes < CHECKED_BYTES_MIN || bytes < self.disk_state.free() / 2
    }

    /// Like `fits`, for a chunk that has waited while earlier chunks were written. This check is looser than `fits`, so
    /// a chunk that fails it and is sent back has a request that then fails `fits` and gets an error reply.
    pub fn still_fits(&self, bytes: u64) -> bool {
        bytes.saturating_sub(CHUNK_BYTES_MAX as u64 + CHECKED_BYTES_MIN) <= self.disk_state.free() / 4 * 3
    }

    /// True if this node is short or tight, and so should get no new replicas.
    pub fn is_crammed(&self) -> bool {
        self.own() != DiskSpace::Enough
    }

    /// True if this node could not store a replica that is sent to it.
    pub fn takes_nothing(&self) -> bool {
        takes_nothing(self.own())
    }

    /// Records that a snapshot of the group, `bytes` long, does not fit on the disk. Returns true if this should be
    /// logged.
    pub fn refuse_snapshot(&self, group: GroupId, bytes: u64, now: Instant) -> bool {
        let mut refused = self.refused.lock();
        let said = refused.get(&group).map(|refused| refused.said);
        let says = said.is_none_or(|said| now.saturating_duration_since(said) >= REFUSAL_SAID_INTERVAL);
        let said = said.filter(|_| !says).unwrap_or(now);
        refused.insert(group, Refused { bytes, at: now, said });
        says
    }

    /// True if this node recently refused a snapshot of the group for lack of space.
    pub fn refuses(&self, group: GroupId) -> bool {
        self.refused.lock().get(&group).is_some_and(|refused| refused.holds(Instant::now()))
    }

    /// Records that a snapshot of the group has been received, which clears the refusal.
    pub fn take_snapshot(&self, group: GroupId) {
        self.refused.lock().remove(&group);
    }

    pub fn learn(&self, peer: NodeId, space: DiskSpace) {
        self.peers.lock().insert(peer, space);
    }

    /// Forgets the state of a peer that has disconnected.
    pub fn forget(&self, peer: NodeId) {
        self.peers.lock().remove(&peer);
    }

    /// Whether the peer has said that it has space to write.
    pub fn is_at(&self, peer: NodeId) -> bool {
        self.peers.lock().get(&peer).is_some_and(|space| !is_short(*space))
    }

    /// See `is_crammed`.
    pub fn is_crammed_at(&self, peer: NodeId) -> bool {
        self.peers.lock().get(&peer).is_some_and(|space| *space != DiskSpace::Enough)
    }

    pub fn takes_nothing_at(&self, peer: NodeId) -> bool {
        self.peers.lock().get(&peer).is_some_and(|space| takes_nothing(*space))
    }

    /// The disk state of the group that replica `own` leads. In a joint membership, each of the two voter sets needs a
    /// majority. A voter whose state is unknown does not count as short: without a reachable quorum nothing commits
    /// anyway, and clients wait for one.
    pub fn of_group(&self, own: ReplicaId, membership: &StoredMembership) -> DiskSpace {
        let peers = self.peers.lock();
        let own_space = self.own();
        if own_space == DiskSpace::Ended {
            return DiskSpace::Ended;
        }
        if [own_space].iter().chain(peers.values()).all(|space| *space == DiskSpace::Enough) {
            return DiskSpace::Enough;
        }
        let membership = membership.membership();
        let space_at = |voter: &u64| match membership.get_node(voter) {
            Some(_) if *voter == own.0 => Some(own_space),
            Some(member) => peers.get(&member.node).copied(),
            None => None,
        };
        let of_set = |voters: &BTreeSet<u64>| {
            let known: Vec<DiskSpace> = voters.iter().filter_map(space_at).collect();
            let count = |space| known.iter().filter(|known| **known == space).count();
            let ended = count(DiskSpace::Ended);
            let low = count(DiskSpace::Low);
            let half = voters.len() / 2;
            if ended > 0 && known.len() - ended <= half {
                DiskSpace::Ended
            } else if voters.len() - low - ended <= half {
                DiskSpace::Low
            } else {
                DiskSpace::Enough
            }
        };
        membership.get_joint_config().iter().map(of_set).max().unwrap_or_default()
    }

    /// See [`Room::look`].
    fn take_note(&self, free: u64, least: u64) {
        self.disk_state.look(free, least);
        let now = Instant::now();
        let mut refusals = self.refused.lock();
        refusals.retain(|_, refused| refused.bytes > free && refused.holds(now));
        self.disk_state.set_tight(!refusals.is_empty());
    }
}

fn is_short(space: DiskSpace) -> bool {
    match space {
        DiskSpace::Low | DiskSpace::Ended => true,
        DiskSpace::Enough | DiskSpace::Tight => false,
    }
}

fn takes_nothing(space: DiskSpace) -> bool {
    match space {
        DiskSpace::Tight | DiskSpace::Ended => true,
        DiskSpace::Enough | DiskSpace::Low => false,
    }
}

/// See `Space::folders_free`. A folder that cannot be measured sets no limit.
fn free_in_folders(data_directory: &Path) -> u64 {
    let free_in = |folder| RealDisk.free_bytes(&data_directory.join(folder)).unwrap_or(u64::MAX);
    free_in(LOG_DIRECTORY).min(free_in(GROUPS_DIRECTORY))
}

/// Polls the free space of the data directory's disk until aborted.
pub async fn watch_space(space: Arc<Space>, directory: PathBuf, least: u64) {
    let gauge = NodeMetrics::disk_full();
    let mut was_short = false;
    loop {
        let looked = directory.clone();
        let measured = space.clone();
        let measure = move || {
            measured.folders_free.store(free_in_folders(&looked), Ordering::Relaxed);
            RealDisk.free_bytes(&looked)
        };
        let free = match blocking(measure).await.flatten() {
            Ok(free) => free,
            Err(error) => {
                tracing::warn!(%error, directory = %directory.display(), "the free space of the disk is not known");
                u64::MAX
            }
        };
        space.take_note(free, least);
        // A lost file has its own lines in the log.
        let short = if space.disk_state.has_lost_file() { was_short } else { space.is_short() };
        if short != was_short {
            was_short = short;
            let directory = directory.display();
            if short {
                tracing::error!(
                    %directory, free, least,
                    "the disk is full: this node refuses writes, or leaves them to nodes that have space; make room, it goes on by itself"
                );
            } else {
                tracing::info!(%directory, free, "the disk has space again");
            }
        }
        gauge.set(f64::from(u8::from(space.is_crammed())));
        tokio::time::sleep(until_tick(LOOK_INTERVAL)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::DiskSpace::{Ended, Enough, Low, Tight};
    use super::*;
    use crate::types::fixture::membership;

    const OWN: ReplicaId = ReplicaId(1);

    fn node(replica: u64) -> NodeId {
        NodeId([replica as u8; 20])
    }

    #[test]
    fn writes_are_refused_when_a_majority_is_short_or_those_that_can_write_are_none() {
        let space = Space::new(Arc::default());
        let three = membership(&[&[1, 2, 3]]);
        let joint = membership(&[&[1, 2, 3], &[1, 4, 5]]);
        let of_three = || space.of_group(OWN, &three);
        assert_eq!(of_three(), Enough, "nobody has said that it is short");
        space.learn(node(2), Low);
        assert_eq!(of_three(), Enough, "the second can write, and the third may only be restarting");
        space.learn(node(2), Ended);
        assert_eq!(of_three(), Ended, "nobody knows about the third");
        space.learn(node(3), Enough);
        assert_eq!(of_three(), Enough);
        space.learn(node(4), Ended);
        assert_eq!(space.of_group(OWN, &joint), Ended, "the second set has no majority");
        [4, 5].into_iter().for_each(|peer| space.learn(node(peer), Enough));
        assert_eq!(space.of_group(OWN, &joint), Enough);
        space.learn(node(2), Low);
        space.take_note(99, 100);
        assert!(space.is_short() && of_three() == Low);
        space.learn(node(3), Ended);
        assert_eq!(of_three(), Low, "two of three can write");
        space.learn(node(3), Enough);
        space.learn(node(2), Enough);
        assert_eq!(of_three(), Enough, "the others have space");
        space.take_note(124, 100);
        assert!(space.is_short(), "not enough more");
        space.take_note(125, 100);
        assert!(!space.is_short());
    }

    /// § Otherwise the chunk would be retried until its clients got CLUSTERDOWN.
    #[test]
    fn a_chunk_that_is_sent_back_has_a_request_that_is_refused() {
        let space = Space::new(Arc::default());
        for free in [0, 1 << 20, 3 << 20, 100 << 20] {
            space.take_note(free, 0);
            for request in [700_000, CHECKED_BYTES_MIN, 10 << 20, 50 << 20, 200 << 20] {
                let chunk = CHUNK_BYTES_MAX as u64 + request;
                assert!(space.still_fits(chunk) || !space.fits(request), "{request} bytes, {free} free");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_without_space_for_a_snapshot_is_tight_until_it_has_it_or_nobody_sends_it_any_more() {
        let space = Space::new(Arc::default());
        let refuse = |group, bytes| space.refuse_snapshot(GroupId(group), bytes, Instant::now());
        assert!(refuse(1, 500) && !refuse(1, 500) && refuse(2, 400), "said once for each group");
        assert_eq!((space.own(), space.is_crammed(), space.is_short()), (Tight, true, false));
        assert_eq!(space.of_group(OWN, &membership(&[&[1]])), Enough, "what is written finds a place");
        tokio::time::advance(REFUSAL_SAID_INTERVAL - Duration::from_millis(1)).await;
        assert!(!refuse(1, 500));
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(refuse(1, 500) && !refuse(1, 500));
        space.take_note(400, 100);
        assert_eq!(space.own(), Tight, "the other fits");
        space.take_note(500, 100);
        assert_eq!(space.own(), Enough);
        refuse(1, 600);
        space.take_snapshot(GroupId(1));
        assert_eq!(space.own(), Enough, "there is space after all");
        refuse(1, 600);
        space.take_note(99, 100);
        assert_eq!(space.own(), Low);
        space.take_note(125, 100);
        assert_eq!(space.own(), Tight);
        tokio::time::advance(REFUSAL_HOLDS).await;
        assert_eq!(space.own(), Enough);
    }

    #[test]
    fn a_peer_that_is_tight_writes_and_leads_and_gets_no_replicas() {
        let space = Space::new(Arc::default());
        [2, 3].into_iter().for_each(|peer| space.learn(node(peer), Tight));
        assert_eq!(space.of_group(OWN, &membership(&[&[1, 2, 3]])), Enough);
        assert!(space.is_at(node(2)) && space.is_crammed_at(node(2)));
        assert!(space.takes_nothing_at(node(2)));
        space.learn(node(2), Low);
        assert!(!space.is_at(node(2)) && space.is_crammed_at(node(2)));
        assert!(
            !space.takes_nothing_at(node(2)),
            "what was begun there is finished, or it would begin again when there is a little more space"
        );
    }

    #[test]
    fn the_spare_space_is_that_of_the_fullest_file_system_and_none_while_the_node_is_short() {
        let space = Space::new(Arc::default());
        for (free, folders_free, spare) in [(900, 2000, 800), (900, 300, 200), (99, 2000, 0), (124, 2000, 0)] {
            space.take_note(free, 100);
            space.folders_free.store(folders_free, Ordering::Relaxed);
            assert_eq!(space.spare_bytes(), spare, "{free} and {folders_free} free");
        }
    }

    #[test]
    fn one_node_alone_refuses_when_it_is_short() {
        let space = Space::new(Arc::default());
        assert_eq!(space.of_group(OWN, &membership(&[&[1]])), Enough);
        space.take_note(99, 100);
        assert_eq!(space.of_group(OWN, &membership(&[&[1]])), Low);
    }
}
