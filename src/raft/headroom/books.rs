//! The measurements of this node and its peers, and the leaders' claims. Hot path.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::cluster::{GroupId, NodeId};
use crate::command::Peak;
use crate::raft::headroom::room::{RESERVE_BYTES_MIN, Room, needed_bytes, signed};

/// A peer's figures and claims are forgotten after this long.
const AGE_MAX: Duration = Duration::from_secs(3);
/// Writes leave this part of a limit unused, for the log, clients and errors of measurement.
const RESERVE_PART: u64 = 32;
/// Under `maxmemory`, entries up to this size may use all of the reserve but this last part.
const SMALL_BYTES_MAX: i64 = 8 << 20;
const LAST_RESERVE_BYTES: i64 = 1 << 20;
/// The most of a limit that a large request leaves free for other large requests.
const MARGIN_PART: u64 = 4;
/// When the memory beside the data has changed by this much, some of it may be freed within `SETTLING`.
const UNSETTLED_BYTES: u64 = 8 << 20;
const SETTLING: Duration = Duration::from_secs(2);
/// A group's share while one of its nodes has not reported. Anything larger makes a claim, which asks that node first.
const UNREPORTED_SHARE_BYTES_MAX: u64 = 32 << 20;

/// The bytes that the leader of each group has claimed.
pub(crate) type Claims = Vec<(GroupId, u64)>;

/// One measurement of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Figures {
    /// 0 if the node knows no limit.
    pub limit_bytes: u64,
    pub resident_bytes: u64,
    /// The largest block that the node can allocate, if its address space is limited.
    pub block_bytes: Option<u64>,
    /// `maxmemory` keeps the data below the limit.
    pub has_maxmemory: bool,
    /// The data of each replica at the same moment.
    pub groups: Vec<(GroupId, u64)>,
    claims: Claims,
    /// The resident size when the claims were made, which therefore includes nothing of them.
    unclaimed_bytes: u64,
    is_settling: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Headroom {
    books: Mutex<Books>,
    /// Asks for a poll of the peers ahead of the next periodic one.
    pub poll_due: Notify,
    /// The numbers of the polls that have begun and ended.
    polls: watch::Sender<(u64, u64)>,
}

#[derive(Debug, Default)]
struct Books {
    own: Figures,
    unsettled: Option<Instant>,
    own_claims: BTreeMap<GroupId, u64>,
    peer_claims: BTreeMap<NodeId, (Instant, Claims)>,
    peers: BTreeMap<NodeId, (Instant, Figures)>,
    /// The groups for which all other nodes answered the last poll.
    reported: BTreeSet<GroupId>,
}

/// Withdrawn when it is dropped. A group has at most one at a time.
#[derive(Debug)]
pub(crate) struct Claim {
    headroom: Arc<Headroom>,
    group: GroupId,
}

impl Figures {
    pub fn new(limit_bytes: u64, resident_bytes: u64, groups: Vec<(GroupId, u64)>) -> Self {
        let figures = Self { limit_bytes, resident_bytes, groups, ..Self::default() };
        // The resident size is unknown outside Linux.
        if resident_bytes == 0 { Self { resident_bytes: figures.data_bytes(), ..figures } } else { figures }
    }

    /// § Copies that share their sources' memory do not show in the resident size, but a restart from a snapshot needs
    /// that memory. So it counts as resident already. At most `shared_bytes` of the data are such copies.
    pub fn with_shared(self, shared_bytes: u64) -> Self {
        let loaded_bytes = self.data_bytes().saturating_add(self.data_bytes() / 16).saturating_add(RESERVE_BYTES_MIN);
        let unshared_bytes = loaded_bytes.min(self.resident_bytes.saturating_add(shared_bytes));
        Self { resident_bytes: self.resident_bytes.max(unshared_bytes), ..self }
    }

    fn data_bytes(&self) -> u64 {
        self.groups.iter().fold(0, |sum, (_, bytes)| sum.saturating_add(*bytes))
    }

    /// The room for `group` on this node, as if it were the local one. Deleted data is not counted as free before a
    /// measurement has confirmed it.
    fn room(&self, group: GroupId, local_bytes: &impl Fn(GroupId) -> Option<u64>) -> Room {
        let (mut data_bytes, mut grown_bytes) = (0_u64, 0_u64);
        for (held, measured) in &self.groups {
            let now = local_bytes(*held).unwrap_or(*measured);
            data_bytes = data_bytes.saturating_add(now);
            grown_bytes = grown_bytes.saturating_add(now.saturating_sub(*measured));
        }
        let others = self.claims.iter().filter(|(claimant, _)| *claimant != group);
        let claimed_bytes = others.map(|(_, bytes)| *bytes).reduce(u64::saturating_add);
        let with_claims = claimed_bytes.map_or(0, |bytes| bytes.saturating_add(self.unclaimed_bytes));
        let used_bytes = self.resident_bytes.saturating_add(grown_bytes).max(with_claims);
        let usable_bytes = signed(self.limit_bytes) - signed((self.limit_bytes / RESERVE_PART).max(RESERVE_BYTES_MIN));
        let beside = |bytes: u64| usable_bytes.saturating_sub(signed(bytes));
        // A bound does not say how its bytes are divided, so they have to fit in one block.
        let in_block = |bytes: u64| signed(bytes).saturating_sub_unsigned(claimed_bytes.unwrap_or(0));
        // Under `maxmemory` small writes cannot add up, so they go on until hardly any of the reserve is left.
        let to_limit = signed(self.limit_bytes).saturating_sub(signed(used_bytes)) - LAST_RESERVE_BYTES;
        let small_bytes = if self.has_maxmemory { to_limit.min(SMALL_BYTES_MAX) } else { i64::MIN };
        let free_bytes = beside(used_bytes).max(small_bytes).min(self.block_bytes.map_or(i64::MAX, in_block));
        // Half of the memory is left to claims, and to what the peers have not heard yet.
        let share_bytes = (free_bytes / (2 * self.groups.len().max(1)) as i64).max(small_bytes.min(free_bytes) / 2);
        Room {
            local_bytes: free_bytes,
            remote_bytes: i64::MAX,
            margin_bytes_max: self.limit_bytes / MARGIN_PART,
            // Growth may turn out to be zeros or shared copies, which take no memory.
            hoped_bytes: beside(data_bytes.min(self.resident_bytes)),
            share_bytes: share_bytes.max(0).unsigned_abs(),
            is_settling: self.is_settling || claimed_bytes.is_some() || grown_bytes >= UNSETTLED_BYTES,
        }
    }
}

impl Headroom {
    /// `local_bytes` is the current size of a group that has a replica here.
    pub fn room(&self, group: GroupId, local_bytes: impl Fn(GroupId) -> Option<u64>) -> Room {
        let books = self.books.lock();
        let mut own = if books.own.limit_bytes > 0 { books.own.room(group, &local_bytes) } else { Room::UNLIMITED };
        // § A peer that has just started may be far smaller than this node, and the next periodic poll may be too late.
        if books.own.limit_bytes > 0 && !books.reported.contains(&group) {
            own.share_bytes = own.share_bytes.min(UNREPORTED_SHARE_BYTES_MAX);
        }
        let holds_group = |peer: &&Figures| peer.limit_bytes > 0 && peer.groups.iter().any(|(held, _)| *held == group);
        let holders = books.peers.values().map(|(_, peer)| peer).filter(holds_group);
        holders.fold(own, |room, peer| room.with_peer(peer.room(group, &local_bytes)))
    }

    /// The room on this node alone.
    pub fn local_room(&self) -> Room {
        self.books.lock().local_room()
    }

    /// Takes a measurement of this node. Returns the memory that each replica may use for optional copies.
    pub fn measure(&self, figures: Figures) -> u64 {
        let (mut books, now) = (self.books.lock(), Instant::now());
        let beside_data = |figures: &Figures| signed(figures.resident_bytes) - signed(figures.data_bytes());
        if beside_data(&figures).abs_diff(beside_data(&books.own)) >= UNSETTLED_BYTES {
            books.unsettled = Some(now);
        }
        let is_settling = books.unsettled.is_some_and(|since| now < since + SETTLING);
        let (claims, unclaimed_bytes) = (std::mem::take(&mut books.own.claims), books.own.unclaimed_bytes);
        books.own = Figures { claims, unclaimed_bytes, is_settling, ..figures };
        books.peers.retain(|_, (heard, _)| now < *heard + AGE_MAX);
        books.peer_claims.retain(|_, (heard, _)| now < *heard + AGE_MAX);
        books.collect_claims();
        books.local_room().share_bytes
    }

    /// Whether this node should return its free memory to the system without delay.
    pub fn is_tight(&self) -> bool {
        let own = &self.books.lock().own;
        own.is_settling && own.limit_bytes > 0 && own.resident_bytes > own.limit_bytes / 4
    }

    /// The peers know of the claim after the next [`Self::poll`].
    pub fn claim(self: &Arc<Self>, group: GroupId, peak: Peak) -> Claim {
        let mut books = self.books.lock();
        books.own_claims.insert(group, needed_bytes(peak));
        books.collect_claims();
        Claim { headroom: self.clone(), group }
    }

    /// Returns when the peers have been told the claims, and those that answer in time have been measured anew.
    pub async fn poll(&self) {
        let (mut polls, (begun, _)) = (self.polls.subscribe(), *self.polls.borrow());
        self.poll_due.notify_one();
        // The sender is a field of `self`.
        let _ = polls.wait_for(|(_, ended)| *ended > begun).await;
    }

    /// Returns the claims to tell the peers.
    pub fn begin_poll(&self) -> Claims {
        self.polls.send_modify(|(begun, _)| *begun += 1);
        self.books.lock().own_claims.iter().map(|(group, bytes)| (*group, *bytes)).collect()
    }

    /// `expected` lists, for each local group, the peers that hold a replica of it.
    pub fn end_poll(&self, answers: BTreeMap<NodeId, Figures>, expected: &BTreeMap<GroupId, Vec<NodeId>>) {
        let has_reported = |peer: &NodeId, group: GroupId| {
            answers.get(peer).is_some_and(|figures| figures.groups.iter().any(|(held, _)| *held == group))
        };
        let reported = expected.iter().filter(|(group, peers)| peers.iter().all(|peer| has_reported(peer, **group)));
        let mut books = self.books.lock();
        books.reported = reported.map(|(group, _)| *group).collect();
        books.peers.extend(answers.into_iter().map(|(peer, figures)| (peer, (Instant::now(), figures))));
        drop(books);
        self.polls.send_modify(|(_, ended)| *ended += 1);
    }

    /// Notes the claims of the groups that `peer` leads, and returns this node's figures.
    pub fn answer_poll(&self, peer: NodeId, claims: Claims) -> Figures {
        let mut books = self.books.lock();
        books.peer_claims.insert(peer, (Instant::now(), claims));
        books.collect_claims();
        books.own.clone()
    }
}

impl Books {
    fn local_room(&self) -> Room {
        // No group has this number, so all claims count.
        if self.own.limit_bytes == 0 { Room::UNLIMITED } else { self.own.room(GroupId(u32::MAX), &|_| None) }
    }

    fn collect_claims(&mut self) {
        let own = self.own_claims.iter().map(|(group, bytes)| (*group, *bytes));
        let claims: Claims = own.chain(self.peer_claims.values().flat_map(|(_, claims)| claims).copied()).collect();
        // The memory of a claim that has ended is resident by now, as far as it was kept.
        if self.own.claims.is_empty() || self.own.claims.iter().any(|before| !claims.contains(before)) {
            self.own.unclaimed_bytes = self.own.resident_bytes;
        }
        self.own.claims = claims;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut books = self.headroom.books.lock();
        books.own_claims.remove(&self.group);
        books.collect_claims();
        self.headroom.poll_due.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;
    const PEER: NodeId = NodeId([7; 20]);
    const GROUPS: [GroupId; 2] = [GroupId(1), GroupId(2)];

    /// A node of 516 MB, of which 500 are usable, with 100 MB of data in each of two groups.
    fn node(resident_mb: u64) -> Figures {
        Figures::new(516 * MB, resident_mb * MB, GROUPS.map(|group| (group, 100 * MB)).into())
    }

    fn shared_with_peer() -> BTreeMap<GroupId, Vec<NodeId>> {
        GROUPS.map(|group| (group, vec![PEER])).into()
    }

    fn free_mb(headroom: &Headroom, grown_mb: u64) -> u64 {
        headroom.room(GROUPS[0], |_| Some((100 + grown_mb) * MB)).free_bytes().div_ceil(MB)
    }

    #[tokio::test(start_paused = true)]
    async fn the_fullest_node_counts_until_it_falls_silent() {
        let headroom = Headroom::default();
        assert_eq!(headroom.room(GROUPS[0], |_| None), Room::UNLIMITED);
        headroom.measure(node(250));
        assert_eq!((free_mb(&headroom, 0), free_mb(&headroom, 20)), (250, 210));
        headroom.end_poll([(PEER, node(400))].into(), &shared_with_peer());
        assert_eq!(free_mb(&headroom, 0), 100);
        tokio::time::advance(AGE_MAX).await;
        headroom.measure(node(250));
        assert_eq!(free_mb(&headroom, 0), 250);
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_write_needs_a_claim_while_a_peer_has_not_reported_its_group() {
        let headroom = Headroom::default();
        let needs_claim = || !headroom.room(GROUPS[0], |_| None).is_within_share(Peak::keeping(40 * MB));
        headroom.measure(node(250));
        assert!(needs_claim(), "before the first poll");
        let starting = Figures::new(516 * MB, 10 * MB, Vec::new());
        for (answer, is_needed) in [(Some(starting), true), (Some(node(250)), false), (None, true)] {
            headroom.end_poll(answer.iter().map(|figures| (PEER, figures.clone())).collect(), &shared_with_peer());
            assert_eq!(needs_claim(), is_needed, "{answer:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_claim_of_another_leader_counts_once_while_its_write_runs() {
        let headroom = Headroom::default();
        headroom.measure(node(250));
        headroom.answer_poll(PEER, vec![(GROUPS[1], 200 * MB)]);
        assert_eq!(free_mb(&headroom, 0), 50);
        headroom.measure(node(400));
        assert_eq!(free_mb(&headroom, 0), 50);
        headroom.answer_poll(PEER, Vec::new());
        assert_eq!(free_mb(&headroom, 0), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_node_takes_deletions_and_bounded_writes_and_shared_copies_count_in_full() {
        let headroom = Headroom::default();
        headroom.measure(node(510));
        let room = headroom.room(GROUPS[0], |_| None);
        assert!(!room.fits(Peak::default()) && room.for_freeing().fits(Peak::working(MB)));
        assert!(!room.for_freeing().fits(Peak::working(50 * MB)));

        headroom.measure(Figures { has_maxmemory: true, ..node(510) });
        assert!(headroom.room(GROUPS[0], |_| None).is_within_share(Peak::keeping(MB)));

        for (shared_mb, expected_mb) in [(0, 450), (100, 350), (9000, 272)] {
            headroom.measure(node(50).with_shared(shared_mb * MB));
            assert_eq!(free_mb(&headroom, 0), expected_mb);
        }
    }
}
