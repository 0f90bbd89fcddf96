# For `promtool test rules`. Each case lists all alerts that fire, so it also shows which do not.
# Nodes n1, n2 and n3 are the instances a, b and c.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: all is well
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x62}
      - {series: 'up{job="petal", instance="a"}', values: 1x62}
      - {series: 'petal_lease{job="petal", instance="a"}', values: 1x62}
      - {series: 'petal_node_info{job="petal", instance="a", node="n1"}', values: 1x62}
      - {series: 'petal_node_up{job="petal", instance="a", node="n1"}', values: 1x62}
      - {series: 'petal_node_maintenance{job="petal", instance="a", node="n1"}', values: 0x62}
      - {series: 'petal_node_full_percent{job="petal", instance="a", node="n1"}', values: 0x62}
      - {series: 'petal_unreached_nodes{job="petal", instance="a"}', values: 0x62}
      - {series: 'petal_brick_up{job="petal", instance="a", brick="/b"}', values: 1x62}
      - {series: 'petal_brick_checksum_errors_total{job="petal", instance="a", brick="/b"}', values: 3x62}
      - {series: 'petal_disk_served_ratio{job="petal", instance="a", disk="d"}', values: 1x62}
      - {series: 'petal_disk_healthy{job="petal", instance="a", disk="d"}', values: 1x62}
      - {series: 'petal_disk_lost_links{job="petal", instance="a", disk="d"}', values: 0x62}
      - {series: 'petal_unrecoverable_bytes{job="petal", instance="a", link="1.0"}', values: 0x62}
      - {series: 'petal_scrub_damage_bytes{job="petal", instance="a", kind="mended"}', values: 4096x62}
      - {series: 'petal_scrub_damage_bytes{job="petal", instance="a", kind="lost"}', values: 0x62}
      - {series: 'petal_scrub_damage_bytes{job="petal", instance="a", kind="unmended"}', values: 0x62}
      - {series: 'petal_scrub_links{job="petal", instance="a", state="due"}', values: 5x62}
      - {series: 'petal_scrub_links{job="petal", instance="a", state="overdue"}', values: 0x62}
      - {series: 'petal_replication_failures{job="petal", instance="a", disk="d"}', values: 0x62}
      - {series: 'petal_replication_late{job="petal", instance="a", disk="d"}', values: 0x62}
      - {series: 'petal_schedule_failing{job="petal", instance="a", schedule="hourly"}', values: 0x62}
      - {series: 'petal_node_clock_wrong{job="petal", instance="a", node="n1"}', values: 0x62}
      - {series: 'petal_notify_failing{job="petal", instance="a", receiver="mail"}', values: 0x62}
      - {series: 'up{job="other", instance="a"}', values: 0x62}
    promql_expr_test:
      - expr: &firing ALERTS{alertstate="firing"}
        eval_time: 62m
        exp_samples: []

  - name: a dead node is one alert, with its degraded disks and its failed scrapes
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x62}
      - {series: 'petal_quorum{job="petal", instance="b"}', values: 1x62}
      - {series: 'up{job="petal", instance="a"}', values: 1x62}
      - {series: 'up{job="petal", instance="b"}', values: 1x62}
      - {series: 'up{job="petal", instance="c"}', values: 0x62}
      - {series: 'petal_node_up{job="petal", instance="a", node="n3"}', values: 0x62}
      - {series: 'petal_node_up{job="petal", instance="b", node="n3"}', values: 0x62}
      - {series: 'petal_node_maintenance{job="petal", instance="a", node="n3"}', values: 0x62}
      - {series: 'petal_node_maintenance{job="petal", instance="b", node="n3"}', values: 0x62}
      - {series: 'petal_disk_healthy{job="petal", instance="a", disk="d"}', values: 0x62}
      - {series: 'petal_disk_healthy{job="petal", instance="b", disk="d"}', values: 0x62}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalNodeDown", alertstate="firing", severity="warning", job="petal", node="n3"}', value: 1}
      - expr: *firing
        eval_time: 62m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalNodeDown", alertstate="firing", severity="warning", job="petal", node="n3"}', value: 1}
    alert_rule_test:
      - alertname: PetalNodeDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: petal, node: n3}
            exp_annotations:
              summary: Node n3 of petal is down or cut off.
              description: Start it, or repair its network. `petal status --cluster` says what one more failure would do.

  - name: what a node without quorum says does not count
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x30}
      - {series: 'petal_quorum{job="petal", instance="b"}', values: 1x30}
      - {series: 'petal_quorum{job="petal", instance="c"}', values: 0x30}
      - {series: 'petal_lease{job="petal", instance="a"}', values: 1x30}
      - {series: 'petal_lease{job="petal", instance="b"}', values: 1x30}
      - {series: 'petal_lease{job="petal", instance="c"}', values: 0x30}
      - {series: 'petal_node_up{job="petal", instance="a", node="n3"}', values: 0x30}
      - {series: 'petal_node_up{job="petal", instance="b", node="n3"}', values: 0x30}
      - {series: 'petal_node_up{job="petal", instance="c", node="n3"}', values: 1x30}
      - {series: 'petal_node_full_percent{job="petal", instance="c", node="n1"}', values: 95x30}
      - {series: 'petal_disk_served_ratio{job="petal", instance="c", disk="d"}', values: 0.5x30}
      - {series: 'petal_disk_lost_links{job="petal", instance="c", disk="d"}', values: 1x30}
      - {series: 'petal_replication_failures{job="petal", instance="c", disk="d"}', values: 1x30}
      - {series: 'petal_notify_failing{job="petal", instance="c", receiver="mail"}', values: 1x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalNodeDown", alertstate="firing", severity="warning", job="petal", node="n3"}', value: 1}

  - name: a node in maintenance is no alert, until disks have lacked copies for long
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x62}
      - {series: 'petal_quorum{job="petal", instance="b"}', values: 1x62}
      - {series: 'up{job="petal", instance="a"}', values: 1x62}
      - {series: 'up{job="petal", instance="b"}', values: 1x62}
      - {series: 'up{job="petal", instance="c"}', values: 0x62}
      - {series: 'petal_node_up{job="petal", instance="a", node="n3"}', values: 0x62}
      - {series: 'petal_node_up{job="petal", instance="b", node="n3"}', values: 0x62}
      - {series: 'petal_node_maintenance{job="petal", instance="a", node="n3"}', values: 1x62}
      - {series: 'petal_node_maintenance{job="petal", instance="b", node="n3"}', values: 1x62}
      - {series: 'petal_disk_healthy{job="petal", instance="a", disk="d"}', values: 0x62}
      - {series: 'petal_disk_healthy{job="petal", instance="b", disk="d"}', values: 0x62}
      - {series: 'petal_disk_healthy{job="petal", instance="a", disk="e"}', values: 0x62}
      - {series: 'petal_disk_healthy{job="petal", instance="b", disk="e"}', values: 0x62}
    promql_expr_test:
      - expr: *firing
        eval_time: 55m
        exp_samples: []
      - expr: *firing
        eval_time: 62m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalDisksDegraded", alertstate="firing", severity="warning", job="petal"}', value: 1}

  - name: no node answers
    interval: 1m
    input_series:
      - {series: 'up{job="petal", instance="a"}', values: 1 0x9}
      - {series: 'up{job="petal", instance="b"}', values: 1 0x9}
      - {series: 'up{job="petal", instance="c"}', values: 1 0x9}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalClusterUnreachable", alertstate="firing", severity="critical", job="petal"}', value: 1}

  - name: the majority is gone
    interval: 1m
    input_series:
      - {series: 'up{job="petal", instance="a"}', values: 1x30}
      - {series: 'up{job="petal", instance="b"}', values: 0x30}
      - {series: 'up{job="petal", instance="c"}', values: 0x30}
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1 0x29}
      - {series: 'petal_lease{job="petal", instance="a"}', values: 1 0x29}
      - {series: 'petal_node_up{job="petal", instance="a", node="n2"}', values: 1x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalNoQuorum", alertstate="firing", severity="critical", job="petal"}', value: 1}

  - name: a node that is alone has no lease
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x30}
      - {series: 'petal_lease{job="petal", instance="a"}', values: 0 1 0x9}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalNoLease", alertstate="firing", severity="critical", job="petal"}', value: 1}

  - name: two nodes do not reach each other
    interval: 1m
    input_series:
      - {series: 'petal_unreached_nodes{job="petal", instance="a"}', values: 1x5 0x5}
      - {series: 'petal_unreached_nodes{job="petal", instance="b"}', values: 1x5 0x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalNodeCutOff", alertstate="firing", severity="warning", job="petal"}', value: 1}
      - expr: *firing
        eval_time: 7m
        exp_samples: []

  - name: a node is up and is not scraped
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x30}
      - {series: 'petal_quorum{job="petal", instance="b"}', values: 1x30}
      - {series: 'up{job="petal", instance="a"}', values: 1x30}
      - {series: 'up{job="petal", instance="b"}', values: 1x30}
      - {series: 'up{job="petal", instance="c"}', values: 0x30}
      - {series: 'petal_node_up{job="petal", instance="a", node="n3"}', values: 1x30}
      - {series: 'petal_node_up{job="petal", instance="b", node="n3"}', values: 1x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalNodeNotScraped", alertstate="firing", severity="warning", job="petal"}', value: 1}

  - name: a failed brick is one alert, with its degraded disks
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x62}
      - {series: 'petal_quorum{job="petal", instance="b"}', values: 1x62}
      - {series: 'petal_node_info{job="petal", instance="a", node="n1"}', values: 1x62}
      - {series: 'petal_brick_up{job="petal", instance="a", brick="/b"}', values: 0x62}
      - {series: 'petal_disk_healthy{job="petal", instance="a", disk="d"}', values: 0x62}
      - {series: 'petal_disk_healthy{job="petal", instance="b", disk="d"}', values: 0x62}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 62m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalBrickFailed", alertstate="firing", severity="critical", job="petal", instance="a", node="n1", brick="/b"}', value: 1}

  - name: a brick returns wrong data once
    interval: 1m
    input_series:
      - {series: 'petal_node_info{job="petal", instance="a", node="n1"}', values: 1x80}
      - {series: 'petal_brick_checksum_errors_total{job="petal", instance="a", brick="/b"}', values: 0x5 2x74}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalBrickChecksumErrors", alertstate="firing", severity="warning", job="petal", instance="a", node="n1", brick="/b"}', value: 1}
      - expr: *firing
        eval_time: 70m
        exp_samples: []

  - name: a brick fills up
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x30}
      - {series: 'petal_quorum{job="petal", instance="b"}', values: 1x30}
      - {series: 'petal_node_full_percent{job="petal", instance="a", node="n2"}', values: 80x9 95x9 0x9}
      - {series: 'petal_node_full_percent{job="petal", instance="b", node="n2"}', values: 80x9 95x9 0x9}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalNodeFilling", alertstate="firing", severity="warning", job="petal", node="n2"}', value: 1}
      - expr: *firing
        eval_time: 18m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalNodeFull", alertstate="firing", severity="critical", job="petal", node="n2"}', value: 1}
      - expr: *firing
        eval_time: 21m
        exp_samples: []

  - name: disks are served in part
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x62}
      - {series: 'petal_quorum{job="petal", instance="b"}', values: 1x62}
      - {series: 'petal_disk_served_ratio{job="petal", instance="a", disk="d"}', values: 0.67x62}
      - {series: 'petal_disk_served_ratio{job="petal", instance="b", disk="d"}', values: 0.67x62}
      - {series: 'petal_disk_served_ratio{job="petal", instance="a", disk="e"}', values: 0x62}
      - {series: 'petal_disk_served_ratio{job="petal", instance="b", disk="e"}', values: 0x62}
      - {series: 'petal_disk_healthy{job="petal", instance="a", disk="d"}', values: 0x62}
      - {series: 'petal_disk_healthy{job="petal", instance="b", disk="d"}', values: 0x62}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 62m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalDisksUnavailable", alertstate="firing", severity="critical", job="petal"}', value: 1}

  - name: a loss was accepted
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x62}
      - {series: 'petal_quorum{job="petal", instance="b"}', values: 1x62}
      - {series: 'petal_disk_lost_links{job="petal", instance="a", disk="d"}', values: 2x62}
      - {series: 'petal_disk_lost_links{job="petal", instance="b", disk="d"}', values: 2x62}
      - {series: 'petal_disk_healthy{job="petal", instance="a", disk="d"}', values: 0x62}
      - {series: 'petal_disk_healthy{job="petal", instance="b", disk="d"}', values: 0x62}
    promql_expr_test:
      - expr: *firing
        eval_time: 62m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalDataLost", alertstate="firing", severity="critical", job="petal"}', value: 1}

  - name: a scrub or a node that catches up finds no good copy
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x30}
      - {series: 'petal_quorum{job="petal", instance="b"}', values: 1x30}
      - {series: 'petal_scrub_damage_bytes{job="petal", instance="a", kind="lost"}', values: 4096 0 0 0}
      - {series: 'petal_scrub_damage_bytes{job="petal", instance="b", kind="lost"}', values: 4096 0 0 0}
      - {series: 'petal_scrub_damage_bytes{job="petal", instance="a", kind="differing"}', values: 0 4096 0 0}
      - {series: 'petal_scrub_damage_bytes{job="petal", instance="b", kind="differing"}', values: 0 4096 0 0}
      - {series: 'petal_unrecoverable_bytes{job="petal", instance="a", link="1.0"}', values: 0 0 4096 0}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalDataLost", alertstate="firing", severity="critical", job="petal"}', value: 1}
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalDataLost", alertstate="firing", severity="critical", job="petal"}', value: 1}
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalDataLost", alertstate="firing", severity="critical", job="petal"}', value: 1}
      - expr: *firing
        eval_time: 3m
        exp_samples: []

  - name: many commands are slow
    interval: 1m
    input_series:
      - {series: 'petal_io_duration_seconds_bucket{job="petal", instance="a", disk="d", op="write", le="0.8192"}', values: 0+900x30}
      - {series: 'petal_io_duration_seconds_bucket{job="petal", instance="a", disk="d", op="write", le="1.6384"}', values: 0+1000x30}
      - {series: 'petal_io_duration_seconds_bucket{job="petal", instance="a", disk="d", op="write", le="+Inf"}', values: 0+1000x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalSlowCommands", alertstate="firing", severity="warning", job="petal"}', value: 1}

  - name: few commands are slow, or those of a disk with a limit
    interval: 1m
    input_series:
      - {series: 'petal_io_duration_seconds_bucket{job="petal", instance="a", disk="d", op="write", le="0.8192"}', values: 0+995x30}
      - {series: 'petal_io_duration_seconds_bucket{job="petal", instance="a", disk="d", op="write", le="1.6384"}', values: 0+1000x30}
      - {series: 'petal_io_duration_seconds_bucket{job="petal", instance="a", disk="d", op="write", le="+Inf"}', values: 0+1000x30}
      - {series: 'petal_io_duration_seconds_bucket{job="petal", instance="a", disk="e", op="write", le="0.8192"}', values: 0+0x30}
      - {series: 'petal_io_duration_seconds_bucket{job="petal", instance="a", disk="e", op="write", le="1.6384"}', values: 0+1000x30}
      - {series: 'petal_io_duration_seconds_bucket{job="petal", instance="a", disk="e", op="write", le="+Inf"}', values: 0+1000x30}
      - {series: 'petal_disk_limit{job="petal", instance="a", disk="e", kind="iops"}', values: 100x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  - name: a scrub cannot mend, and is overdue
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x70}
      - {series: 'petal_quorum{job="petal", instance="b"}', values: 1x70}
      - {series: 'petal_scrub_damage_bytes{job="petal", instance="a", kind="unmended"}', values: 4096x9 0x60}
      - {series: 'petal_scrub_damage_bytes{job="petal", instance="b", kind="unmended"}', values: 4096x9 0x60}
      - {series: 'petal_scrub_links{job="petal", instance="a", state="overdue"}', values: 3x70}
      - {series: 'petal_scrub_links{job="petal", instance="b", state="overdue"}', values: 3x70}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalScrubCannotMend", alertstate="firing", severity="warning", job="petal"}', value: 1}
      - expr: *firing
        eval_time: 30m
        exp_samples: []
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalScrubOverdue", alertstate="firing", severity="warning", job="petal"}', value: 1}

  - name: replication and mail fail
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x30}
      - {series: 'petal_quorum{job="petal", instance="b"}', values: 1x30}
      - {series: 'petal_replication_failures{job="petal", instance="a", disk="d"}', values: 1+1x30}
      - {series: 'petal_replication_failures{job="petal", instance="b", disk="d"}', values: 1+1x30}
      - {series: 'petal_replication_failures{job="petal", instance="a", disk="e"}', values: 1+1x30}
      - {series: 'petal_replication_late{job="petal", instance="a", disk="e"}', values: 1x30}
      - {series: 'petal_replication_failures{job="petal", instance="b", disk="e"}', values: 1+1x30}
      - {series: 'petal_notify_failing{job="petal", instance="a", receiver="mail"}', values: 1x30}
      - {series: 'petal_notify_failing{job="petal", instance="b", receiver="mail"}', values: 1x30}
      - {series: 'petal_notify_failing{job="petal", instance="a", receiver="webhook"}', values: 0x30}
      - {series: 'petal_notify_failing{job="petal", instance="b", receiver="webhook"}', values: 0x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalReplicationFailing", alertstate="firing", severity="warning", job="petal"}', value: 1}
          - {labels: 'ALERTS{alertname="PetalNotificationsFailing", alertstate="firing", severity="warning", job="petal", receiver="mail"}', value: 1}

  - name: the backups to one store fail, and those to another are late
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x30}
      - {series: 'petal_backup_failures{job="petal", instance="a", disk="d", store="s"}', values: 1+1x30}
      - {series: 'petal_backup_late{job="petal", instance="a", disk="d", store="s"}', values: 1x30}
      - {series: 'petal_backup_failures{job="petal", instance="a", disk="d", store="t"}', values: 0x30}
      - {series: 'petal_backup_late{job="petal", instance="a", disk="d", store="t"}', values: 1x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalBackupFailing", alertstate="firing", severity="warning", job="petal", store="s"}', value: 1}
          - {labels: 'ALERTS{alertname="PetalBackupLate", alertstate="firing", severity="warning", job="petal", store="t"}', value: 1}

  - name: a schedule fails, a replication is late and a clock is wrong, for ten minutes
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x30}
      - {series: 'petal_quorum{job="petal", instance="b"}', values: 1x30}
      - {series: 'petal_schedule_failing{job="petal", instance="a", schedule="hourly"}', values: 1x10 0x20}
      - {series: 'petal_schedule_failing{job="petal", instance="b", schedule="hourly"}', values: 1x10 0x20}
      - {series: 'petal_replication_failures{job="petal", instance="a", disk="d"}', values: 0x30}
      - {series: 'petal_replication_late{job="petal", instance="a", disk="d"}', values: 1x10 0x20}
      - {series: 'petal_node_clock_wrong{job="petal", instance="a", node="n2"}', values: 1x10 0x20}
      - {series: 'petal_node_clock_wrong{job="petal", instance="b", node="n2"}', values: 1x10 0x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalScheduleFailing", alertstate="firing", severity="warning", job="petal", schedule="hourly"}', value: 1}
          - {labels: 'ALERTS{alertname="PetalReplicationLate", alertstate="firing", severity="warning", job="petal"}', value: 1}
          - {labels: 'ALERTS{alertname="PetalClockWrong", alertstate="firing", severity="warning", job="petal", node="n2"}', value: 1}
      - expr: *firing
        eval_time: 15m
        exp_samples: []

  - name: a node that keeps dropping out, never for a minute, does not hide that disks lack copies
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x62}
      - {series: 'up{job="petal", instance="a"}', values: 1x62}
      - {series: 'petal_node_up{job="petal", instance="a", node="n3"}', values: 1x28 0 1x32}
      - {series: 'petal_node_maintenance{job="petal", instance="a", node="n3"}', values: 0x62}
      - {series: 'petal_disk_healthy{job="petal", instance="a", disk="d"}', values: 0x62}
    promql_expr_test:
      - expr: *firing
        eval_time: 62m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalDisksDegraded", alertstate="firing", severity="warning", job="petal"}', value: 1}

  - name: a condition without a rule of its own
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x20}
      - {series: 'petal_condition{job="petal", instance="a", code="job-failing", severity="warning"}', values: 2x20}
      - {series: 'petal_condition{job="petal", instance="a", code="drain-blocked", severity="warning"}', values: 0x20}
      - {series: 'petal_condition{job="petal", instance="a", code="node-catching-up", severity="info"}', values: 1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalCondition", alertstate="firing", code="job-failing", job="petal", severity="warning"}', value: 1}

  - name: the conditions that a dead node causes add no alert, but a failing drive does
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x20}
      - {series: 'petal_quorum{job="petal", instance="c"}', values: 0x20}
      - {series: 'petal_node_up{job="petal", instance="a", node="n3"}', values: 0x20}
      - {series: 'petal_condition{job="petal", instance="a", code="node-down", severity="warning"}', values: 1x20}
      - {series: 'petal_condition{job="petal", instance="a", code="disk-missing-copies", severity="warning"}', values: 9x20}
      - {series: 'petal_condition{job="petal", instance="c", code="no-quorum", severity="critical"}', values: 1x20}
      - {series: 'petal_condition{job="petal", instance="c", code="backup-late", severity="warning"}', values: 1x20}
      - {series: 'petal_condition{job="petal", instance="c", code="drive-failing", severity="critical"}', values: 1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalNodeDown", alertstate="firing", severity="warning", job="petal", node="n3"}', value: 1}
          - {labels: 'ALERTS{alertname="PetalCondition", alertstate="firing", code="drive-failing", job="petal", severity="critical"}', value: 1}

  - name: lost ranges are lost data, and no lack of copies
    interval: 1m
    input_series:
      - {series: 'petal_quorum{job="petal", instance="a"}', values: 1x62}
      - {series: 'petal_disk_healthy{job="petal", instance="a", disk="d"}', values: 0x62}
      - {series: 'petal_disk_lost_links{job="petal", instance="a", disk="d"}', values: 0x62}
      - {series: 'petal_disk_data_lost{job="petal", instance="a", disk="d"}', values: 1x62}
      - {series: 'petal_condition{job="petal", instance="a", code="ranges-lost", severity="critical"}', values: 2x62}
    promql_expr_test:
      - expr: *firing
        eval_time: 62m
        exp_samples:
          - {labels: 'ALERTS{alertname="PetalDataLost", alertstate="firing", severity="critical", job="petal"}', value: 1}
