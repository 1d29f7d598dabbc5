# Conditions that an operator should know of, each with its section of the runbook.
groups:
  - name: evener
    rules:
      - alert: EvenerNoLeader
        expr: sum(evener_leader) < 1
        for: 15s
        labels: { severity: page }
        annotations:
          summary: there is no leader, so nothing can be written
          runbook: docs/operations.md#no-majority-is-left
      - alert: EvenerNodeDown
        # The job of the scrape configuration that has these nodes.
        expr: up{job="evener"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} does not answer; the others continue as long as they are a majority"
          runbook: docs/operations.md#a-node-is-down
      - alert: EvenerNodeBehind
        expr: max(evener_applied_index) - on() group_right() evener_applied_index > 10000
        for: 1m
        labels: { severity: warn }
        annotations:
          summary: "{{ $labels.instance }} lags behind the others in applying the log"
          runbook: docs/operations.md#a-node-is-down
      - alert: EvenerSegmentUnowned
        expr: max by (processor) (evener_segments_unowned) > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "segments of {{ $labels.processor }} have no owner"
          runbook: docs/operations.md#lag-grows
      - alert: EvenerSegmentStalled
        expr: max by (processor) (evener_segments_stalled) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "segments of {{ $labels.processor }} are stalled until an operator acts"
          runbook: docs/operations.md#a-segment-is-stalled-by-an-event
      - alert: EvenerLag
        expr: max by (processor) (evener_segment_lag_seconds) > 60
        for: 2m
        labels: { severity: warn }
        annotations:
          summary: "{{ $labels.processor }} is more than a minute behind"
          runbook: docs/operations.md#lag-grows
      - alert: EvenerSequenceDead
        expr: max by (processor) (evener_sequences_dead) > 0
        labels: { severity: warn }
        annotations:
          summary: "sequences of {{ $labels.processor }} wait for an operator"
          runbook: docs/operations.md#events-are-set-aside
      - alert: EvenerLimitNear
        expr: >-
          max by (processor) (evener_sequences_set_aside) >= 0.8 * scalar(max(evener_limit{limit="sequences_max"}))
        labels: { severity: warn }
        annotations:
          summary: "the sequences that {{ $labels.processor }} has set aside near their limit, at which segments stall"
          runbook: docs/operations.md#events-are-set-aside
      - alert: EvenerDiskFull
        expr: max by (instance) (evener_disk_appends_refused) > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} refuses appends: a disk has reached its reserve"
          runbook: docs/operations.md#a-disk-is-nearly-full
      - alert: EvenerDiskLow
        expr: evener_disk_free_bytes < 3 * evener_disk_reserve_bytes
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "the disk of {{ $labels.instance }} nears its reserve, at which appends are refused"
          runbook: docs/operations.md#a-disk-is-nearly-full
      - alert: EvenerLogDamaged
        expr: evener_damaged_chunks > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has damaged data that no other node has repaired"
          runbook: docs/operations.md#data-may-be-damaged
      - alert: EvenerLogStuck
        expr: increase(evener_log_lines_dropped_total[5m]) > 0
        labels: { severity: warn }
        annotations:
          summary: "{{ $labels.instance }} drops log lines: the reader of its stderr does not keep up"
          runbook: docs/operations.md#log-lines-are-dropped
      - alert: EvenerAppendSlow
        expr: histogram_quantile(0.99, sum by (le) (rate(evener_append_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: one append in a hundred takes longer than half a second
          runbook: docs/operations.md#appends-are-slow
      - alert: EvenerCertificateExpires
        expr: (evener_certificate_expiry_timestamp_seconds > 0) - time() < 3 * 86400
        for: 15m
        labels: { severity: warn }
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires within three days"
          runbook: docs/operations.md#a-certificate-is-about-to-expire
