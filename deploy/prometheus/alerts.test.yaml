# `promtool test rules alerts.test.yaml`
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 15s
    input_series:
      - { series: 'up{job="evener",instance="n1"}', values: '1x20' }
      - { series: 'up{job="evener",instance="n2"}', values: '1 1 1 1 0x16' }
      - { series: 'evener_leader{instance="n1"}', values: '1x20' }
      - { series: 'evener_segments_stalled{processor="totals",instance="n1"}', values: '0 0 1x18' }
      - { series: 'evener_segments_stalled{processor="mail",instance="n1"}', values: '0x20' }
      - { series: 'evener_disk_appends_refused{instance="n1"}', values: '0 0 1x18' }
      - { series: 'evener_disk_free_bytes{instance="n1"}', values: '100x20' }
      - { series: 'evener_disk_free_bytes{instance="n2"}', values: '1000x20' }
      - { series: 'evener_disk_reserve_bytes{instance="n1"}', values: '100x20' }
      - { series: 'evener_disk_reserve_bytes{instance="n2"}', values: '100x20' }
    alert_rule_test:
      - eval_time: 1m
        alertname: EvenerNodeDown
        exp_alerts: []
      - eval_time: 3m
        alertname: EvenerNodeDown
        exp_alerts:
          - exp_labels: { severity: page, job: evener, instance: n2 }
            exp_annotations:
              summary: n2 does not answer; the others continue as long as they are a majority
              runbook: docs/operate/runbook.md#a-node-is-down
      - eval_time: 3m
        alertname: EvenerSegmentStalled
        exp_alerts:
          - exp_labels: { severity: page, processor: totals }
            exp_annotations:
              summary: segments of totals are stalled until an operator acts
              runbook: docs/operate/runbook.md#a-segment-is-stalled-by-an-event
      - eval_time: 3m
        alertname: EvenerDiskFull
        exp_alerts:
          - exp_labels: { severity: page, instance: n1 }
            exp_annotations:
              summary: "n1 refuses appends: a disk has reached its reserve"
              runbook: docs/operate/runbook.md#a-disk-is-nearly-full
      - eval_time: 5m
        alertname: EvenerDiskLow
        exp_alerts:
          - exp_labels: { severity: warn, instance: n1 }
            exp_annotations:
              summary: the disk of n1 nears its reserve, at which appends are refused
              runbook: docs/operate/runbook.md#a-disk-is-nearly-full
      - eval_time: 3m
        alertname: EvenerNoLeader
        exp_alerts: []
  - name: clusters neither mask nor trigger the alerts of others
    interval: 1m
    input_series:
      - { series: 'evener_leader{job="a"}', values: '1x5' }
      - { series: 'evener_leader{job="b",cluster="x"}', values: '0x5' }
      - { series: 'evener_leader{job="b",cluster="y"}', values: '1x5' }
      - { series: 'evener_applied_index{job="a",instance="n1"}', values: '90000x5' }
      - { series: 'evener_applied_index{job="a",instance="n2"}', values: '5x5' }
      - { series: 'evener_applied_index{job="b",instance="n1"}', values: '5x5' }
      - { series: 'evener_limit{job="a",limit="sequences_max"}', values: '10000x5' }
      - { series: 'evener_limit{job="b",limit="sequences_max"}', values: '1024x5' }
      - { series: 'evener_sequences_set_aside{job="a",processor="p"}', values: '900x5' }
      - { series: 'evener_sequences_set_aside{job="b",processor="p"}', values: '900x5' }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="EvenerNoLeader",job="b",cluster="x"}', value: 1 }
          - { labels: '{alertname="EvenerNodeBehind",job="a",instance="n2"}', value: 1 }
          - { labels: '{alertname="EvenerLimitNear",job="b",processor="p"}', value: 1 }
  - name: all targets of one cluster vanish
    interval: 1m
    input_series:
      - { series: 'evener_leader{job="a",instance="n1"}', values: '1x10' }
      - { series: 'evener_leader{job="a",instance="n2"}', values: '0 stale' }
      - { series: 'evener_leader{job="b"}', values: '1 stale' }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="EvenerClusterVanished",job="b"}', value: 1 }
  - name: all targets vanish
    interval: 1m
    input_series:
      - { series: 'evener_leader{job="a"}', values: '1 stale' }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="EvenerClusterVanished",job="a"}', value: 1 }
          - { labels: '{alertname="EvenerNoMetrics"}', value: 1 }
  - name: a member is cut off, beside a cluster of one
    interval: 1m
    input_series:
      - { series: 'evener_leader{job="a",instance="n1"}', values: '1x20' }
      - { series: 'evener_leader{job="a",instance="n3"}', values: '0x20' }
      - { series: 'evener_member_up{job="a",instance="n1",member="n1"}', values: '1x20' }
      - { series: 'evener_member_up{job="a",instance="n1",member="n2"}', values: '1x20' }
      - { series: 'evener_member_up{job="a",instance="n1",member="n3"}', values: '0x20' }
      - { series: 'evener_member_up{job="a",instance="n3",member="n1"}', values: '0x20' }
      - { series: 'evener_member_up{job="a",instance="n3",member="n3"}', values: '1x20' }
      - { series: 'evener_failures_tolerated{job="a"}', values: '0x20' }
      - { series: 'evener_health_verdict{job="a"}', values: '2x20' }
      - { series: 'evener_health_findings{job="a",code="member-down",severity="critical"}', values: '1x20' }
      - { series: 'evener_member_up{job="b",member="n1"}', values: '1x20' }
      - { series: 'evener_failures_tolerated{job="b"}', values: '0x20' }
      - { series: 'evener_health_verdict{job="b"}', values: '1x20' }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="EvenerMemberDown",job="a",member="n3"}', value: 1 }
          - { labels: '{alertname="EvenerNoFailureTolerated",job="a"}', value: 1 }
          - { labels: '{alertname="EvenerCritical",job="a"}', value: 1 }
          - { labels: '{alertname="EvenerFinding",job="a",code="member-down"}', value: 1 }
  - name: disks fill up and backups age, unless the value is unknown
    interval: 5m
    input_series:
      - { series: 'evener_leader{job="a"}', values: '1x324' }
      - { series: 'evener_disk_days_left{job="a"}', values: '3x324' }
      - { series: 'evener_disk_days_left{job="b"}', values: '30x324' }
      - { series: 'evener_disk_days_left{job="c"}', values: 'Inf+0x324' }
      - { series: 'evener_backup_last_timestamp_seconds{job="a"}', values: '1x324' }
      - { series: 'evener_backup_last_timestamp_seconds{job="b",instance="n1"}', values: '1x324' }
      - { series: 'evener_backup_last_timestamp_seconds{job="b",instance="n2"}', values: '1+300x324' }
      - { series: 'evener_backup_last_timestamp_seconds{job="c"}', values: '0x324' }
    promql_expr_test:
      - expr: count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 27h
        exp_samples:
          - { labels: '{alertname="EvenerDiskFillsUp",job="a"}', value: 1 }
          - { labels: '{alertname="EvenerBackupOld",job="a"}', value: 1 }
