# `promtool test rules alerts.test.yaml`
rule_files: [alerts.yaml]
evaluation_interval: 15s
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
              runbook: docs/operations.md#a-node-is-down
      - eval_time: 3m
        alertname: EvenerSegmentStalled
        exp_alerts:
          - exp_labels: { severity: page, processor: totals }
            exp_annotations:
              summary: segments of totals are stalled until an operator acts
              runbook: docs/operations.md#a-segment-is-stalled-by-an-event
      - eval_time: 3m
        alertname: EvenerDiskFull
        exp_alerts:
          - exp_labels: { severity: page, instance: n1 }
            exp_annotations:
              summary: "n1 refuses appends: a disk has reached its reserve"
              runbook: docs/operations.md#a-disk-is-nearly-full
      - eval_time: 5m
        alertname: EvenerDiskLow
        exp_alerts:
          - exp_labels: { severity: warn, instance: n1 }
            exp_annotations:
              summary: the disk of n1 nears its reserve, at which appends are refused
              runbook: docs/operations.md#a-disk-is-nearly-full
      - eval_time: 3m
        alertname: EvenerNoLeader
        exp_alerts: []
