# Prometheus alert rules for petal. Scrape all nodes of a cluster in one job, whose name is
# "petal" or begins with that; each cluster needs a separate job.
#
# Every node reports on the whole cluster, but the reports of a node without a quorum are out of date.
# Rules about the cluster therefore use only nodes with a quorum, and merge their reports into one alert.
groups:
  - name: petal-nodes
    rules:
      - alert: PetalClusterUnreachable
        expr: max by (job) (up{job=~"petal.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} answers Prometheus."
          description: "Run `petal status` on the nodes. If they are running, check admin.metrics in petal.toml and the network to them."

      - alert: PetalNoQuorum
        expr: max by (job) (petal_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no quorum and serves no disks."
          description: "Start the nodes that are down, or repair the network between them. `petal status` names the voters."

      - alert: PetalNoLease
        expr: max by (job) (petal_lease) == 0 and max by (job) (petal_quorum) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} may serve disks, although there is a quorum."
          description: "Look for a very slow drive, in the logs of the nodes and of their kernels."

      - alert: PetalNodeDown
        expr: |
          max by (job, node) (petal_node_up and on (job, instance) petal_quorum == 1) == 0
          unless max by (job, node) (petal_node_maintenance and on (job, instance) petal_quorum == 1) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.job }} is down or cut off."
          description: "Start it, or repair its network. `petal status --cluster` says what one more failure would do."

      - alert: PetalNodeCutOff
        expr: count by (job) (petal_unreached_nodes > 0)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Nodes of {{ $labels.job }} that cannot reach all others and have closed their portals: {{ $value }}."
          description: "Repair the network between them. `petal status events` names them."

      - alert: PetalClockWrong
        expr: max by (job, node) (petal_node_clock_wrong and on (job, instance) petal_quorum == 1) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of node {{ $labels.node }} of {{ $labels.job }} differs from those of the other nodes."
          description: "Synchronize all nodes with NTP. `petal status` shows the difference."

      - alert: PetalNodeNotScraped
        expr: |
          count by (job) (up{job=~"petal.*"} == 0)
          - sum by (job) (1 - max by (job, node) (petal_node_up and on (job, instance) petal_quorum == 1)) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Nodes of {{ $labels.job }} that are up, but do not answer Prometheus: {{ $value }}."
          description: "Their bricks are not monitored. Check admin.metrics in their petal.toml, and that Prometheus has no target of a removed node."

  - name: petal-bricks
    rules:
      - alert: PetalBrickFailed
        expr: (petal_brick_up == 0) * on (job, instance) group_left (node) petal_node_info
        for: 3m # a brick also counts as failed while it is opened
        labels: {severity: critical}
        annotations:
          summary: "Brick {{ $labels.brick }} of node {{ $labels.node }} has failed."
          description: "The kernel's log says why. Restart the node if the drive works again, or else replace it."

      - alert: PetalBrickChecksumErrors
        expr: (increase(petal_brick_checksum_errors_total[1h]) > 0) * on (job, instance) group_left (node) petal_node_info
        labels: {severity: warning}
        annotations:
          summary: "Brick {{ $labels.brick }} of node {{ $labels.node }} has returned read errors, or other data than was written."
          description: "Run `petal cluster scrub now --wait`. Replace a drive that does this again."

      - alert: PetalNodeFilling
        expr: max by (job, node) (petal_node_full_percent and on (job, instance) petal_quorum == 1) == 80
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A brick of node {{ $labels.node }} is more than 80% full."
          description: "Delete disks or snapshots, discard unused blocks on hosts, or add a drive or a node."

      - alert: PetalNodeFull
        expr: max by (job, node) (petal_node_full_percent and on (job, instance) petal_quorum == 1) >= 95
        labels: {severity: critical}
        annotations:
          summary: "A brick of node {{ $labels.node }} is more than 95% full."
          description: "Make room now: when it is full, writes that need new space fail on every disk that has data there."

  - name: petal-disks
    rules:
      - alert: PetalDisksUnavailable
        expr: count by (job) (max by (job, disk) (petal_disk_served_ratio and on (job, instance) petal_quorum == 1) < 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Disks of {{ $labels.job }} that are partly or wholly unavailable: {{ $value }}."
          description: "Hosts wait or get errors. `petal status --cluster` says which nodes must come back."

      - alert: PetalDisksDegraded
        expr: |
          count by (job) (max by (job, disk) (petal_disk_healthy and on (job, instance) petal_quorum == 1) == 0
            unless max by (job, disk) (petal_disk_lost_links) > 0
            unless max by (job, disk) (petal_disk_data_lost) > 0
            unless max by (job, disk) (petal_disk_served_ratio and on (job, instance) petal_quorum == 1) < 1)
          unless on (job) ALERTS{alertname=~"PetalNodeDown|PetalBrickFailed", alertstate="firing"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Disks of {{ $labels.job }} that have lacked copies for an hour: {{ $value }}."
          description: "`petal status --cluster` shows the cause, such as a long maintenance, slow copying or a lack of space."

      - alert: PetalDataLost
        expr: |
          count by (job) (petal_disk_lost_links > 0 and on (job, instance) petal_quorum == 1
            or petal_scrub_damage_bytes{kind=~"lost|differing"} > 0 and on (job, instance) petal_quorum == 1
            or petal_condition{code=~".+-lost", severity="critical"} > 0 and on (job, instance) petal_quorum == 1
            or petal_unrecoverable_bytes > 0) > bool 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has data of which no good copy is known."
          description: "`petal status --cluster` and `petal cluster scrub status` say where. Restore it from a backup."

      - alert: PetalSlowCommands
        expr: |
          histogram_quantile(0.99, sum by (job, le) (rate(petal_io_duration_seconds_bucket{op=~"read|write"}[5m])
            unless on (job, disk) petal_disk_limit)) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "More than one in a hundred reads and writes of {{ $labels.job }} takes over a second."
          description: "Look for a slow drive or network, or a host that sends too much. The dashboard shows the latency of each node and disk."

  - name: petal-upkeep
    rules:
      - alert: PetalScrubCannotMend
        expr: max by (job) (petal_scrub_damage_bytes{kind="unmended"} and on (job, instance) petal_quorum == 1) > 0
        labels: {severity: warning}
        annotations:
          summary: "A scrub of {{ $labels.job }} could not repair a damaged copy. Other copies are good."
          description: "`petal cluster scrub status` names the node. Make room on its brick or replace the drive, then run `petal cluster scrub now`."

      - alert: PetalScrubOverdue
        expr: max by (job) (petal_scrub_links{state="overdue"} and on (job, instance) petal_quorum == 1) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The scrub of {{ $labels.job }} is overdue, so damage may go unnoticed."
          description: "Give it a higher rate, more hours per day or a longer interval with `petal cluster scrub set`."

      - alert: PetalReplicationFailing
        expr: count by (job) (max by (job, disk) (petal_replication_failures and on (job, instance) petal_quorum == 1) > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Disks of {{ $labels.job }} whose snapshots do not reach the other cluster: {{ $value }}."
          description: "`petal replicate list` says why, and what to do."

      - alert: PetalReplicationLate
        expr: |
          count by (job) (max by (job, disk) (petal_replication_late and on (job, instance) petal_quorum == 1) == 1
            unless max by (job, disk) (petal_replication_failures and on (job, instance) petal_quorum == 1) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Disks of {{ $labels.job }} whose newest snapshot at the other cluster is older than promised: {{ $value }}."
          description: "`petal replicate list` shows how old it is, and whether snapshots are created and sent."

      - alert: PetalBackupFailing
        expr: count by (job, store) (max by (job, store, disk) (petal_backup_failures and on (job, instance) petal_quorum == 1) > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Disks of {{ $labels.job }} whose backups to {{ $labels.store }} fail: {{ $value }}."
          description: "`petal backup plan list` says why, and what to do."

      - alert: PetalBackupLate
        expr: |
          count by (job, store) (max by (job, store, disk) (petal_backup_late and on (job, instance) petal_quorum == 1) == 1
            unless max by (job, store, disk) (petal_backup_failures and on (job, instance) petal_quorum == 1) > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Disks of {{ $labels.job }} whose newest backup in {{ $labels.store }} is older than planned: {{ $value }}."
          description: "`petal backup plan list` shows how old it is, and whether a backup is running."

      - alert: PetalScheduleFailing
        expr: max by (job, schedule) (petal_schedule_failing and on (job, instance) petal_quorum == 1) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Schedule {{ $labels.schedule }} of {{ $labels.job }} does not create or delete its snapshots."
          description: "`petal status` says why, and what to do."

      - alert: PetalNotificationsFailing
        expr: max by (job, receiver) (petal_notify_failing and on (job, instance) petal_quorum == 1) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Notifications of {{ $labels.job }} by {{ $labels.receiver }} are not delivered."
          description: "`petal status` says why, and `petal cluster notify test` tries again."

  # Every condition alerts by its severity, including those of later versions. It is left out only while one of the
  # alerts above is pending or firing for the same cause.
  - name: petal-conditions
    rules:
      - record: petal:condition_explained
        expr: |
          petal_condition{code=~".+-lost", severity="critical"} and on (job) ALERTS{alertname="PetalDataLost"}
          or petal_condition{code=~"no-quorum|no-lease"} and on (job) ALERTS{alertname=~"PetalNoQuorum|PetalNoLease|PetalNodeDown"}
          or petal_condition{code="node-down"} and on (job) ALERTS{alertname="PetalNodeDown"}
          or petal_condition{code="node-cut-off"} and on (job) ALERTS{alertname="PetalNodeCutOff"}
          or petal_condition{code="clock-wrong"} and on (job) ALERTS{alertname="PetalClockWrong"}
          or petal_condition{code="brick-failed"} and on (job) ALERTS{alertname="PetalBrickFailed"}
          or petal_condition{code="brick-filling"} and on (job) ALERTS{alertname=~"PetalNodeFilling|PetalNodeFull"}
          or petal_condition{code="brick-full"} and on (job) ALERTS{alertname="PetalNodeFull"}
          or petal_condition{code="brick-checksum-errors"} and on (job) ALERTS{alertname="PetalBrickChecksumErrors"}
          or petal_condition{code="disk-unavailable"} and on (job) ALERTS{alertname="PetalDisksUnavailable"}
          or petal_condition{code=~"disk-missing-copies|disk-missing-shards|snapshot-degraded|quorum-at-risk"}
            and on (job) ALERTS{alertname=~"PetalNodeDown|PetalBrickFailed|PetalDisksDegraded"}
          or petal_condition{code="scrub-copies-differ"} and on (job) ALERTS{alertname="PetalDataLost"}
          or petal_condition{code="scrub-repair-failed"} and on (job) ALERTS{alertname="PetalScrubCannotMend"}
          or petal_condition{code="scrub-overdue"} and on (job) ALERTS{alertname="PetalScrubOverdue"}
          or petal_condition{code=~"replication-failing|replication-late"} and on (job) ALERTS{alertname=~"PetalReplication.*"}
          or petal_condition{code=~"backup-failing|backup-late"} and on (job) ALERTS{alertname=~"PetalBackup.*"}
          or petal_condition{code=~"schedule-failing|schedule-late"} and on (job) ALERTS{alertname="PetalScheduleFailing"}
          or petal_condition{code="notify-failing"} and on (job) ALERTS{alertname="PetalNotificationsFailing"}
          or petal_condition{severity="warning"} and on (job, instance) petal_quorum == 0
            and on (job) ALERTS{alertname=~"PetalNoQuorum|PetalNodeDown"}

      - alert: PetalCondition
        expr: max by (job, code) (petal_condition{severity="critical"} > 0 unless petal:condition_explained)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has the condition {{ $labels.code }}."
          description: "Run `petal status --cluster` and `petal status events`. The page troubleshooting.md of the manual explains the code."

      - alert: PetalCondition
        expr: max by (job, code) (petal_condition{severity="warning"} > 0 unless petal:condition_explained)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has the condition {{ $labels.code }}."
          description: "Run `petal status --cluster` and `petal status events`. The page troubleshooting.md of the manual explains the code."
