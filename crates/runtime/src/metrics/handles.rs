//! The handles of each subsystem: looked up by name once, then a pointer to an atomic. Make them after
//! [`super::install`]; without a recorder, as in unit tests, they do nothing.

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

use super::names;

/// Clients, memory and time of the node as a whole.
#[derive(Clone)]
pub struct NodeMetrics {
    pub connections: Gauge,
    pub connections_total: Counter,
    pub connections_rejected: Counter,
    pub evicted_clients: Counter,
    pub client_buffers_bytes: Gauge,
    pub net_input_bytes: Counter,
    pub net_output_bytes: Counter,
    pub unknown_outcomes: Counter,
    pub recovered_outcomes: Counter,
    pub spread_refusals: Counter,
    pub forwarded_requests: Counter,
    pub remote_sessions: Gauge,
    pub memory_resident_bytes: Gauge,
    pub memory_keyspace_bytes: Gauge,
    pub memory_max_bytes: Gauge,
    pub memory_limit_bytes: Gauge,
    pub memory_charge_bytes: Gauge,
    pub memory_capacity_bytes: Gauge,
    pub memory_free_bytes: Gauge,
    pub memory_overhead_bytes: Gauge,
    pub memory_log_bytes: Gauge,
    pub memory_clients_bytes: Gauge,
    pub cpu_seconds: Gauge,
    pub worker_stretch_seconds: Gauge,
    pub uptime_seconds: Gauge,
    pub topology_epoch: Gauge,
    pub ready: Gauge,
    pub nodes: Gauge,
    pub nodes_unreachable: Gauge,
    pub proxies: Gauge,
    pub groups_without_leader: Gauge,
    pub replicas_stalled: Gauge,
    pub cluster_split: Gauge,
    pub memory_awaited: Gauge,
    pub memory_full: Gauge,
    pub memory_nearly_full: Gauge,
    pub evictable_keys: Gauge,
    pub evictable_bytes: Gauge,
    pub protected_keys: Gauge,
    pub protected_bytes: Gauge,
    pub search_suspended: Gauge,
    pub slots_moving: Gauge,
    pub rebalance_paused: Gauge,
    pub last_backup: Gauge,
    pub following: Gauge,
    pub follow_link_up: Gauge,
    pub follow_stopped: Gauge,
    pub follow_lag_bytes: Gauge,
    pub standby_lag: Gauge,
    pub sealed: Gauge,
    pub search_indexes: Gauge,
    pub search_documents: Gauge,
    pub search_bytes: Gauge,
    pub search_backlog_keys: Gauge,
    pub search_backlog_key_slots: Gauge,
    pub search_cursors: Gauge,
    pub parked_requests: Gauge,
    pub parked_requests_total: Counter,
    pub parked_seconds_max: Gauge,
}

/// One group's replica on this node.
#[derive(Clone)]
pub struct GroupMetrics {
    pub is_leader: Gauge,
    pub term: Gauge,
    pub applied_index: Gauge,
    pub log_bytes: Gauge,
    pub leader_changes: Counter,
    pub commit_seconds: Histogram,
    pub batch_ops: Histogram,
    pub batch_bytes: Histogram,
    pub ops: Counter,
    pub early_fills: Counter,
    pub dropped_fills: Counter,
    pub lease_misses: Counter,
    pub replica_read_rounds: Counter,
    pub stamps_clamped: Counter,
    pub snapshots: Counter,
    pub bounds_exceeded: Counter,
    pub loans: Counter,
    pub revoked_reads: Counter,
    pub slots: Gauge,
    pub lag_entries: Gauge,
    pub moved_keys: Counter,
    pub moved_bytes: Counter,
    pub keys: Gauge,
    pub keys_with_ttl: Gauge,
    pub keys_expired: Counter,
    pub keys_evicted: Counter,
    pub keyspace_hits: Counter,
    pub keyspace_misses: Counter,
}

/// The node's write-ahead log.
#[derive(Clone)]
pub struct LogMetrics {
    fsync_seconds: Histogram,
    pub write_bytes: Counter,
    pub batch_records: Histogram,
    pub segments: Gauge,
    pub bytes: Gauge,
}

impl NodeMetrics {
    pub fn new() -> Self {
        Self {
            connections: gauge!(names::CONNECTIONS),
            connections_total: counter!(names::CONNECTIONS_TOTAL),
            connections_rejected: counter!(names::CONNECTIONS_REJECTED),
            evicted_clients: counter!(names::EVICTED_CLIENTS),
            client_buffers_bytes: gauge!(names::CLIENT_BUFFERS_BYTES),
            net_input_bytes: counter!(names::NET_INPUT_BYTES),
            net_output_bytes: counter!(names::NET_OUTPUT_BYTES),
            search_indexes: gauge!(names::SEARCH_INDEXES),
            search_documents: gauge!(names::SEARCH_DOCUMENTS),
            search_bytes: gauge!(names::SEARCH_BYTES),
            search_backlog_keys: gauge!(names::SEARCH_BACKLOG_KEYS),
            search_backlog_key_slots: gauge!(names::SEARCH_BACKLOG_KEY_SLOTS),
            search_cursors: gauge!(names::SEARCH_CURSORS),
            forwarded_requests: counter!(names::FORWARDED_REQUESTS),
            remote_sessions: gauge!(names::REMOTE_SESSIONS),
            recovered_outcomes: counter!(names::RECOVERED_OUTCOMES),
            spread_refusals: counter!(names::SPREAD_REFUSALS),
            unknown_outcomes: counter!(names::UNKNOWN_OUTCOMES),
            memory_resident_bytes: gauge!(names::MEMORY_RESIDENT_BYTES),
            memory_keyspace_bytes: gauge!(names::MEMORY_KEYSPACE_BYTES),
            memory_max_bytes: gauge!(names::MEMORY_MAX_BYTES),
            memory_limit_bytes: gauge!(names::MEMORY_LIMIT_BYTES),
            worker_stretch_seconds: gauge!(names::WORKER_STRETCH_SECONDS),
            memory_charge_bytes: gauge!(names::MEMORY_CHARGE_BYTES),
            memory_capacity_bytes: gauge!(names::MEMORY_CAPACITY_BYTES),
            memory_free_bytes: gauge!(names::MEMORY_FREE_BYTES),
            memory_overhead_bytes: gauge!(names::MEMORY_OVERHEAD_BYTES),
            memory_log_bytes: gauge!(names::MEMORY_LOG_BYTES),
            memory_clients_bytes: gauge!(names::MEMORY_CLIENTS_BYTES),
            cpu_seconds: gauge!(names::CPU_SECONDS),
            uptime_seconds: gauge!(names::UPTIME_SECONDS),
            topology_epoch: gauge!(names::TOPOLOGY_EPOCH),
            ready: gauge!(names::READY),
            nodes: gauge!(names::NODES),
            nodes_unreachable: gauge!(names::NODES_UNREACHABLE),
            proxies: gauge!(names::PROXIES),
            groups_without_leader: gauge!(names::GROUPS_WITHOUT_LEADER),
            replicas_stalled: gauge!(names::REPLICAS_STALLED),
            cluster_split: gauge!(names::CLUSTER_SPLIT),
            memory_awaited: gauge!(names::MEMORY_AWAITED),
            memory_full: gauge!(names::MEMORY_FULL),
            memory_nearly_full: gauge!(names::MEMORY_NEARLY_FULL),
            evictable_keys: gauge!(names::EVICTABLE_KEYS),
            evictable_bytes: gauge!(names::EVICTABLE_BYTES),
            protected_keys: gauge!(names::PROTECTED_KEYS),
            protected_bytes: gauge!(names::PROTECTED_BYTES),
            search_suspended: gauge!(names::SEARCH_SUSPENDED),
            slots_moving: gauge!(names::SLOTS_MOVING),
            rebalance_paused: gauge!(names::REBALANCE_PAUSED),
            last_backup: gauge!(names::LAST_BACKUP),
            following: gauge!(names::FOLLOWING),
            follow_link_up: gauge!(names::FOLLOW_LINK_UP),
            follow_stopped: gauge!(names::FOLLOW_STOPPED),
            follow_lag_bytes: gauge!(names::FOLLOW_LAG_BYTES),
            standby_lag: gauge!(names::STANDBY_LAG),
            sealed: gauge!(names::SEALED),
            parked_requests: gauge!(names::PARKED_REQUESTS),
            parked_requests_total: counter!(names::PARKED_REQUESTS_TOTAL),
            parked_seconds_max: gauge!(names::PARKED_SECONDS_MAX),
        }
    }

    pub fn disk_full() -> Gauge {
        gauge!(names::DISK_FULL)
    }

    pub fn memory_granted_bytes(part: &'static str) -> Gauge {
        gauge!(names::MEMORY_GRANTED_BYTES, "part" => part)
    }

    pub fn history_seconds() -> Gauge {
        gauge!(names::HISTORY)
    }

    /// The counter of a named limit ("maxclients", "peer_queue", ..); keep it where the limit is.
    pub fn limit_reached(limit: &'static str) -> Counter {
        counter!(names::LIMIT_REACHED, "limit" => limit)
    }

    pub fn certificate_expiry(certificate: &'static str) -> Gauge {
        gauge!(names::TLS_EXPIRY, "certificate" => certificate)
    }
}

impl Default for NodeMetrics {
    fn default() -> Self {
        Self::new()
    }
}

impl GroupMetrics {
    /// `group` is the group's number.
    pub fn new(group: u32) -> Self {
        let labels = [("group", group.to_string())];
        Self {
            is_leader: gauge!(names::GROUP_IS_LEADER, &labels),
            term: gauge!(names::GROUP_TERM, &labels),
            applied_index: gauge!(names::GROUP_APPLIED_INDEX, &labels),
            log_bytes: gauge!(names::GROUP_LOG_BYTES, &labels),
            leader_changes: counter!(names::GROUP_LEADER_CHANGES, &labels),
            commit_seconds: histogram!(names::GROUP_COMMIT_SECONDS, &labels),
            batch_ops: histogram!(names::GROUP_BATCH_OPS, &labels),
            batch_bytes: histogram!(names::GROUP_BATCH_BYTES, &labels),
            ops: counter!(names::GROUP_OPS, &labels),
            early_fills: counter!(names::GROUP_EARLY_FILLS, &labels),
            dropped_fills: counter!(names::GROUP_DROPPED_FILLS, &labels),
            lease_misses: counter!(names::GROUP_LEASE_MISSES, &labels),
            replica_read_rounds: counter!(names::GROUP_REPLICA_READ_ROUNDS, &labels),
            stamps_clamped: counter!(names::GROUP_STAMPS_CLAMPED, &labels),
            snapshots: counter!(names::GROUP_SNAPSHOTS, &labels),
            bounds_exceeded: counter!(names::GROUP_BOUNDS_EXCEEDED, &labels),
            loans: counter!(names::GROUP_LOANS, &labels),
            revoked_reads: counter!(names::GROUP_REVOKED_READS, &labels),
            slots: gauge!(names::GROUP_SLOTS, &labels),
            lag_entries: gauge!(names::GROUP_LAG_ENTRIES, &labels),
            moved_keys: counter!(names::GROUP_MOVED_KEYS, &labels),
            moved_bytes: counter!(names::GROUP_MOVED_BYTES, &labels),
            keys: gauge!(names::KEYS, &labels),
            keys_with_ttl: gauge!(names::KEYS_WITH_TTL, &labels),
            keys_expired: counter!(names::KEYS_EXPIRED, &labels),
            keys_evicted: counter!(names::KEYS_EVICTED, &labels),
            keyspace_hits: counter!(names::KEYSPACE_HITS, &labels),
            keyspace_misses: counter!(names::KEYSPACE_MISSES, &labels),
        }
    }

    /// The replica is not here any more: sums over a cluster's nodes must not count what it held.
    pub fn end(&self) {
        let Self { is_leader, term, applied_index, log_bytes, slots, lag_entries, keys, keys_with_ttl, .. } = self;
        [is_leader, term, applied_index, log_bytes, slots, lag_entries, keys, keys_with_ttl]
            .iter()
            .for_each(|gauge| gauge.set(0.0));
    }
}

impl LogMetrics {
    pub fn note_sync(&self, took: std::time::Duration) {
        self.fsync_seconds.record(took);
        super::SYNC_TIMES.record(took);
    }

    pub fn new() -> Self {
        Self {
            fsync_seconds: histogram!(names::LOG_FSYNC_SECONDS),
            write_bytes: counter!(names::LOG_WRITE_BYTES),
            batch_records: histogram!(names::LOG_BATCH_RECORDS),
            segments: gauge!(names::LOG_SEGMENTS),
            bytes: gauge!(names::LOG_BYTES),
        }
    }
}

impl Default for LogMetrics {
    fn default() -> Self {
        Self::new()
    }
}
