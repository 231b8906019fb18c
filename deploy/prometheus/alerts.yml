# Alerts for Oarlock. A critical one means that clients get errors, or that data is damaged. `promtool test rules alerts_test.yml` tests them.
groups:
  - name: oarlock
    rules:
      # The best that any node of each cluster knows. One job may have several clusters, and a node may name none.
      - record: cluster_id_group:oarlock_has_leader:max
        expr: |
          max by (job, namespace, cluster_id, group) (
            oarlock_has_leader * on (job, instance) group_left (cluster_id) oarlock_cluster_info
            or oarlock_has_leader unless on (job, instance) oarlock_cluster_info
          )
      - record: cluster_id:oarlock_may_stop_one_more:max
        expr: |
          max by (job, namespace, cluster_id) (
            oarlock_may_stop_one_more * on (job, instance) group_left (cluster_id) oarlock_cluster_info
            or oarlock_may_stop_one_more unless on (job, instance) oarlock_cluster_info
          )
      - record: cluster_id:oarlock_voters:max
        expr: |
          max by (job, namespace, cluster_id) (
            oarlock_voters * on (job, instance) group_left (cluster_id) oarlock_cluster_info
            or oarlock_voters unless on (job, instance) oarlock_cluster_info
          )

      - alert: OarlockNoLeader
        expr: count by (job, namespace, cluster_id) (cluster_id_group:oarlock_has_leader:max == 0)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No node reaches a leader in {{ $value }} of the groups."
          description: "Run `oarlock health`, which says what to do."

      - alert: OarlockOwnerlessSlots
        expr: max by (job, namespace) (oarlock_finding{kind="ownerless_slots"})
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "A slot migration has stalled, and the keys of those slots are unavailable."
          description: "Run `oarlock health`, which names the slots."

      - alert: OarlockWritesRefused
        expr: max by (job, namespace) (oarlock_finding{kind=~"writes_refused|disk_limit_reached"})
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Writes are refused, because too many disks are full or a standby has replaced the cluster."
          description: "Run `oarlock health`, which says what to do."

      - alert: OarlockMaxmemoryReached
        expr: max by (job, namespace) (oarlock_finding{kind="maxmemory_reached"})
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The data has reached maxmemory, and writes are refused."
          description: "Delete keys, or raise the limit with CONFIG SET maxmemory."

      - alert: OarlockDataDamaged
        expr: max by (job, namespace, kind, node) (oarlock_finding{kind=~"diverged_replica|replicas_disagree|damaged_file"})
        labels: { severity: critical }
        annotations:
          summary: "A copy of the data differs or is damaged: {{ $labels.kind }}."
          description: "Run `oarlock health`, which says what to do."

      - alert: OarlockCertificateExpired
        expr: max by (job, namespace, node) (oarlock_finding{kind="certificate_expired", severity="critical"})
        labels: { severity: critical }
        annotations:
          summary: "Clients cannot connect to node {{ $labels.node }} with TLS."
          description: "Renew its certificate. The node reloads the files without a restart."

      - alert: OarlockNoNodeStarted
        expr: max by (job, namespace) (oarlock_starting) unless on (job, namespace) oarlock_node_info
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "All running nodes are starting or waiting, and none serves clients."
          description: "Their /readyz says what they wait for."

      # Pods that vanish leave no target behind, so the nodes of the last day count. Silence it after removing a cluster.
      - alert: OarlockAllNodesDown
        expr: |
          max by (job, namespace) (up{job=~"oarlock.*"}) == 0
          or (max by (job, namespace) (last_over_time(oarlock_ready[1d])) unless on (job, namespace) oarlock_ready)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus cannot reach any node of the cluster."
          description: "Check that the nodes are running with --http-addr."

      - alert: OarlockGatewayNotReady
        expr: |
          oarlock_gateway_ready == 0
          or up{job="gateways"} == 0
          or (up == 0 and on (job, instance) last_over_time(oarlock_gateway_ready[1d]))
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The gateway {{ $labels.instance }} cannot serve its clients."
          description: "If it runs, its /readyz says why."

      - alert: OarlockNodeDown
        expr: up{job=~"oarlock.*"} == 0 or (up == 0 and on (job, instance) last_over_time(oarlock_ready[1d]))
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus cannot reach {{ $labels.instance }}."
          description: "Check that the node is running with --http-addr. If it has left the cluster, remove it from the targets."

      # A cluster of one or two nodes can never spare one.
      - alert: OarlockNoNodeToSpare
        expr: cluster_id:oarlock_may_stop_one_more:max == 0 and cluster_id:oarlock_voters:max >= 3
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One more fault may cost the cluster its majority."
          description: "Run `oarlock health`, which says what to do."

      # A node that is cut off finds all others dead, so only ready nodes count, as long as there is one.
      - alert: OarlockNodeDead
        expr: |
          max by (job, namespace, node) (
            (oarlock_finding{kind="dead_node"} and on (job, instance) oarlock_ready == 1)
            or (oarlock_finding{kind="dead_node"} unless on (job, namespace) oarlock_ready == 1)
          )
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} does not answer."
          description: "Run `oarlock health`, which says what to do."

      - alert: OarlockDataLost
        expr: max by (job, namespace, node) (oarlock_finding{kind=~"lost_node|lost_group"})
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} has lost its data, and does not vote."
          description: "Run `oarlock health`, which says what to do."

      - alert: OarlockDiskFull
        expr: max by (job, namespace, node) (oarlock_finding{kind="full_disk"})
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "The disk of node {{ $labels.node }} is full."
          description: "Free space on that disk, or enlarge it."

      - alert: OarlockDiskLimitNear
        expr: max by (job, namespace, node) (oarlock_finding{kind="disk_limit_near"})
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The data of node {{ $labels.node }} uses two thirds of its disk's capacity for data."
          description: "Delete keys, or enlarge the disks, before writes are refused."

      # Every other warning, also those of later versions.
      - alert: OarlockFinding
        expr: max by (job, namespace, kind, node) (oarlock_finding{severity="warning", kind!~"dead_node|lost_node|lost_group|full_disk|disk_limit_near"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The finding {{ $labels.kind }} has lasted for five minutes."
          description: "Run `oarlock health`, which says what to do."

      - alert: OarlockNodeNotReady
        expr: oarlock_ready == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready for clients."
          description: "Its /readyz says why."

      - alert: OarlockDiskFillsUp
        expr: oarlock_disk_free_bytes / oarlock_disk_size_bytes < 0.15
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has less than 15 % free."
          description: "Free space on that disk, or enlarge it."

      - alert: OarlockSlowLogSyncs
        expr: histogram_quantile(0.99, sum by (job, namespace, instance, le) (rate(oarlock_log_sync_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "At {{ $labels.instance }}, one log sync in a hundred takes more than 0.5 s."
          description: "Check its disk, and the other programs that use that disk."

      # Restarting each of three nodes once causes fewer changes.
      - alert: OarlockFrequentElections
        expr: max by (job, namespace, group) (increase(oarlock_leader_changes_total[15m])) > 6
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} keeps changing its leader."
          description: "Check the network, and the load of the machines."

      - alert: OarlockTooManyClients
        expr: oarlock_clients / oarlock_clients_max > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is near its limit of clients."
          description: "Spread the clients over the nodes, or look for leaked connections with CLIENT LIST."

      - alert: OarlockFailedLogins
        expr: sum by (job, namespace) (increase(oarlock_failed_logins_total[10m])) > 20
        labels: { severity: warning }
        annotations:
          summary: "More than 20 logins have failed in ten minutes."
          description: "The nodes' logs name the addresses, and ACL LOG the users."

      - alert: OarlockBackupOverdue
        expr: time() - max by (job, namespace) (oarlock_backup_last_success_timestamp_seconds) > 2 * max by (job, namespace) (oarlock_backup_period_seconds)
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The newest backup is older than two backup intervals."
          description: "The nodes' logs say why their backups fail."

      # An idle cluster archives an entry every five minutes. If yours is never idle, lower the threshold to 30.
      - alert: OarlockStandbyLags
        expr: oarlock_standby_lag_seconds > 360
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The standby {{ $labels.instance }} is more than six minutes behind."
          description: "Its /readyz says why. Run `oarlock health` at the source cluster."

      - alert: OarlockStandbyNotReady
        expr: oarlock_standby_ready == 0 or up{job="standbys"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The standby {{ $labels.instance }} is down or is not following the log."
          description: "Its /readyz or its log says why."
