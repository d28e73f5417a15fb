//! The memory use of this node and of its peers, and the clock that access marks are counted in.
//!
//! Nothing here is replicated or exact. A wrong figure makes a leader evict too much or too little for a moment, and
//! never makes replicas differ.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::cluster::{GroupId, NodeId};
use crate::command::OpCode;
use crate::config::{ConfigTable, EvictionPolicy};
use crate::keyspace::{MarkSettings, Policy, Ranking, Turnover};
use crate::platform;
use crate::raft::headroom::{Figures, Headroom, Room};
use crate::raft::memory::shares::{self, Demand, GroupUse, NodeUse};
use crate::raft::state_machine::{CatchUp, GroupState};

/// A peer that has not reported for this long is left out, since it is down or cut off.
const REPORT_AGE_MAX: Duration = Duration::from_secs(2);
/// After the limit has changed here, peers may still report the old one for this long.
const LIMIT_SETTLING: Duration = Duration::from_millis(300);
/// The tick advances whenever `1 / TICKS_PER_CAPACITY` of the capacity has been replaced.
const TICKS_PER_CAPACITY: u64 = 16;
/// Stands in for the capacity of a small node without a limit.
const CAPACITY_BYTES_MIN: u64 = 1 << 20;
/// A write must leave `1 / SPARE_PART` of the limit free. Otherwise it would be evicted at once to restore the
/// headroom.
const SPARE_PART: u64 = 64;

/// What a node tells its peers.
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
    pub(in crate::raft) leads: watch::Receiver<bool>,
    /// The replica is replaying old entries, which do not advance the tick.
    pub is_replaying: AtomicBool,
    /// See `GroupUse::wanted_bytes`.
    wanted_bytes: AtomicU64,
    pub coldness: Mutex<Option<f32>>,
    /// Wakes the proposer of a led group when some node is under memory pressure.
    pub pressed: Notify,
}

#[derive(Debug)]
pub struct MemoryAccounts {
    parameters: Arc<ConfigTable>,
    level: Arc<AtomicU16>,
    books: Mutex<Books>,
    /// The limit under which the last refresh found no node exhausted; 0 if it found one.
    calm_limit_bytes: AtomicU64,
    /// The lowest limit among the peers.
    peer_limit_bytes: AtomicU64,
    /// Notified when peers should hear of this node's memory use before the next periodic report.
    pub report_due: Notify,
    pub catch_up: Arc<CatchUp>,
    pub(crate) is_limit_suspended: AtomicBool,
    pub(crate) headroom: Arc<Headroom>,
    /// The resident size at which this process fails; 0 if that is unknown.
    process_limit_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct Books {
    /// Each group's account, with its keyspace's turnover at the last refresh.
    accounts: BTreeMap<GroupId, (Arc<Account>, Turnover)>,
    peers: BTreeMap<NodeId, (Instant, NodeUse)>,
    limit_bytes: u64,
    limit_changed: Option<Instant>,
    tick: u64,
    /// The turnover since the current tick began.
    turnover: Turnover,
}

impl MemoryAccounts {
    pub fn new(parameters: Arc<ConfigTable>, level: Arc<AtomicU16>) -> Self {
        let (calm_limit_bytes, peer_limit_bytes) = (AtomicU64::new(0), AtomicU64::new(u64::MAX));
        let (books, report_due) = (Mutex::default(), Notify::new());
        let is_limit_suspended = AtomicBool::new(false);
        let catch_up = Arc::new(CatchUp::new(parameters.clone()));
        let accounts = Self {
            parameters,
            level,
            books,
            calm_limit_bytes,
            peer_limit_bytes,
            report_due,
            catch_up,
            is_limit_suspended,
            headroom: Arc::default(),
            process_limit_bytes: AtomicU64::new(0),
        };
        accounts.read_process_limit();
        accounts
    }

    pub(crate) fn read_process_limit(&self) {
        let is_known = self.process_limit_bytes.load(Relaxed) > 0;
        // Outside Linux the limit never changes, and reading it starts a program.
        if self.parameters.knows_memory() && (cfg!(target_os = "linux") || !is_known) {
            self.process_limit_bytes.store(platform::resident_bytes_max().unwrap_or(0), Relaxed);
        }
    }

    /// Measures the memory of this process for [`Self::room`].
    pub(crate) fn measure(&self) {
        let limit_bytes = self.process_limit_bytes.load(Relaxed);
        // The data is read first, so that growth in between counts twice rather than not at all.
        let (groups, shared_bytes) = {
            let books = self.books.lock();
            let shared = books.accounts.values().map(|(account, _)| account.state.keyspace.shared_bytes_max());
            (books.accounts.iter().map(|(group, (held, _))| (*group, held.bytes())).collect(), shared.sum())
        };
        let resident_bytes = if limit_bytes > 0 { platform::anonymous_resident_bytes() } else { 0 };
        let mut figures = Figures::new(limit_bytes, resident_bytes, groups).with_shared(shared_bytes);
        figures.block_bytes = if limit_bytes > 0 { platform::block_bytes_max() } else { None };
        figures.has_maxmemory = (1..limit_bytes).contains(&self.limit_bytes());
        let spare_bytes = self.headroom.measure(figures);
        self.books
            .lock()
            .accounts
            .values()
            .for_each(|(account, _)| account.state.keyspace.set_spare_bytes(spare_bytes));
    }

    /// What the group's nodes can take before they reach their own limits.
    pub(crate) fn room(&self, group: GroupId) -> Room {
        let books = self.books.lock();
        self.headroom.room(group, |held| Some(books.accounts.get(&held)?.0.bytes()))
    }

    /// This node's limit; 0 is none.
    pub fn limit_bytes(&self) -> u64 {
        if self.is_limit_suspended.load(Relaxed) { 0 } else { self.parameters.tunables().maxmemory_bytes }
    }

    /// The data and indexes of this node's replicas.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.books.lock().accounts.values().map(|(account, _)| account.bytes()).sum()
    }

    /// The part of [`Self::used_bytes`] that is only kept free for the search indexes that are being built.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.books.lock().accounts.values().map(|(account, _)| account.state.index_footprint.reserved_bytes()).sum()
    }

    /// Half of `maxmemory-clients`, because the reply of a transaction or script is copied once.
    pub(crate) fn evaluated_reply_bytes_max(&self) -> usize {
        Some(self.parameters.tunables().maxmemory_clients_bytes / 2).filter(|bytes| *bytes > 0).unwrap_or(usize::MAX)
    }

    /// How victims are picked; `None` if nothing is evicted.
    ///
    /// § Below the feature level of the eviction ops every policy acts as `noeviction`. Nodes of the older release
    /// would stop at the ops, and their groups would not give up their share.
    pub fn policy(&self) -> Option<Policy> {
        let tunables = self.parameters.tunables();
        let (ranking, is_volatile) = match tunables.eviction_policy {
            EvictionPolicy::Noeviction => return None,
            EvictionPolicy::AllkeysLru => (Ranking::Lru, false),
            EvictionPolicy::AllkeysLfu => (Ranking::Lfu, false),
            EvictionPolicy::AllkeysRandom => (Ranking::Random, false),
            EvictionPolicy::AllkeysWeighted => (Ranking::Weighted, false),
            EvictionPolicy::VolatileLru => (Ranking::Lru, true),
            EvictionPolicy::VolatileLfu => (Ranking::Lfu, true),
            EvictionPolicy::VolatileRandom => (Ranking::Random, true),
            EvictionPolicy::VolatileTtl => (Ranking::Ttl, true),
            EvictionPolicy::VolatileWeighted => (Ranking::Weighted, true),
        };
        self.may_evict().then_some(Policy { ranking, is_volatile, samples: tunables.maxmemory_samples })
    }

    /// Whether the cluster's feature level allows eviction ops and reports.
    pub fn may_evict(&self) -> bool {
        self.level.load(Relaxed) >= OpCode::EVICT.level()
    }

    /// Whether the accounts must be refreshed after every applied entry.
    pub fn is_active(&self) -> bool {
        self.limit_bytes() > 0 || self.policy().is_some_and(|policy| policy.ranking == Ranking::Weighted)
    }

    pub fn open_account(&self, state: Arc<GroupState>, leads: watch::Receiver<bool>) -> Arc<Account> {
        let is_replaying = AtomicBool::new(!state.has_replayed());
        let (group, turnover) = (state.id, state.keyspace.turnover());
        let (wanted_bytes, coldness, pressed) = (AtomicU64::new(0), Mutex::new(None), Notify::new());
        let account = Arc::new(Account { state, leads, is_replaying, wanted_bytes, coldness, pressed });
        self.books.lock().accounts.insert(group, (account.clone(), turnover));
        self.refresh();
        self.measure();
        account
    }

    pub(crate) fn replica_count(&self) -> usize {
        self.books.lock().accounts.len()
    }

    pub fn close_account(&self, group: GroupId) {
        self.books.lock().accounts.remove(&group);
    }

    /// Asks the other groups to make room for `bytes`; 0 withdraws the request.
    pub fn want(&self, account: &Account, bytes: u64) {
        if account.wanted_bytes.swap(bytes, Relaxed) != bytes {
            self.refresh();
            self.report_due.notify_one();
        }
    }

    /// Advances the tick, passes the settings on to the keyspaces, and wakes the leaders that may have to evict.
    pub fn refresh(&self) {
        let policy = self.policy();
        let mut books = self.books.lock();
        let nodes = books.nodes(self.limit_bytes(), policy);
        let limit_bytes = books.limit_bytes;
        books.advance_tick(if limit_bytes > 0 { limit_bytes } else { nodes[0].used_bytes().max(CAPACITY_BYTES_MIN) });
        let ranking = policy.map(|policy| policy.ranking);
        let uses_marks = matches!(ranking, Some(Ranking::Lru | Ranking::Lfu | Ranking::Weighted));
        let is_pressed = policy.is_some() && nodes.iter().any(NodeUse::is_pressed);
        for (account, _) in books.accounts.values() {
            let leads = *account.leads.borrow();
            account.state.keyspace.set_marking(MarkSettings {
                is_weighted: ranking == Some(Ranking::Weighted),
                collects_hints: uses_marks && limit_bytes > 0 && !books.peers.is_empty(),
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
        let peer_limits = nodes[1..].iter().map(|node| node.limit_bytes).filter(|limit| *limit > 0);
        self.peer_limit_bytes.store(peer_limits.min().unwrap_or(u64::MAX), Relaxed);
    }

    /// See [`shares::demand`].
    pub fn demand(&self, group: GroupId, growth_bytes: i64) -> Demand {
        let nodes = self.books.lock().nodes(self.limit_bytes(), self.policy());
        shares::demand(&nodes, group, growth_bytes)
    }

    /// Whether a command that may add `bytes` to the group must be answered with OOM: it could never fit, or a node is
    /// above its limit and has nothing to evict. `limit_bytes` is this node's limit, and not 0.
    pub fn refuses(&self, group: GroupId, bytes: u64, limit_bytes: u64) -> bool {
        let fits = |limit: u64| bytes <= limit - limit / SPARE_PART;
        let is_calm = self.calm_limit_bytes.load(Relaxed) == limit_bytes;
        if is_calm && fits(limit_bytes.min(self.peer_limit_bytes.load(Relaxed))) {
            return false;
        }
        // § Base a refusal on the current sizes, so that a write after an acknowledged delete finds the freed room.
        let nodes = self.books.lock().nodes(limit_bytes, self.policy());
        let mut holders = nodes.iter().filter(|node| node.limit_bytes > 0 && node.find(group).is_some());
        holders.any(|node| !fits(node.limit_bytes) || node.is_exhausted())
    }

    /// The report for this node's peers. § A replica that is catching up is left out, because its size is outdated and
    /// no eviction now would change it.
    pub fn report(&self) -> Report {
        let mut books = self.books.lock();
        let mut node = books.nodes(self.limit_bytes(), self.policy()).swap_remove(0);
        node.groups.retain(|held| !books.accounts[&held.group].0.is_replaying.load(Relaxed));
        Report { node, tick: books.tick }
    }

    pub fn hear(&self, peer: NodeId, report: Report) {
        let mut books = self.books.lock();
        if report.tick > books.tick {
            (books.tick, books.turnover) = (report.tick, Turnover::default());
        }
        books.peers.insert(peer, (Instant::now(), report.node));
        drop(books);
        self.refresh();
    }
}

impl Account {
    fn bytes(&self) -> u64 {
        self.state.used_bytes()
    }
}

impl Books {
    /// The memory use of this node, then of its peers. For a group that has a replica here, the local size replaces the
    /// older size in a peer's report.
    fn nodes(&mut self, limit_bytes: u64, policy: Option<Policy>) -> Vec<NodeUse> {
        let now = Instant::now();
        if std::mem::replace(&mut self.limit_bytes, limit_bytes) != limit_bytes {
            self.limit_changed = Some(now);
        }
        self.peers.retain(|_, (heard, _)| now.duration_since(*heard) < REPORT_AGE_MAX);
        let groups = self.accounts.values().map(|(account, _)| self.group_use(account, policy)).collect();
        let mut nodes = vec![NodeUse { limit_bytes, groups }];
        if limit_bytes > 0 && self.limit_changed.is_none_or(|changed| now.duration_since(changed) > LIMIT_SETTLING) {
            for (_, peer) in self.peers.values() {
                let newest = |held: &GroupUse| *nodes[0].find(held.group).unwrap_or(held);
                let groups = peer.groups.iter().map(newest).collect();
                nodes.push(NodeUse { limit_bytes: peer.limit_bytes, groups });
            }
        }
        nodes
    }

    fn group_use(&self, account: &Account, policy: Option<Policy>) -> GroupUse {
        let (group, counters) = (account.state.id, account.state.keyspace.counters());
        let evictable_keys = policy.map_or(0, |policy| policy.evictable_keys(&counters));
        let bytes = account.state.index_footprint.used_bytes(counters.bytes);
        let evictable_bytes = (bytes / counters.keys.max(1)).saturating_mul(evictable_keys);
        let is_led = *account.leads.borrow();
        let (coldness, wanted_bytes) = if is_led {
            (*account.coldness.lock(), account.wanted_bytes.load(Relaxed))
        } else {
            let led = self.peers.values().filter_map(|(heard, peer)| Some((heard, peer.find(group)?)));
            let newest = led.filter(|(_, held)| held.is_led).max_by_key(|(heard, _)| **heard);
            newest.map_or((None, 0), |(_, held)| (held.coldness, held.wanted_bytes))
        };
        GroupUse { group, bytes, evictable_bytes, coldness, wanted_bytes, is_led }
    }

    /// Advances the tick by the data turned over since the last call. Evicted bytes count as well as new keys, because
    /// in a cache of collections, data is also displaced by keys that grow.
    fn advance_tick(&mut self, capacity_bytes: u64) {
        for (account, seen) in self.accounts.values_mut() {
            let before = std::mem::replace(seen, account.state.keyspace.turnover());
            if !account.is_replaying.load(Relaxed) {
                let scale = account.state.index_footprint.scale();
                self.turnover.created_bytes += scale.up(seen.created_bytes.saturating_sub(before.created_bytes));
                self.turnover.evicted_bytes += scale.up(seen.evicted_bytes.saturating_sub(before.evicted_bytes));
            }
        }
        let tick_bytes = (capacity_bytes / TICKS_PER_CAPACITY).max(1);
        let Turnover { created_bytes, evicted_bytes } = &mut self.turnover;
        let ticks = *created_bytes.max(evicted_bytes) / tick_bytes;
        *created_bytes = created_bytes.saturating_sub(ticks * tick_bytes);
        *evicted_bytes = evicted_bytes.saturating_sub(ticks * tick_bytes);
        self.tick = self.tick.saturating_add(ticks.min(TICKS_PER_CAPACITY));
    }
}
