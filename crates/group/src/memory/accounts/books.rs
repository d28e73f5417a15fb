//! What the accounts keep under their lock: this node's replicas, its peers' last reports, the loans and the tick.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kvorum_keyspace::{Policy, Turnover};
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::ledger::Ledger;
use kvorum_topology::{GroupId, NodeId};
use tokio::time::Instant;

use super::{Account, MemoryAccounts};
use crate::credit::Loans;
use crate::memory::shares::{GroupUse, NodeUse};

/// A peer that has not reported for this long is left out, since it is down or cut off. This is twice the interval of
/// an idle node's reports; a longer time would keep leaders evicting for a dead peer.
const REPORT_AGE_MAX: Duration = Duration::from_secs(2);
/// After `maxmemory` or the eviction policy has changed here, the peers' figures may still be those of the old setting
/// for this long. It spans several reports, and is short because the peers' limits are ignored meanwhile.
const LIMIT_SETTLING: Duration = Duration::from_millis(300);
/// The tick advances whenever `1 / TICKS_PER_CAPACITY` of the capacity has been replaced by new data. More ticks rank
/// idle keys more finely, but cause more access hints.
const TICKS_PER_CAPACITY: u64 = 16;

#[derive(Debug, Default)]
pub(super) struct Books {
    /// Each group's account, with its keyspace's turnover at the last refresh.
    pub(super) accounts: SortedMap<GroupId, (Arc<Account>, Turnover)>,
    /// Each peer's last report, with its `maxmemory`.
    pub(super) peers: SortedMap<NodeId, (Instant, NodeUse, u64)>,
    /// For each peer that spills: how much its limit could still grow as more of its data spills.
    pub(super) spill_spaces: SortedMap<NodeId, u64>,
    pub(super) loans: Loans,
    pub(super) maxmemory_bytes: u64,
    policy: Option<Policy>,
    /// When `maxmemory_bytes` or `policy` last changed.
    limit_changed: Option<Instant>,
    pub(super) tick: u64,
    /// The turnover since the current tick began.
    pub(super) turnover: Turnover,
}

impl Books {
    /// Whether every local group has a majority without this node: most of its voters are peers that can spill.
    pub(super) fn is_dispensable(&self) -> bool {
        let can_spill = |node| self.peers.get(&node).is_some() && self.spill_spaces.get(&node).is_some();
        self.accounts.values().all(|(account, _)| {
            let stored = account.state.applied().membership;
            let voters = || stored.voter_ids().filter_map(|voter| stored.membership().get_node(&voter));
            2 * voters().filter(|voter| can_spill(voter.node)).count() > voters().count()
        })
    }

    /// § A peer reports a replica that catches up as empty, so the size of the local replica counts if it is larger.
    pub(super) fn is_any_peer_half_full(&self) -> bool {
        let local_bytes = |held: &GroupUse| self.accounts.get(&held.group).map_or(0, |(account, _)| account.bytes());
        self.peers.values().filter(|(_, peer, _)| peer.limit_bytes > 0).any(|(_, peer, _)| {
            peer.groups.iter().map(|held| held.bytes.max(local_bytes(held))).sum::<u64>() > peer.limit_bytes / 2
        })
    }

    pub(super) fn moving_bytes(&self) -> u64 {
        self.accounts.values().map(|(account, _)| account.moving_bytes()).sum()
    }

    pub(super) fn end_loans(&mut self, ledger: &Arc<Ledger>) {
        let applied_index = |group| self.accounts.get(&group).map_or(u64::MAX, |(account, _)| account.applied_index());
        self.loans.end_due(&applied_index, ledger);
    }

    /// Notes the present settings, and returns whether they have changed within `LIMIT_SETTLING`.
    pub(super) fn is_settling(&mut self, memory: &MemoryAccounts, now: Instant) -> bool {
        let settings = (memory.maxmemory_bytes(), memory.policy());
        if settings != (self.maxmemory_bytes, self.policy) {
            ((self.maxmemory_bytes, self.policy), self.limit_changed) = (settings, Some(now));
        }
        self.limit_changed.is_some_and(|changed| now.duration_since(changed) <= LIMIT_SETTLING)
    }

    /// The memory use of this node, then of its peers. For a group that has a replica here, the local size replaces the
    /// older size in a peer's report.
    pub(super) fn nodes(&mut self, memory: &MemoryAccounts) -> Vec<NodeUse> {
        let now = Instant::now();
        let limit_bytes = memory.limit_bytes();
        let policy = memory.policy();
        let is_settling = self.is_settling(memory, now);
        self.peers.retain(|_, (heard, ..)| now.duration_since(*heard) < REPORT_AGE_MAX);
        let groups = self.accounts.values().map(|(account, _)| self.group_use(account, policy)).collect();
        let hot_bytes = memory.does_any_node_spill().then(|| memory.ledger.balance().hot_capacity_bytes());
        let mut nodes = vec![NodeUse { limit_bytes, groups, hot_bytes }];
        if limit_bytes > 0 && !is_settling {
            for (id, (_, peer, maxmemory_bytes)) in self.peers.iter() {
                let newest = |held: &GroupUse| *nodes[0].find(held.group).unwrap_or(held);
                let groups = peer.groups.iter().map(newest).collect();
                let mut node = NodeUse { limit_bytes: peer.limit_bytes, groups, hot_bytes };
                // § The limit of a peer that spills follows its data. Without this, a cache would evict down to the
                // size of a replica that lags or is being refilled.
                if let Some(available_bytes) = self.spill_spaces.get(id).filter(|_| node.limit_bytes > 0) {
                    node.limit_bytes += node.used_bytes().saturating_sub(peer.used_bytes()).min(*available_bytes);
                }
                // § A peer that cannot hold even the protected keys will not catch up. It must neither empty the cache
                // nor stop the writes, so the replicas that it has reported as empty do not count. Neither do those of
                // a peer that is starting, and has yet to learn the cluster's `maxmemory`.
                if (policy.is_some() && node.is_beyond_help()) || *maxmemory_bytes != self.maxmemory_bytes {
                    node.groups.retain(|held| peer.find(held.group).is_some_and(|reported| reported.bytes > 0));
                }
                nodes.push(node);
            }
        }
        nodes
    }

    fn group_use(&self, account: &Account, policy: Option<Policy>) -> GroupUse {
        let group = account.state.id;
        let bytes = account.bytes();
        let evictable_bytes = account.evictable_bytes(bytes, policy);
        let is_led = *account.leads.borrow();
        let (coldness, wanted_bytes) = if is_led {
            (*account.coldness.lock(), account.wanted_bytes.load(Relaxed))
        } else {
            let led = self.peers.values().filter_map(|(heard, peer, _)| Some((heard, peer.find(group)?)));
            let newest = led.filter(|(_, held)| held.is_led).max_by_key(|(heard, _)| **heard);
            newest.map_or((None, 0), |(_, held)| (held.coldness, held.wanted_bytes))
        };
        GroupUse { group, bytes, evictable_bytes, coldness, wanted_bytes, is_led }
    }

    /// Advances the tick by the data turned over since the last call. Evicted bytes count as well as new keys, because
    /// in a cache of collections, data is also displaced by keys that grow.
    pub(super) fn advance_tick(&mut self, capacity_bytes: u64) {
        for (account, seen) in self.accounts.values_mut() {
            let before = std::mem::replace(seen, account.state.keyspace.turnover());
            if !account.is_replaying.load(Relaxed) {
                let scale = account.state.index_footprint.victim_scale();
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
