# What a person should look at. "atoll status" and "atoll doctor" say more.
groups:
  - name: atoll
    rules:
      - alert: AtollCritical
        expr: max(atoll_cluster_health{state="critical"}) == 1
        for: 30s
        labels: {severity: page}
        annotations:
          summary: Some medium cannot be read or written.
          description: '"atoll status" shows why.'
      - alert: AtollDegraded
        expr: max(atoll_cluster_health{state="degraded"}) == 1
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: The cluster has been degraded for half an hour and has not healed by itself.
          description: '"atoll status" shows why.'
      - alert: AtollNoController
        expr: absent(atoll_cluster_health)
        for: 2m
        labels: {severity: page}
        annotations:
          summary: No server reports the state of the cluster; no controller is elected, or none is scraped.
      - alert: AtollNodeDown
        expr: atoll_node_up == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Storage node {{ $labels.node }} is down.
          description: Its data is repaired onto other nodes. Start its server, or replace the disk and "atoll node remove {{ $labels.node }}".
      - alert: AtollRepairStuck
        expr: max(atoll_copysets_stuck) > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: Missing replicas cannot be repaired, because no node can take them.
          description: Add a node in another failure domain, free space, or repair the links between the servers.
      - alert: AtollFull
        expr: min(atoll_cluster_capacity_usable_free_bytes / atoll_cluster_capacity_usable_total_bytes) < 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Less than 10% of the capacity is free.
          description: Delete volumes or versions, or add nodes. At 95 % writes slow down, then they are refused.
      - alert: AtollCopyOverdue
        expr: max by (remote) (atoll_remote_overdue_media) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: The copies of {{ $value }} media at the remote {{ $labels.remote }} are overdue.
          description: '"atoll remote status" names them and shows why.'
      - alert: AtollRulePaused
        expr: max by (remote) (atoll_remote_paused_rules) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: Paused rules copy nothing to the remote {{ $labels.remote }}.
          description: '"atoll remote rule ls" names them; resume or remove them.'
      - alert: AtollDiskErrors
        expr: increase(atoll_node_io_errors_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: A disk at {{ $labels.instance }} has errors; its node takes no more writes.
      - alert: AtollCorruptBlocks
        expr: increase(atoll_node_corrupt_blocks_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: Reads at {{ $labels.instance }} found damaged blocks, which were repaired from other replicas.
          description: '"atoll check --read" looks for more.'
      - alert: AtollSlowWrites
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(atoll_write_duration_seconds_bucket{stage="total"}[5m]))) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: One write of a hundred at {{ $labels.instance }} takes longer than half a second.
      - alert: AtollLeasesLost
        expr: increase(atoll_lease_lost_total[1h]) > 2
        labels: {severity: ticket}
        annotations:
          summary: The server {{ $labels.instance }} loses touch with the controllers again and again; its volumes move.
