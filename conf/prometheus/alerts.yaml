# Alert rules for Kvorum. They expect one job per cluster, with "kvorum" in its name, and the label
# component="proxy" on the targets that are proxies.
groups:
  - name: kvorum
    rules:
      - alert: KvorumNoLeader
        expr: min by (job) (kvorum_groups_without_leader{component!="proxy"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A group of {{ $labels.job }} has no leader"
          description: Bring its nodes back; `kvorum cluster status` names them.

      # A pod without an address is no target, so its `up` ends instead of falling to 0. The rule therefore looks back.
      - alert: KvorumClusterDown
        expr: >-
          count by (job) (count_over_time(up{job=~".*kvorum.*"}[6h]))
          unless on (job) up{job=~".*kvorum.*", component!="proxy"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} answers"
          description: Start the nodes, or check the way from Prometheus to their HTTP ports.

      - alert: KvorumClusterSplit
        expr: kvorum_cluster_split == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is in another cluster than the nodes that it lists or that claim it"
          description: Clients see different data. Keep one cluster and join the other nodes to it; /readyz says how.

      - alert: KvorumMemoryFull
        expr: kvorum_memory_full == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no memory for more data, and can evict nothing"
          description: Raise the memory limit or maxmemory, delete keys, or let more keys be evicted (evict-only).

      - alert: KvorumReplicaWaitsForMemory
        expr: kvorum_memory_awaited == 1
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has too little memory for its replicas"
          description: Raise the node's memory limit to the size that its /readyz names.

      - alert: KvorumDiskFull
        expr: kvorum_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is short of disk space"
          description: Free or add space. Writes are refused when most replicas of a group lack it.

      - alert: KvorumWritesRefused
        expr: rate(kvorum_error_replies_total{error=~"OOM|MISCONF"}[2m]) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes with {{ $labels.error }}"
          description: For OOM, add memory or let more keys be evicted (evict-only). For MISCONF, free disk space.

      - alert: KvorumSealed
        expr: max by (job) (kvorum_sealed) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} is sealed, and refuses writes"
          description: Its standby is being promoted, or was by force. `kvorum cluster status` here names the next step.

      - alert: KvorumNodeDown
        expr: up{job=~".*kvorum.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Start or replace it. A node should be back before another one fails.

      - alert: KvorumNodeUnreachable
        expr: max by (job) (kvorum_nodes_unreachable) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Some nodes of {{ $labels.job }} are not connected"
          description: If all nodes run, check the network between their peer ports.

      - alert: KvorumNodeNotReady
        expr: up{job=~".*kvorum.*"} == 1 unless on (job, instance) kvorum_ready == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs but is not ready"
          description: The node's /readyz gives the reason.

      - alert: KvorumReplicaStalled
        expr: sum by (job) (kvorum_replicas_stalled) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A replica in {{ $labels.job }} is behind and stores nothing"
          description: Find its node with `kvorum cluster status`, and check that node's disk.

      - alert: KvorumReplicaLagging
        expr: max by (job, group) (kvorum_replication_lag_entries) > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A replica of group {{ $labels.group }} in {{ $labels.job }} is far behind"
          description: Check the disk, processor and network of the replica's node.

      - alert: KvorumStandbyLagging
        expr: max by (job) (kvorum_standby_lag_seconds) > 30
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} reports a standby that is over 30 s behind, or gone"
          description: Run `kvorum cluster status` at the standby. If it was removed, run `forget-standby` at its source.

      - alert: KvorumFrequentElections
        expr: max by (job, group) (increase(kvorum_leader_changes_total[10m])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} in {{ $labels.job }} keeps changing its leader"
          description: Look for slow disks, CPU throttling or packet loss, or raise the election timeouts.

      - alert: KvorumSlowDisk
        expr: histogram_quantile(0.99, rate(kvorum_log_fsync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Syncs on {{ $labels.instance }} take over 100 ms"
          description: Give the node a faster disk, or a disk of its own.

      - alert: KvorumMemoryNearlyFull
        expr: kvorum_memory_nearly_full == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses 90% of its room for data that it cannot evict"
          description: Raise the memory limit or maxmemory, delete keys, or let more keys be evicted (evict-only).

      - alert: KvorumIndexSuspended
        expr: kvorum_search_suspended == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has suspended a search index"
          description: Its log names the index. Raise the memory limit, delete keys or drop the index.

      - alert: KvorumSpillingStopped
        expr: max_over_time(kvorum_spill_stopped[2m]) == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot spill any more"
          description: Its spill disk is full or fails, so it evicts or refuses writes early. Make room on that disk.

      - alert: KvorumWorkerStalled
        expr: kvorum_worker_stretch_seconds > 0.1
        labels: {severity: warning}
        annotations:
          summary: "One task has kept a worker of {{ $labels.instance }} for over 100 ms"
          description: That delays other clients and heartbeats. The node's log names the command.

      - alert: KvorumNotificationsMissed
        expr: increase(kvorum_keyspace_event_gaps_total[10m]) > 0 or increase(kvorum_pubsub_message_gaps_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Subscribers of {{ $labels.instance }} may have missed messages or keyspace notifications"
          description: The node's log gives the reason. A copy that is kept up by notifications must be read again.

      - alert: KvorumUnknownOutcomes
        expr: increase(kvorum_unknown_outcomes_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not tell clients whether their writes happened"
          description: This is expected when a leader fails. Otherwise check disks and the network.

      - alert: KvorumConnectionsRejected
        expr: rate(kvorum_connections_rejected_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} turns clients away"
          description: Raise maxclients, or set a password if protected mode refuses them.

      - alert: KvorumMovesStuck
        expr: max by (job) (kvorum_slots_moving) > 0 unless on (job) changes(kvorum_topology_epoch[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Slot moves in {{ $labels.job }} do not finish"
          description: See what they wait for in `kvorum cluster status`.

      - alert: KvorumRebalancePaused
        expr: max by (job) (kvorum_rebalance_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Rebalancing is paused in {{ $labels.job }}"
          description: Run `kvorum cluster resume-rebalance`; until then lost replicas are not rebuilt.

      - alert: KvorumCertificateExpiring
        expr: kvorum_tls_expiry_timestamp_seconds - time() < 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} has less than 14 days left"
          description: Replace the files. If you have, the node's log says why it refuses the new ones.

      - alert: KvorumBackupOld
        expr: time() - max by (job) (kvorum_last_backup_timestamp_seconds > 0) > 26 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The last good backup of {{ $labels.job }} is over 26 hours old"
          description: Read the backup job's log. A job that uses a pipe must end with `kvorum cluster record-backup`.

      - alert: KvorumNoBackup
        expr: max by (job) (kvorum_last_backup_timestamp_seconds) == 0
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has never been backed up"
          description: Schedule `kvorum backup`, or remove this rule if the data needs no backup.
