//! The memory use of this node and of its peers, and the *tick*: the logical clock in which keys' accesses are marked.
//!
//! Nothing here is replicated or exact. A wrong figure makes a leader evict too much or too little for a moment, and
//! never makes replicas differ.

mod books;
mod evictable;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kvorum_config::ConfigTable;
use kvorum_keyspace::{MarkSettings, Ranking, Turnover};
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::ledger::{Balance, Ledger};
use kvorum_runtime::platform::MemoryGauge;
use kvorum_topology::{GroupId, NodeId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::books::Books;
pub use self::evictable::CacheUse;
use crate::credit::{Application, Credit, Headroom, Offer, Spare};
use crate::indexing::Suspensions;
use crate::memory::shares::{self, Demand, GroupUse, NodeUse};
use crate::proposal::Relief;
use crate::state_machine::{CatchUp, GroupState, Sweep};

/// How long a leader's finding that nothing can be evicted refuses writes. The writes that it has sent back return
/// within this time. After it, the next write waits for evictions again.
const EXHAUSTION_LIFE: Duration = Duration::from_secs(1);
/// On a node without a limit, the size of the data stands in for the capacity that paces the tick, but is taken to be
/// at least this. Otherwise nearly every write to an almost empty node would advance the tick.
const CAPACITY_BYTES_MIN: u64 = 1 << 20;
/// However small the cache beside the protected keys is, it paces the tick as `1 / TICKING_PART` of the capacity would.
const TICKING_PART: u64 = 4096;
/// A write must leave `1 / SPARE_PART` of the limit free. Otherwise it would be evicted at once to restore the
/// headroom. The fraction is a little larger than that headroom.
const SPARE_PART: u64 = 64;
/// A cache's eviction target (`cache_bytes`) is rounded down to a multiple of `1 / STEP_PART` of the node's limit.
/// Finer steps would pass on every wobble of the capacity, and coarser ones would leave memory unused.
const STEP_PART: u64 = 512;
/// Evictions for waiting writes stop when the evictable data is down to `1 / KEPT_PART` of the capacity. Keeping more
/// would refuse large writes that could fit, and keeping less would let one write empty the cache.
const KEPT_PART: u64 = 16;
/// A follower that is more entries than this behind its leader is lagging. Leaders ignore its memory, so a much lower
/// limit would leave a follower that is only busy unprotected.
const LAG_ENTRIES_MAX: u64 = 1024;

// The largest write that is accepted must leave the headroom free.
const _: () = assert!(SPARE_PART <= shares::HEADROOM_PART);

/// The memory report that a node sends to its peers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// § Every node adopts the highest tick, so that marks stay comparable when they travel in snapshots, slot moves
    /// and access hints.
    pub tick: u64,
    pub node: NodeUse,
}

/// One replica's share of its node's memory.
#[derive(Debug)]
pub struct Account {
    pub state: Arc<GroupState>,
    pub(crate) leads: watch::Receiver<bool>,
    /// The replica is replaying old entries, which do not advance the tick.
    pub is_replaying: AtomicBool,
    /// Whether some node of the group was nearly full at the last [`MemoryAccounts::headroom`]. Only if this is set
    /// does a write have to check the headroom before it is submitted to the proposer.
    pub(crate) is_nearly_full: AtomicBool,
    /// Until this `Boottime`, the leader's finding that nothing can be evicted still holds. 0 if there is no finding.
    exhausted_until: AtomicU64,
    /// See `GroupUse::wanted_bytes`.
    wanted_bytes: AtomicU64,
    pub coldness: Mutex<Option<f32>>,
    /// Wakes the proposer of a led group when some node is under memory pressure.
    pub pressed: Notify,
    /// Each chunk of evictions holds a clone, so the token is shared while victims are picked and not yet removed.
    pub(crate) eviction_token: Arc<()>,
}

#[derive(Debug)]
pub struct MemoryAccounts {
    parameters: Arc<ConfigTable>,
    books: Mutex<Books>,
    /// The limit under which the last refresh found no node exhausted; 0 if it found one.
    calm_limit_bytes: AtomicU64,
    /// The lowest `maxmemory` among the peers.
    peer_limit_bytes: AtomicU64,
    /// Notified when peers should hear of this node's memory use before the next periodic report.
    pub report_due: Notify,
    pub catch_up: Arc<CatchUp>,
    pub is_limit_suspended: AtomicBool,
    pub ledger: Arc<Ledger>,
    pub credit: Arc<Credit>,
    /// The data size that a cache evicts down to, derived from this node's capacity. 0 while no node is half full,
    /// which spares small caches the bookkeeping, and 0 if the node has no eviction policy in effect.
    cache_bytes: AtomicU64,
    pub(crate) suspensions: Suspensions,
    /// Set before any replica starts, if this node spills.
    pub sweep: OnceLock<Arc<Sweep>>,
    does_any_peer_spill: AtomicBool,
}

impl MemoryAccounts {
    pub fn new(parameters: Arc<ConfigTable>) -> Self {
        let calm_limit_bytes = AtomicU64::new(0);
        let peer_limit_bytes = AtomicU64::new(u64::MAX);
        let books = Mutex::default();
        let report_due = Notify::new();
        let is_limit_suspended = AtomicBool::new(false);
        let catch_up = Arc::new(CatchUp::new(parameters.clone()));
        let set_bytes = parameters.memory_limit_bytes();
        let ledger = Arc::new(Ledger::new(set_bytes, parameters.knows_memory().then(|| MemoryGauge::new(set_bytes))));
        Self {
            ledger,
            suspensions: Suspensions::default(),
            sweep: OnceLock::new(),
            does_any_peer_spill: AtomicBool::new(false),
            parameters,
            books,
            calm_limit_bytes,
            peer_limit_bytes,
            report_due,
            catch_up,
            is_limit_suspended,
            credit: Arc::default(),
            cache_bytes: AtomicU64::new(0),
        }
    }

    /// The memory that the group's writes may use before one of its nodes reaches its limit.
    pub(crate) fn headroom(&self, group: GroupId) -> Headroom {
        let mut books = self.books.lock();
        let (spare, data_bytes) = self.weigh(&books);
        if !self.ledger.is_limited() {
            return Headroom::local(spare);
        }
        let (mut headroom, is_due) = self.credit.headroom(group, spare, data_bytes);
        // § A store that has just become a cache refuses no write because of its followers' offers from before.
        if headroom.is_nearly_full() && self.policy().is_some() && books.is_settling(self, Instant::now()) {
            headroom = headroom.with_capacity_of(spare);
        }
        if let Some((account, _)) = books.accounts.get(&group) {
            account.is_nearly_full.store(headroom.is_nearly_full(), Relaxed);
        }
        if is_due {
            self.report_due.notify_one();
        }
        headroom
    }

    /// Answers the report of `leader`: returns this node's spare memory, and reserves the loans in `applications` that
    /// fit.
    pub fn offer(&self, leader: NodeId, applications: &[(GroupId, Application)]) -> Offer {
        // § A node that is stalled or stands aside makes an offer for no group, so its leaders ignore its memory. A
        // stalled replica leaves no memory free, and an offer would stop the writes of the node's other groups for
        // good.
        let applications = if self.catch_up.is_stalled() || self.stands_aside() { &[] } else { applications };
        let mut books = self.books.lock();
        let mut groups = Vec::new();
        for (group, application) in applications {
            if books.accounts.get(group).is_some_and(|(account, _)| account.keeps_up_with(application.applied_index)) {
                groups.push((*group, books.loans.hear((leader, *group), *application, &self.ledger)));
            }
        }
        books.end_loans(&self.ledger);
        Offer { spare: self.weigh(&books).0, groups }
    }

    /// Tells the ledger the size of the data, and recomputes `cache_bytes` from the ledger's capacity. Returns this
    /// node's spare memory and the size of the data.
    fn weigh(&self, books: &Books) -> (Spare, u64) {
        // § Evicting cold keys frees no memory. When the spill disk has only just failed or filled up, the node refuses
        // writes instead of evicting, so that a transient fault of one disk does not empty the cache on every node.
        let is_interrupted = self.sweep.get().is_some_and(|sweep| sweep.is_interrupted());
        let policy = self.policy().filter(|_| !is_interrupted);
        let mut data_bytes = 0;
        let mut unseen_bytes = 0;
        let mut evictable_bytes = 0;
        let mut reserved_bytes = 0;
        for (account, _) in books.accounts.values() {
            let state = &account.state;
            let bytes = account.bytes();
            data_bytes += bytes;
            unseen_bytes += state.keyspace.shared_bytes_max();
            reserved_bytes += state.index_footprint.reserved_bytes();
            evictable_bytes += account.evictable_bytes(bytes, policy.filter(|_| !state.is_following()));
        }
        let moving_bytes = books.moving_bytes();
        if let Some(sweep) = self.sweep.get() {
            sweep.weigh();
            let stands_aside = sweep.is_overfull() && books.is_dispensable();
            if !sweep.stands_aside.swap(stands_aside, Relaxed) && stands_aside {
                tracing::warn!(
                    "until its spill disk has free space again, this node leads no group and may fall behind"
                );
            }
        }
        // § Beside protected keys, a store's capacity applies.
        self.ledger.note_cache(self.policy().is_some_and(|policy| policy.evicts_any_key()));
        // § The memory that is set aside for backfills counts as data, to keep writes from taking it. It is not
        // reported to the ledger, which would underestimate the overhead by that much.
        self.ledger.note_size(data_bytes.saturating_sub(reserved_bytes) + moving_bytes, unseen_bytes);
        let balance @ Balance { capacity_bytes, wanted_bytes, working_bytes, limit_bytes, .. } = self.ledger.balance();
        let capacity_bytes = capacity_bytes.saturating_sub(moving_bytes);
        let least_bytes = (data_bytes - evictable_bytes + capacity_bytes / KEPT_PART).min(capacity_bytes);
        // § While the spill disk has free space, the sweep frees the memory for waiting writes, so no key is evicted
        // for that part.
        let wanted_bytes = balance.swept_free_bytes.map_or(wanted_bytes, |bytes| {
            wanted_bytes.min(bytes).saturating_sub(balance.capacity_bytes_max() - balance.capacity_bytes)
        });
        let cache_bytes =
            capacity_bytes.saturating_sub(wanted_bytes.saturating_sub(working_bytes / 2)).max(least_bytes);
        // § A node that catches up does not know how large the others have grown, so it always states its limit.
        let is_behind = books.accounts.values().any(|(account, _)| account.is_replaying.load(Relaxed));
        let applies = policy.is_some()
            && self.ledger.is_limited()
            && (data_bytes > cache_bytes / 2 || is_behind || books.is_any_peer_half_full());
        let step_bytes = (limit_bytes / STEP_PART).max(1);
        self.cache_bytes.store(if applies { (cache_bytes / step_bytes).max(1) * step_bytes } else { 0 }, Relaxed);
        (
            Spare::new(
                &Balance { data_bytes: data_bytes + moving_bytes, ..balance },
                evictable_bytes,
                books.accounts.len(),
            ),
            data_bytes,
        )
    }

    /// The most free memory that waiting and evicting could give one request, on all nodes of a group that this node
    /// leads. It is the figure of the group that has the most, or of this node if it leads none.
    pub fn hoped_bytes(&self) -> u64 {
        let books = self.books.lock();
        let local = Headroom::local(self.weigh(&books).0);
        let led = books.accounts.iter().filter(|(_, (account, _))| *account.leads.borrow());
        let led: Vec<GroupId> = led.map(|(group, _)| *group).collect();
        drop(books);
        led.into_iter().map(|group| self.headroom(group).hoped_bytes()).max().unwrap_or(local.hoped_bytes())
    }

    /// Whether more can be evicted or spilled for a waiting write. Nothing can without an eviction policy, or once the
    /// evictable data is down to `1 / KEPT_PART` of the capacity in memory.
    pub fn relief(&self) -> Relief {
        let policy = self.policy();
        let books = self.books.lock();
        let evictable = books.accounts.values().map(|(account, _)| account.evictable_bytes(account.bytes(), policy));
        let balance = self.ledger.balance();
        // The sweep serves them too.
        let swept_bytes = if policy.is_some() { balance.spilled.spillable_bytes } else { 0 };
        let can_free = evictable.sum::<u64>() + swept_bytes > balance.hot_capacity_bytes() / KEPT_PART;
        if can_free { Relief::Freeing } else { Relief::None }
    }

    /// The limit on this node's data: `maxmemory`, or the capacity of a cache if that is less. 0 means no limit.
    pub fn limit_bytes(&self) -> u64 {
        match (self.maxmemory_bytes(), self.cache_bytes.load(Relaxed)) {
            (bytes, 0) | (0, bytes) => bytes,
            (maxmemory_bytes, cache_bytes) => maxmemory_bytes.min(cache_bytes),
        }
    }

    pub fn maxmemory_bytes(&self) -> u64 {
        if self.is_limit_suspended.load(Relaxed) { 0 } else { self.parameters.tunables().maxmemory_bytes }
    }

    /// The size of the data and indexes of this node's replicas.
    pub fn used_bytes(&self) -> u64 {
        self.books.lock().accounts.values().map(|(account, _)| account.bytes()).sum()
    }

    /// The size of the slots that are arriving or frozen. It counts against the capacity, but not against `maxmemory`.
    pub fn moving_bytes(&self) -> u64 {
        self.books.lock().moving_bytes()
    }

    /// The part of [`Self::used_bytes`] that is only kept free for the search indexes that are being built.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.books.lock().accounts.values().map(|(account, _)| account.state.index_footprint.reserved_bytes()).sum()
    }

    /// The limit on the reply of a transaction or script: half of `maxmemory-clients`, because that reply is copied
    /// once.
    pub(crate) fn evaluated_reply_bytes_max(&self) -> usize {
        Some(self.parameters.tunables().maxmemory_clients_bytes / 2).filter(|bytes| *bytes > 0).unwrap_or(usize::MAX)
    }

    /// Whether the accounts must be refreshed after every applied entry.
    pub fn is_active(&self) -> bool {
        self.limit_bytes() > 0
            || self.does_any_node_spill()
            || self.policy().is_some_and(|policy| policy.ranking == Ranking::Weighted)
    }

    /// See [`Sweep::stands_aside`].
    pub fn stands_aside(&self) -> bool {
        self.sweep.get().is_some_and(|sweep| sweep.stands_aside.load(Relaxed))
    }

    fn does_any_node_spill(&self) -> bool {
        self.sweep.get().is_some() || self.does_any_peer_spill.load(Relaxed)
    }

    /// How much [`Self::limit_bytes`] could still grow if all further data can spill. `None` if this node does not
    /// spill, or if its disk is overfull.
    pub fn spill_space_bytes(&self) -> Option<u64> {
        let balance = self.sweep.get().filter(|sweep| !sweep.is_overfull()).map(|_| self.ledger.balance())?;
        let bytes_max = Some(self.maxmemory_bytes()).filter(|bytes| *bytes > 0).unwrap_or(u64::MAX);
        Some(balance.capacity_bytes_max().min(bytes_max).saturating_sub(balance.capacity_bytes))
    }

    /// § Whether the strings that can spill are exempt from eviction. They are exempt while every node would run out of
    /// memory before its disk is full, and their stubs take only a small part of the memory. A cache would otherwise
    /// evict all of them and free little memory.
    fn spares_strings(&self, books: &Books) -> bool {
        let has_disk = |peer| books.spill_spaces.get(peer).is_some_and(|bytes| *bytes > 0);
        self.spill_space_bytes().is_some_and(|bytes| bytes > 0) && {
            let balance = self.ledger.balance();
            balance.cold_capacity_bytes > 0
                && balance.spilled.has_few_stubs(balance.hot_capacity_bytes())
                && books
                    .peers
                    .iter()
                    .all(|(peer, (_, node, _))| node.limit_bytes == 0 || node.groups.is_empty() || has_disk(peer))
        }
    }

    pub fn hear_spill_space(&self, peer: NodeId, bytes: Option<u64>) {
        let spaces = &mut self.books.lock().spill_spaces;
        match bytes {
            Some(bytes) => spaces.insert(peer, bytes),
            None => spaces.remove(&peer),
        };
        self.does_any_peer_spill.store(!spaces.is_empty(), Relaxed);
    }

    pub fn open_account(&self, state: Arc<GroupState>, leads: watch::Receiver<bool>) -> Arc<Account> {
        let is_replaying = AtomicBool::new(!state.has_replayed());
        let group = state.id;
        let turnover = state.keyspace.turnover();
        let account = Arc::new(Account {
            state,
            leads,
            is_replaying,
            is_nearly_full: AtomicBool::new(false),
            exhausted_until: AtomicU64::new(0),
            wanted_bytes: AtomicU64::new(0),
            coldness: Mutex::new(None),
            pressed: Notify::new(),
            eviction_token: Arc::default(),
        });
        self.books.lock().accounts.insert(group, (account.clone(), turnover));
        self.refresh();
        account
    }

    pub(crate) fn replica_count(&self) -> usize {
        self.books.lock().accounts.len()
    }

    pub fn close_account(&self, group: GroupId) {
        self.books.lock().accounts.remove(&group);
    }

    /// Asks the other groups to evict enough for `bytes` of this group's writes; 0 withdraws the request.
    pub fn want(&self, account: &Account, bytes: u64) {
        if account.wanted_bytes.swap(bytes, Relaxed) != bytes {
            self.refresh();
            self.report_due.notify_one();
        }
    }

    /// Advances the tick, passes the settings on to the keyspaces, and wakes the leaders that may have to evict.
    pub fn refresh(&self) {
        let mut books = self.books.lock();
        // Read under the lock, so that an older list never replaces a newer one.
        let (policy, list) = self.policy_and_list();
        for (account, _) in books.accounts.values() {
            account.state.keyspace.set_evict_only(&list);
        }
        books.end_loans(&self.ledger);
        let spare_bytes = Headroom::local(self.weigh(&books).0).credit_bytes();
        let spares_strings = self.spares_strings(&books);
        books.accounts.values().for_each(|(account, _)| account.state.keyspace.set_spares_strings(spares_strings));
        let nodes = books.nodes(self);
        let limit_bytes = nodes[0].limit_bytes;
        let capacity_bytes = if limit_bytes > 0 { limit_bytes } else { nodes[0].used_bytes().max(CAPACITY_BYTES_MIN) };
        // The tick follows the cache's own size, or a small cache beside much protected data would never age.
        let protected_bytes = if list.is_empty() { 0 } else { books.protected_bytes() };
        books.advance_tick(capacity_bytes.saturating_sub(protected_bytes).max(capacity_bytes / TICKING_PART));
        let ranking = policy.map(|policy| policy.ranking);
        let uses_marks = matches!(ranking, Some(Ranking::Lru | Ranking::Lfu | Ranking::Weighted));
        let is_pressed = policy.is_some() && nodes.iter().any(NodeUse::is_pressed);
        for (account, _) in books.accounts.values() {
            let leads = *account.leads.borrow();
            account.state.keyspace.set_spare_bytes(spare_bytes);
            account.state.keyspace.set_any_replica_spills(self.does_any_node_spill());
            account.state.keyspace.set_marking(MarkSettings {
                is_weighted: ranking == Some(Ranking::Weighted),
                collects_hints: ((uses_marks && limit_bytes > 0) || self.does_any_node_spill())
                    && !books.peers.is_empty(),
                tick: books.tick,
            });
            if is_pressed && leads {
                account.pressed.notify_one();
            }
        }
        if is_pressed {
            self.report_due.notify_one();
        }
        self.calm_limit_bytes.store(if nodes.iter().any(NodeUse::is_exhausted) { 0 } else { limit_bytes }, Relaxed);
        let peer_limits = books.peers.values().map(|(.., bytes)| *bytes).filter(|limit| *limit > 0);
        self.peer_limit_bytes.store(peer_limits.min().unwrap_or(u64::MAX), Relaxed);
    }

    /// See [`shares::demand`].
    pub fn demand(&self, group: GroupId, growth_bytes: i64) -> Demand {
        let nodes = self.books.lock().nodes(self);
        shares::demand(&nodes, group, growth_bytes)
    }

    /// Records that the group's leader has given up waiting for evictions, and sends its writes back.
    pub fn note_exhausted(&self, account: &Account) {
        account.exhausted_until.store(Boottime::now().saturating_add(EXHAUSTION_LIFE).0, Relaxed);
        self.refresh();
    }

    /// Whether the group's leader has just found no way to evict, and the excess remains. § The sizes alone may promise
    /// evictions that do not come, as from a group without a quorum. Without this check the writes that the leader
    /// sends back would go round until they got CLUSTERDOWN.
    #[inline]
    pub fn stays_exhausted(&self, account: &Account) -> bool {
        let until = account.exhausted_until.load(Relaxed);
        if until == 0 {
            return false;
        }
        let stays = Boottime::now() < Boottime(until) && self.demand(account.state.id, 0).excess_bytes > 0;
        if !stays {
            // If the exchange fails, there is a newer finding.
            let _ = account.exhausted_until.compare_exchange(until, 0, Relaxed, Relaxed);
        }
        stays
    }

    /// Whether a command that may add `bytes` to the group must be answered with OOM: it could never fit, or a node is
    /// above its limit and has nothing to evict. `limit_bytes` is this node's limit, and not 0.
    pub fn refuses(&self, group: GroupId, bytes: u64, limit_bytes: u64) -> bool {
        // Only `maxmemory` is checked here. A cache's limit is lower while large writes wait, so only the proposer's
        // admission can tell whether a write could never fit the capacity.
        let fits = |maxmemory: u64| maxmemory == 0 || bytes <= maxmemory - maxmemory / SPARE_PART;
        let is_calm = self.calm_limit_bytes.load(Relaxed) == limit_bytes;
        if is_calm && fits(limit_bytes.min(self.peer_limit_bytes.load(Relaxed))) {
            return false;
        }
        // § Base a refusal on the current sizes, so that a write after an acknowledged delete finds the freed memory.
        let mut books = self.books.lock();
        let nodes = books.nodes(self);
        let maxmemories = [books.maxmemory_bytes].into_iter().chain(books.peers.values().map(|(.., bytes)| *bytes));
        let mut holders = nodes.iter().zip(maxmemories).filter(|(node, _)| node.find(group).is_some());
        holders.any(|(node, maxmemory)| !fits(maxmemory) || node.is_exhausted())
    }

    /// The report for this node's peers. `assigned` are the groups of which the topology gives this node a replica.
    ///
    /// § The size of a replica that is starting or catching up is outdated, so it is not reported. A cache reports such
    /// a replica as empty, and each leader puts its own size in. The others may have outgrown this node while it was
    /// away, and it can catch up only if they evict for it.
    pub fn report(&self, assigned: impl Iterator<Item = GroupId>) -> Report {
        let mut books = self.books.lock();
        let mut node = books.nodes(self).swap_remove(0);
        node.groups.retain(|held| !books.accounts[&held.group].0.is_replaying.load(Relaxed));
        if self.policy().is_some() {
            let behind: Vec<GroupId> = assigned.filter(|group| node.find(*group).is_none()).collect();
            node.groups.extend(behind.into_iter().map(GroupUse::empty));
        }
        if self.stands_aside() {
            node.groups.clear();
        }
        Report { node, tick: books.tick }
    }

    /// Takes a peer's report. The limit in it may be the peer's capacity, so its `maxmemory` comes separately.
    pub fn hear(&self, peer: NodeId, report: Report, maxmemory_bytes: u64) {
        let mut books = self.books.lock();
        if report.tick > books.tick {
            books.tick = report.tick;
            books.turnover = Turnover::default();
        }
        books.peers.insert(peer, (Instant::now(), report.node, maxmemory_bytes));
        drop(books);
        self.refresh();
    }
}

impl Account {
    fn bytes(&self) -> u64 {
        self.state.used_bytes()
    }

    /// The size of the slots that are arriving or frozen. § It is 0 while a snapshot loads, although the snapshot's
    /// keys are not owned yet either. Evicting for those keys would count their group twice.
    fn moving_bytes(&self) -> u64 {
        let progress = &self.state.progress;
        let is_loading = progress.lacks_keys() || self.is_replaying.load(Relaxed);
        progress.read_outside_installs(|| self.state.keyspace.moving_bytes()).filter(|_| !is_loading).unwrap_or(0)
    }

    fn applied_index(&self) -> u64 {
        self.state.applied_id().map_or(0, |applied| applied.index)
    }

    fn keeps_up_with(&self, leader_index: u64) -> bool {
        !self.is_replaying.load(Relaxed)
            && !self.state.is_short_of_memory()
            && self.state.progress.read_outside_installs(|| self.applied_index() + LAG_ENTRIES_MAX)
                >= Some(leader_index)
    }
}
