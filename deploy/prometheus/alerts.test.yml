# promtool test rules alerts.test.yml
# Each fault begins at minute 10. Its alert is silent until it is due, and then fires.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="hypercache",instance="node-1"}', values: 1+0x9 0+0x60}
    alert_rule_test:
      - {alertname: HyperCacheNodeDown, eval_time: 11m}
      - alertname: HyperCacheNodeDown
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache, instance: node-1}
            exp_annotations: {summary: "node-1 cannot be scraped."}
  - interval: 1m
    input_series:
      - {series: 'up{job="hypercache",instance="node-1"}', values: 1+0x9 0+0x60}
      - {series: 'up{job="hypercache-pending",instance="pod-0"}', values: 1+0x9 stale}
      - {series: 'up{job="hypercache-replaced",instance="old"}', values: 1+0x9 stale}
      - {series: 'up{job="hypercache-replaced",instance="new"}', values: _x10 1+0x60}
    alert_rule_test:
      - {alertname: HyperCacheClusterDown, eval_time: 10m}
      - alertname: HyperCacheClusterDown
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache-pending}
            exp_annotations: {summary: "No node can be scraped."}
          - exp_labels: {severity: critical, job: hypercache}
            exp_annotations: {summary: "No node can be scraped."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_cluster_healthy{job="hypercache",node="node-1"}', values: 1+0x9 0+0x60}
    alert_rule_test:
      - {alertname: HyperCacheNoQuorum, eval_time: 10m}
      - alertname: HyperCacheNoQuorum
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache, node: node-1}
            exp_annotations: {summary: "node-1 serves no data. Its /health says why."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_ready{job="hypercache",node="node-1"}', values: 1+0x9 0+0x60}
      - {series: 'hypercache_cluster_healthy{job="hypercache",node="node-1"}', values: 1+0x9 1+0x60}
    alert_rule_test:
      - {alertname: HyperCacheNotReady, eval_time: 19m}
      - alertname: HyperCacheNotReady
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache, node: node-1}
            exp_annotations: {summary: "node-1 is not ready. Its /readyz says why."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_raft_is_leader{job="hypercache",node="node-1"}', values: 1+0x9 1+0x60}
      - {series: 'hypercache_lease_held{job="hypercache",node="node-1"}', values: 1+0x9 1+0x60}
      - {series: 'hypercache_raft_is_leader{job="hypercache",node="node-2"}', values: 0+0x9 1+0x60}
      - {series: 'hypercache_lease_held{job="hypercache",node="node-2"}', values: 1+0x9 1+0x60}
    alert_rule_test:
      - {alertname: HyperCacheSeveralLeaders, eval_time: 15m}
      - alertname: HyperCacheSeveralLeaders
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache}
            exp_annotations: {summary: "The nodes of this job form more than one cluster."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_partitions_under_replicated{job="hypercache",node="node-1"}', values: 0+0x9 12+0x60}
    alert_rule_test:
      - {alertname: HyperCacheUnderReplicated, eval_time: 14m}
      - alertname: HyperCacheUnderReplicated
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache}
            exp_annotations: {summary: "Partitions lack a replica. Check for full nodes and broken links."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_tunnels{job="hypercache",node="node-1"}', values: 0+0x9 1+0x60}
    alert_rule_test:
      - {alertname: HyperCachePathBroken, eval_time: 14m}
      - alertname: HyperCachePathBroken
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache}
            exp_annotations: {summary: "A node reaches another only through a third. Mend the network between them."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_partitions_lost{job="hypercache",node="node-1"}', values: 0+0x9 3+0x60}
    alert_rule_test:
      - {alertname: HyperCachePartitionsLost, eval_time: 9m}
      - alertname: HyperCachePartitionsLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache}
            exp_annotations: {summary: "Partitions have no in-sync copy and are not served."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_partitions_unavailable{job="hypercache",node="node-1"}', values: 0+0x9 3+0x60}
    alert_rule_test:
      - {alertname: HyperCachePartitionsUnavailable, eval_time: 10m}
      - alertname: HyperCachePartitionsUnavailable
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache}
            exp_annotations: {summary: "Partitions have no live primary. Start the nodes that are down."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_last_copies_lost_total{job="hypercache",node="node-1"}', values: 0+0x9 3+0x60}
      - {series: 'hypercache_last_copies_lost_total{job="hypercache-restarted",node="node-1"}', values: _x10 256+0x60}
      - {series: 'hypercache_uptime_seconds{job="hypercache-restarted",node="node-1"}', values: _x10 10+60x60}
    alert_rule_test:
      - {alertname: HyperCacheDataLost, eval_time: 9m}
      - {alertname: HyperCacheDataLost, eval_time: 26m}
      - alertname: HyperCacheDataLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache-restarted}
            exp_annotations: {summary: "Partitions have lost their last in-sync copy."}
          - exp_labels: {severity: critical, job: hypercache}
            exp_annotations: {summary: "Partitions have lost their last in-sync copy."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_indoubt_total{job="hypercache",node="node-1"}', values: 0+0x9 1+1x60}
    alert_rule_test:
      - {alertname: HyperCacheWritesInDoubt, eval_time: 14m}
      - alertname: HyperCacheWritesInDoubt
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache, node: node-1}
            exp_annotations: {summary: "node-1 keeps answering INDOUBT."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_memory_pressure{job="hypercache",node="node-1"}', values: 0.5+0x9 0.95+0x60}
      - {series: 'hypercache_memory_eviction_enabled{job="hypercache",node="node-1"}', values: 0+0x9 0+0x60}
      - {series: 'hypercache_memory_pressure{job="hypercache",node="node-2"}', values: 1+0x9 1+0x60}
      - {series: 'hypercache_memory_eviction_enabled{job="hypercache",node="node-2"}', values: 1+0x9 1+0x60}
      - {series: 'hypercache_memory_pressure{job="hypercache",node="node-3"}', values: 0.96+0x70}
      - {series: 'hypercache_memory_eviction_enabled{job="hypercache",node="node-3"}', values: 0+0x70}
      - {series: 'hypercache_compression_reducible_bytes{job="hypercache",node="node-3"}', values: 50+0x70}
      - {series: 'hypercache_memory_max_bytes{job="hypercache",node="node-3"}', values: 100+0x70}
    alert_rule_test:
      - {alertname: HyperCacheMemoryFull, eval_time: 14m}
      - alertname: HyperCacheMemoryFull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache, node: node-1}
            exp_annotations: {summary: "node-1 is near maxmemory and may not evict, so writes will be refused."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_evicted_clients_total{job="hypercache",node="node-1"}', values: 0+0x9 1+0x60}
    alert_rule_test:
      - {alertname: HyperCacheClientsEvicted, eval_time: 9m}
      - alertname: HyperCacheClientsEvicted
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache, node: node-1}
            exp_annotations: {summary: "node-1 has disconnected clients to keep to maxmemory-clients."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_connections{job="hypercache",node="node-1"}', values: 50+0x9 95+0x60}
      - {series: 'hypercache_connections_max{job="hypercache",node="node-1"}', values: 100+0x9 100+0x60}
    alert_rule_test:
      - {alertname: HyperCacheConnectionsNearLimit, eval_time: 14m}
      - alertname: HyperCacheConnectionsNearLimit
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache, node: node-1}
            exp_annotations: {summary: "node-1 is near maxclients."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_aof_failed{job="hypercache",node="node-1"}', values: 0+0x9 1+0x60}
    alert_rule_test:
      - {alertname: HyperCacheAppendOnlyLogFailed, eval_time: 9m}
      - alertname: HyperCacheAppendOnlyLogFailed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache, node: node-1}
            exp_annotations: {summary: "node-1 cannot write its append-only log."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_last_save_failed{job="hypercache",node="node-1"}', values: 0+0x9 1+0x60}
    alert_rule_test:
      - {alertname: HyperCacheSaveFailed, eval_time: 14m}
      - alertname: HyperCacheSaveFailed
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache, node: node-1}
            exp_annotations: {summary: "node-1 could not save its last snapshot."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_backups_failed_total{job="hypercache",node="node-1"}', values: 0+0x9 1+0x60}
    alert_rule_test:
      - {alertname: HyperCacheBackupFailed, eval_time: 9m}
      - alertname: HyperCacheBackupFailed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache, node: node-1}
            exp_annotations: {summary: "A backup has failed at node-1."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_cluster_fits_after_node_loss{job="hypercache",node="node-1"}', values: 1+0x9 0+0x60}
    alert_rule_test:
      - {alertname: HyperCacheTooFullToLoseANode, eval_time: 24m}
      - alertname: HyperCacheTooFullToLoseANode
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache}
            exp_annotations: {summary: "After the loss of a node, the others would have no room for its copies."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_scheduled_backup_overdue_seconds{job="hypercache",node="node-1"}', values: 1+0x9 4000+0x60}
    alert_rule_test:
      - {alertname: HyperCacheBackupOverdue, eval_time: 9m}
      - alertname: HyperCacheBackupOverdue
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache}
            exp_annotations: {summary: "A scheduled backup is more than an hour late."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_set_aside_directories{job="hypercache",node="node-1"}', values: 0+0x9 1+0x60}
    alert_rule_test:
      - {alertname: HyperCacheWritesSetAside, eval_time: 9m}
      - alertname: HyperCacheWritesSetAside
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache, node: node-1}
            exp_annotations: {summary: "node-1 keeps writes that the cluster lacks. The cluster's status names the directory."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_standby_stopped{job="hypercache",node="node-1"}', values: 0+0x9 1+0x60}
    alert_rule_test:
      - {alertname: HyperCacheStandbyStopped, eval_time: 10m}
      - alertname: HyperCacheStandbyStopped
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache}
            exp_annotations: {summary: "A standby keeps its keys and waits for an operator. INFO replication says what to do."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_standby_lag_seconds{job="hypercache",node="node-1"}', values: 1+0x9 4000+0x60}
    alert_rule_test:
      - {alertname: HyperCacheStandbyBehind, eval_time: 14m}
      - alertname: HyperCacheStandbyBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache}
            exp_annotations: {summary: "The standby lags, or its link is down."}
  - interval: 1m
    input_series:
      - {series: 'hypercache_follower_lag_seconds{job="hypercache",node="node-1"}', values: 1+0x9 4000+0x60}
    alert_rule_test:
      - {alertname: HyperCacheFollowerBehind, eval_time: 14m}
      - alertname: HyperCacheFollowerBehind
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache}
            exp_annotations: {summary: "A Redis replica or a standby lags."}
