# One job for each cluster, with "hypercache" in its name.
groups:
  - name: hypercache
    rules:
      - alert: HyperCacheNodeDown
        expr: up{job=~".*hypercache.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
      - alert: HyperCacheClusterDown
        # A pod without an address is no target. A job that has lost all its targets counts as down for an hour.
        expr: >-
          max by (namespace, job) (last_over_time(up{job=~".*hypercache.*"}[1h]))
          unless max by (namespace, job) (up{job=~".*hypercache.*"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node can be scraped."
      - alert: HyperCacheNoQuorum
        expr: hypercache_cluster_healthy == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} serves no data. Its /health says why."
      - alert: HyperCacheNotReady
        expr: hypercache_ready == 0 and hypercache_cluster_healthy == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is not ready. Its /readyz says why."
      - alert: HyperCacheSeveralLeaders
        expr: sum by (namespace, job) (hypercache_raft_is_leader * hypercache_lease_held) > 1
        for: 6m
        labels: {severity: critical}
        annotations:
          summary: "The nodes of this job form more than one cluster."
      - alert: HyperCacheUnderReplicated
        expr: max by (namespace, job) (hypercache_partitions_under_replicated) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Partitions lack a replica. Check for full nodes and broken links."
      - alert: HyperCachePathBroken
        expr: max by (namespace, job) (hypercache_tunnels) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A node reaches another only through a third. Mend the network between them."
      - alert: HyperCacheTooFullToLoseANode
        expr: min by (namespace, job) (hypercache_cluster_fits_after_node_loss) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "After the loss of a node, the others would have no room for its copies."
      - alert: HyperCachePartitionsUnavailable
        expr: max by (namespace, job) (hypercache_partitions_unavailable) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Partitions have no live primary. Start the nodes that are down."
      - alert: HyperCachePartitionsLost
        expr: max by (namespace, job) (hypercache_partitions_lost) > 0
        labels: {severity: critical}
        annotations:
          summary: "Partitions have no in-sync copy and are not served."
      - alert: HyperCacheDataLost
        # increase() misses what a node has counted before its first scrape.
        expr: >-
          max by (namespace, job) (
            (hypercache_last_copies_lost_total > 0 and hypercache_uptime_seconds < 900)
            or increase(hypercache_last_copies_lost_total[15m])
          ) > 0
        labels: {severity: critical}
        annotations:
          summary: "Partitions have lost their last in-sync copy."
      - alert: HyperCacheWritesInDoubt
        expr: increase(hypercache_indoubt_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} keeps answering INDOUBT."
      - alert: HyperCacheMemoryFull
        expr: >-
          hypercache_memory_pressure > 0.9 and hypercache_memory_eviction_enabled == 0
          unless hypercache_memory_pressure - hypercache_compression_reducible_bytes / hypercache_memory_max_bytes <= 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is near maxmemory and may not evict, so writes will be refused."
      - alert: HyperCacheClientsEvicted
        expr: increase(hypercache_evicted_clients_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has disconnected clients to keep to maxmemory-clients."
      - alert: HyperCacheConnectionsNearLimit
        expr: hypercache_connections / hypercache_connections_max > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is near maxclients."
      - alert: HyperCacheAppendOnlyLogFailed
        expr: hypercache_aof_failed == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} cannot write its append-only log."
      - alert: HyperCacheSaveFailed
        expr: hypercache_last_save_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} could not save its last snapshot."
      - alert: HyperCacheBackupFailed
        expr: increase(hypercache_backups_failed_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A backup has failed at {{ $labels.node }}."
      - alert: HyperCacheBackupOverdue
        expr: max by (job) (hypercache_scheduled_backup_overdue_seconds) > 3600
        labels: {severity: warning}
        annotations:
          summary: "A scheduled backup is more than an hour late."
      - alert: HyperCacheWritesSetAside
        expr: hypercache_set_aside_directories > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} keeps writes that the cluster lacks. The cluster's status names the directory."
      - alert: HyperCacheStandbyStopped
        expr: max by (job) (hypercache_standby_stopped) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A standby keeps its keys and waits for an operator. INFO replication says what to do."
      - alert: HyperCacheStandbyBehind
        expr: max by (job) (hypercache_standby > hypercache_standby_link_up or hypercache_standby_lag_seconds > 30)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The standby lags, or its link is down."
      - alert: HyperCacheFollowerBehind
        expr: max by (job) (hypercache_follower_lag_seconds) > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A Redis replica or a standby lags."
