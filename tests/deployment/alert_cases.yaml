# For `promtool test rules`: each alert fires for the job kvorum-bad, and not for kvorum-good.
rule_files: [../../conf/prometheus/alerts.yaml]
evaluation_interval: 5m
tests:
  - interval: 1m
    input_series:
      - {series: 'kvorum_groups_without_leader{job="kvorum-good"}', values: 0x90}
      - {series: 'kvorum_groups_without_leader{job="kvorum-bad"}', values: 1x90}
      - {series: 'kvorum_groups_without_leader{job="kvorum-bad",component="proxy"}', values: 0x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumNoLeader",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'up{job="kvorum-good",instance="stays"}', values: 1x90}
      - {series: 'up{job="kvorum-good",instance="fails"}', values: 0x90}
      - {series: 'up{job="kvorum-good",instance="leaves"}', values: 1x30 stale}
      - {series: 'up{job="kvorum-bad"}', values: 0x90}
      # Every pod becomes Pending, ten minutes before the check.
      - {series: 'up{job="kvorum-pending",component="node"}', values: 1x80 stale}
      - {series: 'up{job="kvorum-only-proxies",component="node"}', values: 1x30 stale}
      - {series: 'up{job="kvorum-only-proxies",component="proxy"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumClusterDown",alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - {labels: '{job="kvorum-bad"}', value: 1}
          - {labels: '{job="kvorum-pending"}', value: 1}
          - {labels: '{job="kvorum-only-proxies"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'kvorum_cluster_split{job="kvorum-good"}', values: 0x90}
      - {series: 'kvorum_cluster_split{job="kvorum-bad"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumClusterSplit",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_memory_full{job="kvorum-good"}', values: 0x90}
      - {series: 'kvorum_memory_full{job="kvorum-bad"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumMemoryFull",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_memory_awaited{job="kvorum-good"}', values: 0x90}
      - {series: 'kvorum_memory_awaited{job="kvorum-bad"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumReplicaWaitsForMemory",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_disk_full{job="kvorum-good"}', values: 0x90}
      - {series: 'kvorum_disk_full{job="kvorum-bad"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumDiskFull",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_error_replies_total{job="kvorum-good",error="OOM"}', values: 5x90}
      - {series: 'kvorum_error_replies_total{job="kvorum-bad",error="OOM"}', values: 0+1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumWritesRefused",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_sealed{job="kvorum-good"}', values: 0x89 1}
      - {series: 'kvorum_sealed{job="kvorum-bad"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumSealed",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'up{job="kvorum-good"}', values: 1x90}
      - {series: 'up{job="kvorum-bad"}', values: 0x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumNodeDown",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_nodes_unreachable{job="kvorum-good"}', values: 0x90}
      - {series: 'kvorum_nodes_unreachable{job="kvorum-bad"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumNodeUnreachable",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'up{job="kvorum-good"}', values: 1x90}
      - {series: 'kvorum_ready{job="kvorum-good"}', values: 1x90}
      - {series: 'up{job="kvorum-bad"}', values: 1x90}
      - {series: 'kvorum_ready{job="kvorum-bad"}', values: _x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumNodeNotReady",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_replicas_stalled{job="kvorum-good"}', values: 0x90}
      - {series: 'kvorum_replicas_stalled{job="kvorum-bad"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumReplicaStalled",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_replication_lag_entries{job="kvorum-good",group="1"}', values: 50x90}
      - {series: 'kvorum_replication_lag_entries{job="kvorum-bad",group="1"}', values: 20000x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumReplicaLagging",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_standby_lag_seconds{job="kvorum-good"}', values: 0.2x90}
      - {series: 'kvorum_standby_lag_seconds{job="kvorum-bad"}', values: 0+60x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumStandbyLagging",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_leader_changes_total{job="kvorum-good",group="1"}', values: 30x90}
      - {series: 'kvorum_leader_changes_total{job="kvorum-bad",group="1"}', values: 0+2x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumFrequentElections",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_log_fsync_seconds_bucket{job="kvorum-good",le="0.1"}', values: 0+100x90}
      - {series: 'kvorum_log_fsync_seconds_bucket{job="kvorum-good",le="0.25"}', values: 0+100x90}
      - {series: 'kvorum_log_fsync_seconds_bucket{job="kvorum-good",le="+Inf"}', values: 0+100x90}
      - {series: 'kvorum_log_fsync_seconds_bucket{job="kvorum-bad",le="0.1"}', values: 0+90x90}
      - {series: 'kvorum_log_fsync_seconds_bucket{job="kvorum-bad",le="0.25"}', values: 0+100x90}
      - {series: 'kvorum_log_fsync_seconds_bucket{job="kvorum-bad",le="+Inf"}', values: 0+100x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumSlowDisk",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_memory_nearly_full{job="kvorum-good"}', values: 0x90}
      - {series: 'kvorum_memory_nearly_full{job="kvorum-bad"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumMemoryNearlyFull",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_search_suspended{job="kvorum-good"}', values: 0x90}
      - {series: 'kvorum_search_suspended{job="kvorum-bad"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumIndexSuspended",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_spill_stopped{job="kvorum-good"}', values: 0x90}
      - {series: 'kvorum_spill_stopped{job="kvorum-bad"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumSpillingStopped",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_worker_stretch_seconds{job="kvorum-good"}', values: 0.04x90}
      - {series: 'kvorum_worker_stretch_seconds{job="kvorum-bad"}', values: 0x88 0.3x1}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumWorkerStalled",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_keyspace_event_gaps_total{job="kvorum-good"}', values: 3x90}
      - {series: 'kvorum_keyspace_event_gaps_total{job="kvorum-bad"}', values: 0x85 1x4}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumNotificationsMissed",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_unknown_outcomes_total{job="kvorum-good"}', values: 3x90}
      - {series: 'kvorum_unknown_outcomes_total{job="kvorum-bad"}', values: 0x85 1x4}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumUnknownOutcomes",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_connections_rejected_total{job="kvorum-good"}', values: 3x90}
      - {series: 'kvorum_connections_rejected_total{job="kvorum-bad"}', values: 0+1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumConnectionsRejected",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_slots_moving{job="kvorum-good"}', values: 8x90}
      - {series: 'kvorum_topology_epoch{job="kvorum-good"}', values: 0+1x90}
      - {series: 'kvorum_slots_moving{job="kvorum-bad"}', values: 8x90}
      - {series: 'kvorum_topology_epoch{job="kvorum-bad"}', values: 7x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumMovesStuck",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_rebalance_paused{job="kvorum-good"}', values: 0x80 1x9}
      - {series: 'kvorum_rebalance_paused{job="kvorum-bad"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumRebalancePaused",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 1m
    input_series:
      - {series: 'kvorum_tls_expiry_timestamp_seconds{job="kvorum-good"}', values: 2592000x90}
      - {series: 'kvorum_tls_expiry_timestamp_seconds{job="kvorum-bad"}', values: 604800x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumCertificateExpiring",alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]

  - interval: 5m
    input_series:
      - {series: 'kvorum_last_backup_timestamp_seconds{job="kvorum-good",instance="a"}', values: 60x288 86460x50}
      - {series: 'kvorum_last_backup_timestamp_seconds{job="kvorum-good",instance="cut-off"}', values: 60x340}
      - {series: 'kvorum_last_backup_timestamp_seconds{job="kvorum-bad"}', values: 60x340}
      - {series: 'kvorum_last_backup_timestamp_seconds{job="kvorum-never"}', values: 0x340}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="KvorumBackupOld",alertstate="firing"})
        eval_time: 27h
        exp_samples: [{labels: '{job="kvorum-bad"}', value: 1}]
      - expr: count by (job) (ALERTS{alertname="KvorumNoBackup",alertstate="firing"})
        eval_time: 27h
        exp_samples: [{labels: '{job="kvorum-never"}', value: 1}]
