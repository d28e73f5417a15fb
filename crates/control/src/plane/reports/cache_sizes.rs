//! How each node's data divides into the cache and the protected keys of `evict-only`, and which entries match nothing.

use kvorum_group::CacheUse;
use kvorum_raft::Ask;
use kvorum_runtime::collections::SortedMap;
use kvorum_runtime::evict_only::EvictOnly;
use kvorum_topology::{CacheSizes, EvictOnlyStatus, NodeId, NodeMemory};
use serde::{Deserialize, Serialize};

use crate::plane::reports::handle::Reports;
use crate::plane::reports::led_groups::ANSWER_WAIT_MAX;

/// The answer to [`Ask::CacheUse`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::plane) struct CacheReport {
    /// The node's list, to whose positions `cache.matched_entries` refers.
    list: String,
    cache: CacheUse,
    memory: NodeMemory,
    /// Always false. Release 0.8 reads this field.
    has_waiting_list: bool,
}

impl Reports {
    pub(in crate::plane) fn own_cache_report(&self) -> CacheReport {
        CacheReport {
            list: self.replicas.parameters().tunables().evict_only.to_string(),
            cache: self.replicas.accounts().cache_use(),
            memory: self.own_memory(),
            has_waiting_list: false,
        }
    }

    /// `None` if the peer does not answer.
    pub async fn cache_use_at(&self, node: NodeId) -> Option<CacheUse> {
        let answer = self.peers.ask(node, Ask::CacheUse, &[], ANSWER_WAIT_MAX).await.ok()?;
        postcard::from_bytes(&answer).ok().map(|report: CacheReport| report.cache)
    }

    /// `None` without a list.
    pub(super) fn evict_only_status(&self, reports: &SortedMap<NodeId, CacheReport>) -> Option<EvictOnlyStatus> {
        let tunables = self.replicas.parameters().tunables();
        if tunables.evict_only.is_empty() {
            return None;
        }
        let servers = || reports.iter().filter(|(node, _)| !node.is_proxy());
        let sizes = servers().map(|(node, CacheReport { cache, .. })| CacheSizes {
            node: node.to_string(),
            evictable_keys: cache.evictable_keys,
            evictable_bytes: cache.evictable_bytes,
            protected_keys: cache.protected_keys,
            protected_bytes: cache.protected_bytes,
            is_recounting: cache.is_recounting,
        });
        // A server that is late with its answer may hold the keys that an entry matches.
        let have_all_answered = self.peers.reachable().iter().all(|node| node.is_proxy() || reports.contains_key(node));
        let judged: Vec<_> = servers().map(|(_, report)| report).filter(|_| have_all_answered).collect();
        Some(EvictOnlyStatus {
            entries: tunables.evict_only.entries().iter().map(ToString::to_string).collect(),
            policy: tunables.evict_only_policy.to_string(),
            nodes: sizes.collect(),
            unmatched_entries: unmatched_entries(&tunables.evict_only, &judged),
        })
    }
}

/// Empty unless a node is half full, and every node has counted its keys by this list.
fn unmatched_entries(list: &EvictOnly, reports: &[&CacheReport]) -> Vec<String> {
    let text = list.to_string();
    let is_half_full = |memory: NodeMemory| memory.max_bytes > 0 && memory.used_bytes >= memory.max_bytes / 2;
    let have_counted = reports.iter().all(|report| report.list == text && !report.cache.is_recounting);
    if !have_counted || !reports.iter().any(|report| is_half_full(report.memory)) {
        return Vec::new();
    }
    let matched = reports.iter().fold(0, |matched, report| matched | report.cache.matched_entries);
    let unmatched = list.entries().iter().enumerate().filter(|(position, _)| matched & (1 << position) == 0);
    unmatched.map(|(_, entry)| entry.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_unmatched_only_if_a_node_is_half_full_and_all_have_counted() {
        const LIST: &str = "a,keep=ab,db=1";
        let check = |change: fn(&mut CacheReport), expected: &[&str]| {
            let report = |matched_entries, used_bytes| CacheReport {
                list: LIST.to_owned(),
                cache: CacheUse { matched_entries, ..CacheUse::default() },
                memory: NodeMemory { used_bytes, max_bytes: 100 },
                has_waiting_list: false,
            };
            let mut fuller = report(0b100, 50);
            change(&mut fuller);
            assert_eq!(unmatched_entries(&LIST.parse().unwrap(), &[&report(0b001, 10), &fuller]), expected);
        };
        check(|_| (), &["keep=ab"]);
        check(|report| report.cache.matched_entries = 0b110, &[]);
        check(|report| report.memory.used_bytes = 49, &[]);
        check(|report| report.memory.max_bytes = 0, &[]);
        check(|report| report.cache.is_recounting = true, &[]);
        check(|report| report.list = "a".to_owned(), &[]);
    }
}
