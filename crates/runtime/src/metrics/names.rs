//! Every metric's name, kind, unit and description, and the recorder that keeps them.
//!
//! A subsystem whose handles are not in `handles` makes its own under a name listed here (`tests/tidy.rs` checks it).
//! Per-command metrics are the exception: `commands` keeps and renders them itself.

use std::sync::OnceLock;
use std::time::Duration;

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};

/// Histograms hold samples until they are collected: call [`Rendered::collect`] at least this often.
const COLLECT_INTERVAL: Duration = Duration::from_secs(5);

pub(super) const CONNECTIONS: &str = "kvorum_connections";
pub(super) const CONNECTIONS_TOTAL: &str = "kvorum_connections_total";
pub(super) const CONNECTIONS_REJECTED: &str = "kvorum_connections_rejected_total";
pub(super) const EVICTED_CLIENTS: &str = "kvorum_evicted_clients_total";
pub(super) const CLIENT_BUFFERS_BYTES: &str = "kvorum_client_buffers_bytes";
pub(super) const NET_INPUT_BYTES: &str = "kvorum_net_input_bytes_total";
pub(super) const NET_OUTPUT_BYTES: &str = "kvorum_net_output_bytes_total";
pub(super) const LIMIT_REACHED: &str = "kvorum_limit_reached_total";
pub(super) const UNKNOWN_OUTCOMES: &str = "kvorum_unknown_outcomes_total";
pub(super) const SPREAD_REFUSALS: &str = "kvorum_spread_refusals_total";
pub(super) const RECOVERED_OUTCOMES: &str = "kvorum_recovered_outcomes_total";
pub(super) const FORWARDED_REQUESTS: &str = "kvorum_forwarded_requests_total";
pub(super) const REMOTE_SESSIONS: &str = "kvorum_remote_sessions";
pub(super) const MEMORY_RESIDENT_BYTES: &str = "kvorum_memory_resident_bytes";
pub(super) const MEMORY_KEYSPACE_BYTES: &str = "kvorum_memory_keyspace_bytes";
pub(super) const MEMORY_MAX_BYTES: &str = "kvorum_memory_max_bytes";
pub(super) const SPILL_MAX_BYTES: &str = "kvorum_spill_max_bytes";
pub(super) const SPILL_COLD_KEYS: &str = "kvorum_spill_cold_keys";
pub(super) const SPILL_COLD_BYTES: &str = "kvorum_spill_cold_bytes";
pub(super) const SPILL_HOT_BYTES: &str = "kvorum_spill_hot_bytes";
pub(super) const SPILL_FILE_BYTES: &str = "kvorum_spill_file_bytes";
pub(super) const SPILL_STOPPED: &str = "kvorum_spill_stopped";
pub(super) const SPILL_READS: &str = "kvorum_spill_reads_total";
pub(super) const SPILL_READ_MICROSECONDS: &str = "kvorum_spill_read_microseconds_total";
pub(super) const SPILL_WRITTEN_BYTES: &str = "kvorum_spill_written_bytes_total";
pub(super) const SPILL_COMPACTED_BYTES: &str = "kvorum_spill_compacted_bytes_total";
pub(super) const SPILL_WRITE_ERRORS: &str = "kvorum_spill_write_errors_total";
pub(super) const SPILL_STALLS: &str = "kvorum_spill_stalls_total";
pub(super) const MEMORY_LIMIT_BYTES: &str = "kvorum_memory_limit_bytes";
pub(super) const WORKER_STRETCH_SECONDS: &str = "kvorum_worker_stretch_seconds";
pub(super) const MEMORY_CHARGE_BYTES: &str = "kvorum_memory_charge_bytes";
pub(super) const MEMORY_CAPACITY_BYTES: &str = "kvorum_memory_capacity_bytes";
pub(super) const MEMORY_FREE_BYTES: &str = "kvorum_memory_free_bytes";
pub(super) const MEMORY_OVERHEAD_BYTES: &str = "kvorum_memory_overhead_bytes";
pub(super) const MEMORY_GRANTED_BYTES: &str = "kvorum_memory_granted_bytes";
pub(super) const MEMORY_LOG_BYTES: &str = "kvorum_memory_log_bytes";
pub(super) const MEMORY_CLIENTS_BYTES: &str = "kvorum_memory_clients_bytes";
pub(super) const DISK_FULL: &str = "kvorum_disk_full";
pub(super) const CPU_SECONDS: &str = "kvorum_cpu_seconds";
pub(super) const UPTIME_SECONDS: &str = "kvorum_uptime_seconds";
pub(super) const TLS_EXPIRY: &str = "kvorum_tls_expiry_timestamp_seconds";
pub(super) const TOPOLOGY_EPOCH: &str = "kvorum_topology_epoch";
pub(super) const READY: &str = "kvorum_ready";
pub(super) const NODES: &str = "kvorum_nodes";
pub(super) const NODES_UNREACHABLE: &str = "kvorum_nodes_unreachable";
pub(super) const PROXIES: &str = "kvorum_proxies";
pub(super) const GROUPS_WITHOUT_LEADER: &str = "kvorum_groups_without_leader";
pub(super) const REPLICAS_STALLED: &str = "kvorum_replicas_stalled";
pub(super) const CLUSTER_SPLIT: &str = "kvorum_cluster_split";
pub(super) const MEMORY_AWAITED: &str = "kvorum_memory_awaited";
pub(super) const MEMORY_FULL: &str = "kvorum_memory_full";
pub(super) const MEMORY_NEARLY_FULL: &str = "kvorum_memory_nearly_full";
pub(super) const EVICTABLE_KEYS: &str = "kvorum_evictable_keys";
pub(super) const EVICTABLE_BYTES: &str = "kvorum_evictable_bytes";
pub(super) const PROTECTED_KEYS: &str = "kvorum_protected_keys";
pub(super) const PROTECTED_BYTES: &str = "kvorum_protected_bytes";
pub(super) const SEARCH_SUSPENDED: &str = "kvorum_search_suspended";
pub(super) const FOLLOWING: &str = "kvorum_following";
pub(super) const FOLLOW_LINK_UP: &str = "kvorum_follow_link_up";
pub(super) const FOLLOW_STOPPED: &str = "kvorum_follow_stopped";
pub(super) const FOLLOW_LAG_BYTES: &str = "kvorum_follow_lag_bytes";
pub(super) const STANDBY_LAG: &str = "kvorum_standby_lag_seconds";
pub(super) const SEALED: &str = "kvorum_sealed";
pub(super) const SLOTS_MOVING: &str = "kvorum_slots_moving";
pub(super) const HISTORY: &str = "kvorum_history_seconds";
pub(super) const LAST_BACKUP: &str = "kvorum_last_backup_timestamp_seconds";
pub(super) const REBALANCE_PAUSED: &str = "kvorum_rebalance_paused";
pub(super) const SEARCH_INDEXES: &str = "kvorum_search_indexes";
pub(super) const SEARCH_DOCUMENTS: &str = "kvorum_search_documents";
pub(super) const SEARCH_BYTES: &str = "kvorum_search_bytes";
pub(super) const SEARCH_BACKLOG_KEYS: &str = "kvorum_search_backlog_keys";
pub(super) const SEARCH_BACKLOG_KEY_SLOTS: &str = "kvorum_search_backlog_key_slots";
pub(super) const SEARCH_CURSORS: &str = "kvorum_search_cursors";
pub(super) const KEYS: &str = "kvorum_keys";
pub(super) const KEYS_WITH_TTL: &str = "kvorum_keys_with_ttl";
pub(super) const KEYS_EXPIRED: &str = "kvorum_keys_expired_total";
pub(super) const KEYS_EVICTED: &str = "kvorum_keys_evicted_total";
pub(super) const KEYSPACE_HITS: &str = "kvorum_keyspace_hits_total";
pub(super) const KEYSPACE_MISSES: &str = "kvorum_keyspace_misses_total";
pub(super) const GROUP_IS_LEADER: &str = "kvorum_is_leader";
pub(super) const GROUP_TERM: &str = "kvorum_term";
pub(super) const GROUP_APPLIED_INDEX: &str = "kvorum_applied_index";
pub(super) const GROUP_LOG_BYTES: &str = "kvorum_group_log_bytes";
pub(super) const GROUP_LEADER_CHANGES: &str = "kvorum_leader_changes_total";
pub(super) const GROUP_COMMIT_SECONDS: &str = "kvorum_commit_seconds";
pub(super) const GROUP_BATCH_OPS: &str = "kvorum_batch_ops";
pub(super) const GROUP_BATCH_BYTES: &str = "kvorum_batch_bytes";
pub(super) const GROUP_OPS: &str = "kvorum_ops_total";
pub(super) const GROUP_EARLY_FILLS: &str = "kvorum_early_fills_total";
pub(super) const GROUP_DROPPED_FILLS: &str = "kvorum_early_fills_dropped_total";
pub(super) const GROUP_LEASE_MISSES: &str = "kvorum_lease_misses_total";
pub(super) const GROUP_REPLICA_READ_ROUNDS: &str = "kvorum_replica_read_rounds_total";
pub(super) const GROUP_STAMPS_CLAMPED: &str = "kvorum_stamps_clamped_total";
pub(super) const GROUP_SNAPSHOTS: &str = "kvorum_snapshots_total";
pub(super) const GROUP_BOUNDS_EXCEEDED: &str = "kvorum_memory_bounds_exceeded_total";
pub(super) const GROUP_LOANS: &str = "kvorum_memory_loans_total";
pub(super) const GROUP_REVOKED_READS: &str = "kvorum_memory_revoked_reads_total";
pub(super) const GROUP_SLOTS: &str = "kvorum_slots";
pub(super) const GROUP_LAG_ENTRIES: &str = "kvorum_replication_lag_entries";
pub(super) const GROUP_MOVED_KEYS: &str = "kvorum_moved_keys_total";
pub(super) const GROUP_MOVED_BYTES: &str = "kvorum_moved_bytes_total";
pub(super) const PARKED_REQUESTS: &str = "kvorum_parked_requests";
pub(super) const PARKED_REQUESTS_TOTAL: &str = "kvorum_parked_requests_total";
pub(super) const PARKED_SECONDS_MAX: &str = "kvorum_parked_seconds_max";
pub(super) const PUBSUB_CLIENTS: &str = "kvorum_pubsub_clients";
pub(super) const PUBSUB_PUBLISHED: &str = "kvorum_pubsub_messages_published_total";
pub(super) const PUBSUB_DROPPED: &str = "kvorum_pubsub_messages_dropped_total";
pub(super) const PUBSUB_GAPS: &str = "kvorum_pubsub_message_gaps_total";
pub(super) const KEYSPACE_GAPS: &str = "kvorum_keyspace_event_gaps_total";
pub(super) const MAILBOX_BYTES: &str = "kvorum_mailbox_bytes";
pub(super) const MAILBOX_OVERFLOWS: &str = "kvorum_mailbox_overflows_total";
pub(super) const LOG_FSYNC_SECONDS: &str = "kvorum_log_fsync_seconds";
pub(super) const LOG_WRITE_BYTES: &str = "kvorum_log_write_bytes_total";
pub(super) const LOG_BATCH_RECORDS: &str = "kvorum_log_batch_records";
pub(super) const LOG_SEGMENTS: &str = "kvorum_log_segments";
pub(super) const LOG_BYTES: &str = "kvorum_log_bytes";
pub(super) const WRITE_SECONDS: &str = "kvorum_write_seconds";
pub(super) const WRITE_STAGE_SECONDS: &str = "kvorum_write_stage_seconds";

const SECONDS: [f64; 16] =
    [25e-6, 50e-6, 1e-4, 2.5e-4, 5e-4, 1e-3, 2.5e-3, 5e-3, 1e-2, 2.5e-2, 5e-2, 0.1, 0.25, 0.5, 1.0, 5.0];
const COUNTS: [f64; 11] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1024.0];
const BYTES: [f64; 9] = [64.0, 256.0, 1024.0, 4096.0, 16_384.0, 65_536.0, 262_144.0, 1_048_576.0, 16_777_216.0];

enum Described {
    Counter,
    Gauge,
    Histogram(&'static [f64]),
}

use Described::{Counter, Gauge, Histogram};

static METRICS: &[(&str, Described, &str)] = &[
    (CONNECTIONS, Gauge, "Client connections now."),
    (CONNECTIONS_TOTAL, Counter, "Client connections accepted."),
    (CONNECTIONS_REJECTED, Counter, "Client connections refused because of maxclients or protected mode."),
    (EVICTED_CLIENTS, Counter, "Clients closed because of maxmemory-clients or the memory limit."),
    (
        CLIENT_BUFFERS_BYTES,
        Gauge,
        "Memory that counts towards maxmemory-clients, including that for other nodes' clients.",
    ),
    (NET_INPUT_BYTES, Counter, "Bytes received from clients."),
    (NET_OUTPUT_BYTES, Counter, "Bytes sent to clients."),
    (LIMIT_REACHED, Counter, "Times that a named limit was reached, by limit."),
    (FORWARDED_REQUESTS, Counter, "Commands, transactions and scripts that this node forwarded to a leader."),
    (REMOTE_SESSIONS, Gauge, "Clients of other nodes whose forwarded requests this node has served."),
    (RECOVERED_OUTCOMES, Counter, "Forwarded writes that got no response, and whose outcome a replica could tell."),
    (UNKNOWN_OUTCOMES, Counter, "Connections that were closed because an outcome was unknown or a reply was lost."),
    (SPREAD_REFUSALS, Counter, "Requests that this node has refused because of the setting spread."),
    (WORKER_STRETCH_SECONDS, Gauge, "The most processor time for which one task has lately kept a worker."),
    (MEMORY_RESIDENT_BYTES, Gauge, "Resident memory of the process."),
    (MEMORY_KEYSPACE_BYTES, Gauge, "Memory of the data of all replicas on this node: INFO's used_memory."),
    (MEMORY_MAX_BYTES, Gauge, "The limit on that memory: maxmemory on this node, or 0 for none."),
    (MEMORY_LIMIT_BYTES, Gauge, "The node's memory limit: memory-limit, or what the system allows. 0 if unknown."),
    (MEMORY_CHARGE_BYTES, Gauge, "Memory that counts against the limit, and that the kernel cannot reclaim."),
    (MEMORY_CAPACITY_BYTES, Gauge, "The most data that the node can hold within its limit."),
    (MEMORY_FREE_BYTES, Gauge, "The limit less the reserve, the charge and the reservations that are not used yet."),
    (
        MEMORY_OVERHEAD_BYTES,
        Gauge,
        "The charge beside the data and the reservations: tables, caches and fragmentation.",
    ),
    (MEMORY_GRANTED_BYTES, Gauge, "Memory that is granted to buffers and to work in progress, by part."),
    (MEMORY_LOG_BYTES, Gauge, "Memory of the replicas' logs, which maxmemory does not cover."),
    (MEMORY_CLIENTS_BYTES, Gauge, "Memory of client buffers, which maxmemory does not cover."),
    (SPILL_MAX_BYTES, Gauge, "The most space for cold strings: spill-max, or 0 if nothing spills."),
    (SPILL_COLD_KEYS, Gauge, "Keys whose strings are on the spill disk."),
    (SPILL_COLD_BYTES, Gauge, "The part of the data that is on the spill disk."),
    (SPILL_HOT_BYTES, Gauge, "Strings in memory that could spill."),
    (SPILL_FILE_BYTES, Gauge, "Size of the spill files, with the space of replaced strings."),
    (SPILL_STOPPED, Gauge, "1 while nothing spills because the disk is full or a write has failed."),
    (SPILL_READS, Counter, "Reads of the spill disk."),
    (SPILL_READ_MICROSECONDS, Counter, "Time that those reads took, with their wait in the queue."),
    (SPILL_WRITTEN_BYTES, Counter, "Bytes written to the spill disk, compaction included."),
    (SPILL_COMPACTED_BYTES, Counter, "Bytes that compaction has moved."),
    (SPILL_WRITE_ERRORS, Counter, "Failed writes to the spill disk."),
    (SPILL_STALLS, Counter, "Times that a worker waited for the spill disk. More than 0 is a bug."),
    (
        DISK_FULL,
        Gauge,
        "1 while this node is short of disk space (see disk-free-min), or has none for a replica that it is to get.",
    ),
    (CPU_SECONDS, Gauge, "User and system time of the process."),
    (TLS_EXPIRY, Gauge, "Unix time at which a certificate in use expires: server, client or ca."),
    (UPTIME_SECONDS, Gauge, "Seconds since the process started."),
    (TOPOLOGY_EPOCH, Gauge, "Epoch of the topology this node knows."),
    (SEARCH_INDEXES, Gauge, "Search indexes of the cluster."),
    (SEARCH_DOCUMENTS, Gauge, "Documents in the search indexes of all replicas on this node."),
    (SEARCH_BYTES, Gauge, "Memory of the search indexes on this node, which counts towards maxmemory."),
    (SEARCH_BACKLOG_KEYS, Gauge, "Changed keys that the replicas on this node have yet to index."),
    (SEARCH_BACKLOG_KEY_SLOTS, Gauge, "Key slots that the replicas on this node have yet to scan, for each index."),
    (SEARCH_CURSORS, Gauge, "Open cursors of FT.AGGREGATE on this node."),
    (READY, Gauge, "1 if this node has caught up and knows a leader for every group."),
    (NODES, Gauge, "Members of the cluster."),
    (NODES_UNREACHABLE, Gauge, "Members that this node has no connection to."),
    (PROXIES, Gauge, "Proxies that the cluster lists."),
    (GROUPS_WITHOUT_LEADER, Gauge, "Groups for which this node knows no leader, the meta group included."),
    (REPLICAS_STALLED, Gauge, "Replicas that are behind and store nothing, in the groups that this node leads."),
    (CLUSTER_SPLIT, Gauge, "1 while this node serves no data because it lists, or is claimed by, another cluster."),
    (MEMORY_AWAITED, Gauge, "1 while a replica on this node waits for memory."),
    (MEMORY_FULL, Gauge, "1 while data that cannot be evicted fills maxmemory or the capacity."),
    (MEMORY_NEARLY_FULL, Gauge, "1 while data that cannot be evicted takes 90% of maxmemory or of the capacity."),
    (EVICTABLE_KEYS, Gauge, "Keys on this node that may be evicted: the cache of evict-only, if that is set."),
    (EVICTABLE_BYTES, Gauge, "Memory of the evictable keys on this node, with their search indexes."),
    (PROTECTED_KEYS, Gauge, "Keys on this node that are never evicted."),
    (PROTECTED_BYTES, Gauge, "Memory of the protected keys on this node, with their search indexes."),
    (SEARCH_SUSPENDED, Gauge, "1 while a search index on this node is suspended for lack of memory."),
    (FOLLOWING, Gauge, "1 while the cluster follows a Redis or is a standby, and refuses writes."),
    (FOLLOW_LINK_UP, Gauge, "1 if this node's links to the source are up and have loaded its snapshot."),
    (FOLLOW_STOPPED, Gauge, "1 if a link to the source has stopped at something that Kvorum cannot apply."),
    (FOLLOW_LAG_BYTES, Gauge, "Bytes that this node has received from a followed Redis and not yet committed."),
    (STANDBY_LAG, Gauge, "How far the standby is behind its source. At a standby, only this node's groups count."),
    (SEALED, Gauge, "1 while the cluster refuses writes because its standby is being promoted, or was by force."),
    (SLOTS_MOVING, Gauge, "Slots that are moving to another group, or waiting to."),
    (HISTORY, Gauge, "How far back this node's history reaches; 0 if it keeps none."),
    (LAST_BACKUP, Gauge, "Unix time at which a backup of the cluster was last verified and stored; 0 if never."),
    (REBALANCE_PAUSED, Gauge, "1 while an operator has paused rebalancing."),
    (KEYS, Gauge, "Keys, by group."),
    (KEYS_WITH_TTL, Gauge, "Keys with a time to live, by group."),
    (KEYS_EXPIRED, Counter, "Keys removed because their time had come, by group."),
    (KEYS_EVICTED, Counter, "Keys evicted for lack of memory, by group. Every replica counts them."),
    (KEYSPACE_HITS, Counter, "Reads on this node that found their key, by group."),
    (KEYSPACE_MISSES, Counter, "Reads on this node that did not find their key, by group."),
    (GROUP_IS_LEADER, Gauge, "1 where this node leads the group."),
    (GROUP_TERM, Gauge, "Raft term of the group as seen here."),
    (GROUP_APPLIED_INDEX, Gauge, "Last log index applied here."),
    (GROUP_LOG_BYTES, Gauge, "Bytes of the group's log that are not purged."),
    (GROUP_LEADER_CHANGES, Counter, "Changes of the group's leader seen here."),
    (GROUP_COMMIT_SECONDS, Histogram(&SECONDS), "Time from proposing an entry to applying it on the leader."),
    (GROUP_BATCH_OPS, Histogram(&COUNTS), "Ops in one entry."),
    (GROUP_BATCH_BYTES, Histogram(&BYTES), "Bytes of one entry."),
    (GROUP_OPS, Counter, "Ops applied."),
    (GROUP_EARLY_FILLS, Counter, "Fills that were acknowledged before their commit."),
    (GROUP_DROPPED_FILLS, Counter, "Early fills that this replica gave up when its leadership ended."),
    (GROUP_LEASE_MISSES, Counter, "Chunks of reads that needed a round trip because the lease was in doubt."),
    (GROUP_REPLICA_READ_ROUNDS, Counter, "Times that this follower asked its leader for a read index."),
    (GROUP_STAMPS_CLAMPED, Counter, "Entries whose stamp was more than a second ahead and was cut back."),
    (GROUP_SNAPSHOTS, Counter, "Snapshots built."),
    (GROUP_BOUNDS_EXCEEDED, Counter, "Entries that took more memory on the leader than it had admitted them for."),
    (GROUP_LOANS, Counter, "Large writes for which the leader has asked the group's nodes to set memory aside."),
    (
        GROUP_REVOKED_READS,
        Counter,
        "Long reads that were revoked because a write had no memory to copy what they held.",
    ),
    (GROUP_SLOTS, Gauge, "Slots that the group owns."),
    (GROUP_LAG_ENTRIES, Gauge, "Entries that the group's slowest replica lacks; 0 except on the leader."),
    (GROUP_MOVED_KEYS, Counter, "Keys that this node has sent to other groups, by source group."),
    (GROUP_MOVED_BYTES, Counter, "Bytes that this node has sent to other groups, by source group."),
    (PARKED_REQUESTS, Gauge, "Requests waiting for a leader to be known."),
    (PARKED_REQUESTS_TOTAL, Counter, "Requests that had to wait for a leader to be known."),
    (PARKED_SECONDS_MAX, Gauge, "Longest that a request has waited for a leader since the start."),
    (PUBSUB_CLIENTS, Gauge, "Connections with at least one subscription."),
    (PUBSUB_PUBLISHED, Counter, "Messages published on this node by PUBLISH and SPUBLISH."),
    (PUBSUB_DROPPED, Counter, "Messages lost for a node: no link to it, a full queue, or patterns too slow to match."),
    (PUBSUB_GAPS, Counter, "Times that this node's subscribers may have missed published messages."),
    (KEYSPACE_GAPS, Counter, "Times that this node's subscribers may have missed keyspace notifications."),
    (MAILBOX_BYTES, Gauge, "Messages, invalidations and MONITOR lines that wait for their connections."),
    (MAILBOX_OVERFLOWS, Counter, "Connections closed because they read their pushes too slowly."),
    (LOG_FSYNC_SECONDS, Histogram(&SECONDS), "Time of one fdatasync of the write-ahead log."),
    (LOG_WRITE_BYTES, Counter, "Bytes written to the write-ahead log."),
    (LOG_BATCH_RECORDS, Histogram(&COUNTS), "Records in one write of the write-ahead log."),
    (LOG_SEGMENTS, Gauge, "Files of the write-ahead log."),
    (LOG_BYTES, Gauge, "Size of all files of the write-ahead log."),
    (WRITE_SECONDS, Histogram(&SECONDS), "Time from request to reply at the leader, of about one write in a hundred."),
    (WRITE_STAGE_SECONDS, Histogram(&SECONDS), "The parts of kvorum_write_seconds: queue, sync, peers, apply, reply."),
    ("kvorum_replica_reads_total", Counter, "Reads of READONLY connections that a follower on this node answered."),
    ("kvorum_replica_reads_declined_total", Counter, "Reads that a follower was asked for and left to the leader."),
    ("kvorum_peer_bytes_sent_total", Counter, "Bytes sent to the peer."),
    ("kvorum_peer_bytes_received_total", Counter, "Bytes received from the peer."),
    ("kvorum_peer_frames_sent_total", Counter, "Frames sent to the peer."),
    ("kvorum_peer_frames_received_total", Counter, "Messages received from the peer."),
    ("kvorum_peer_frames_dropped_total", Counter, "Messages from the peer for a replica that is not here."),
    ("kvorum_peer_connects_total", Counter, "Times that the connection to the peer was made."),
    ("kvorum_peer_queue_full_total", Counter, "Times that the queue to the peer was full."),
    ("kvorum_peer_queue_bytes", Gauge, "Bytes waiting to be sent to the peer."),
];

/// The recorder's reading side.
#[derive(Clone)]
pub struct Rendered {
    handle: PrometheusHandle,
}

/// Installs the process's recorder; later calls return the same one. Handles made before the first call stay silent.
pub fn install() -> Rendered {
    static INSTALLED: OnceLock<Rendered> = OnceLock::new();
    let rendered = INSTALLED.get_or_init(|| {
        let mut builder = PrometheusBuilder::new();
        for (name, kind, _) in METRICS {
            if let Histogram(buckets) = kind {
                let exact = Matcher::Full((*name).to_string());
                builder = builder.set_buckets_for_metric(exact, buckets).expect("no bucket list is empty");
            }
        }
        let recorder = builder.build_recorder();
        let handle = recorder.handle();
        metrics::set_global_recorder(recorder).expect("this is the only recorder of the process");
        describe_all();
        Rendered { handle }
    });
    rendered.clone()
}

fn describe_all() {
    for (name, kind, description) in METRICS {
        match kind {
            Counter => metrics::describe_counter!(*name, *description),
            Gauge => metrics::describe_gauge!(*name, *description),
            Histogram(_) => metrics::describe_histogram!(*name, *description),
        }
    }
}

impl Rendered {
    pub const COLLECT_INTERVAL: Duration = COLLECT_INTERVAL;

    /// Prometheus text of everything but the per-command metrics.
    pub fn text(&self) -> String {
        self.handle.render()
    }

    /// Moves the samples of histograms into their buckets and frees them. Without it memory grows with every sample.
    pub fn collect(&self) {
        self.handle.run_upkeep();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::GroupMetrics;

    #[test]
    fn names_are_unique_and_have_the_prefix() {
        let mut names: Vec<_> = METRICS.iter().map(|(name, ..)| *name).collect();
        assert!(names.iter().all(|name| name.starts_with("kvorum_")));
        names.sort_unstable();
        names.windows(2).for_each(|pair| assert_ne!(pair[0], pair[1]));
    }

    #[test]
    fn a_recorded_sample_is_rendered_with_its_description() {
        let rendered = install();
        let group = GroupMetrics::new(77);
        group.commit_seconds.record(0.0003);
        group.leader_changes.increment(2);
        rendered.collect();
        let text = rendered.text();
        assert!(text.contains("# HELP kvorum_commit_seconds Time from proposing"), "{text}");
        assert!(text.contains("kvorum_commit_seconds_bucket{group=\"77\",le=\"0.0005\"} 1"), "{text}");
        assert!(text.contains("kvorum_leader_changes_total{group=\"77\"} 2"), "{text}");
    }
}
