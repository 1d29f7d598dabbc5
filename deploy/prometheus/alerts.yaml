# Conditions that an operator should know of, each with its section of the runbook.
#
# Give each cluster a scrape job whose name starts with "evener". Clusters that share a job need a label `cluster`.
groups:
  - name: evener
    rules:
      - alert: EvenerNoLeader
        expr: sum by (job, cluster) (evener_leader) < 1
        for: 15s
        labels: { severity: page }
        annotations:
          summary: there is no leader, so nothing can be written
          runbook: docs/operate/runbook.md#no-majority-is-left
      - alert: EvenerClusterVanished
        # Targets that leave service discovery have no `up`. Silence this for a day when you retire a cluster.
        expr: group by (job, cluster) (last_over_time(evener_leader[1d])) unless on (job, cluster) evener_leader
        for: 1m
        labels: { severity: page }
        annotations:
          summary: no node of this cluster reports metrics any more
          runbook: docs/operate/runbook.md#no-majority-is-left
      - alert: EvenerNoMetrics
        expr: absent(evener_leader)
        for: 5m
        labels: { severity: page }
        annotations:
          summary: no node of any cluster reports metrics
          runbook: docs/operate/runbook.md#monitor
      - alert: EvenerCritical
        expr: max by (job, cluster) (evener_health_verdict) == 2
        for: 5m
        labels: { severity: page }
        annotations:
          summary: the verdict is critical; `evener doctor` gives the remedy
          runbook: docs/operate/runbook.md#monitor
      - alert: EvenerFinding
        expr: max by (job, cluster, code) (evener_health_findings) > 0
        for: 15m
        labels: { severity: warn }
        annotations:
          summary: "the cluster reports {{ $labels.code }}; `evener doctor` gives the remedy"
          runbook: docs/operate/runbook.md#monitor
      - alert: EvenerMemberDown
        # Only the leader counts: a node that is cut off reports all others as down.
        expr: max by (job, cluster, member) (evener_member_up and on (job, cluster, instance) evener_leader == 1) == 0
        for: 2m
        labels: { severity: warn }
        annotations:
          summary: "the leader cannot reach {{ $labels.member }}"
          runbook: docs/operate/runbook.md#a-node-is-down
      - alert: EvenerNoFailureTolerated
        # Clusters of one or two members never tolerate one.
        expr: >-
          max by (job, cluster) (evener_failures_tolerated) == 0
          and count by (job, cluster) (group by (job, cluster, member) (evener_member_up)) > 2
        for: 10m
        labels: { severity: page }
        annotations:
          summary: the cluster stops if another voter fails
          runbook: docs/operate/runbook.md#a-node-is-down
      - alert: EvenerNodeDown
        expr: up{job=~"evener.*"} == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} does not answer; the others continue as long as they are a majority"
          runbook: docs/operate/runbook.md#a-node-is-down
      - alert: EvenerNodeBehind
        expr: >-
          max by (job, cluster) (evener_applied_index) - on (job, cluster) group_right() evener_applied_index > 10000
        for: 1m
        labels: { severity: warn }
        annotations:
          summary: "{{ $labels.instance }} lags behind the others in applying the log"
          runbook: docs/operate/runbook.md#a-node-is-down
      - alert: EvenerSegmentUnowned
        expr: max by (job, cluster, processor) (evener_segments_unowned) > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "segments of {{ $labels.processor }} have no owner"
          runbook: docs/operate/runbook.md#lag-grows
      - alert: EvenerSegmentStalled
        expr: max by (job, cluster, processor) (evener_segments_stalled) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "segments of {{ $labels.processor }} are stalled until an operator acts"
          runbook: docs/operate/runbook.md#a-segment-is-stalled-by-an-event
      - alert: EvenerLag
        expr: max by (job, cluster, processor) (evener_segment_lag_seconds) > 60
        for: 2m
        labels: { severity: warn }
        annotations:
          summary: "{{ $labels.processor }} is more than a minute behind"
          runbook: docs/operate/runbook.md#lag-grows
      - alert: EvenerSequenceDead
        expr: max by (job, cluster, processor) (evener_sequences_dead) > 0
        labels: { severity: warn }
        annotations:
          summary: "sequences of {{ $labels.processor }} wait for an operator"
          runbook: docs/operate/runbook.md#events-are-set-aside
      - alert: EvenerLimitNear
        expr: >-
          max by (job, cluster, processor) (evener_sequences_set_aside)
          >= on (job, cluster) group_left() 0.8 * max by (job, cluster) (evener_limit{limit="sequences_max"})
        labels: { severity: warn }
        annotations:
          summary: "the sequences that {{ $labels.processor }} has set aside near their limit, at which segments stall"
          runbook: docs/operate/runbook.md#events-are-set-aside
      - alert: EvenerDiskFull
        expr: max by (job, cluster, instance) (evener_disk_appends_refused) > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} refuses appends: a disk has reached its reserve"
          runbook: docs/operate/runbook.md#a-disk-is-nearly-full
      - alert: EvenerDiskLow
        expr: evener_disk_free_bytes < 3 * evener_disk_reserve_bytes
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: "the disk of {{ $labels.instance }} nears its reserve, at which appends are refused"
          runbook: docs/operate/runbook.md#a-disk-is-nearly-full
      - alert: EvenerDiskFillsUp
        expr: evener_disk_days_left < 7
        for: 30m
        labels: { severity: warn }
        annotations:
          summary: "the disk of {{ $labels.instance }} will be full within a week"
          runbook: docs/operate/runbook.md#a-disk-is-nearly-full
      - alert: EvenerBackupOld
        expr: time() - max by (job, cluster) (evener_backup_last_timestamp_seconds > 0) > 26 * 3600
        for: 15m
        labels: { severity: warn }
        annotations:
          summary: the last backup is more than a day old
          runbook: docs/operate/backup.md#schedule-backups
      - alert: EvenerLogDamaged
        expr: evener_damaged_chunks > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has damaged data that no other node has repaired"
          runbook: docs/operate/runbook.md#data-may-be-damaged
      - alert: EvenerLogStuck
        expr: increase(evener_log_lines_dropped_total[5m]) > 0
        labels: { severity: warn }
        annotations:
          summary: "{{ $labels.instance }} drops log lines: the reader of its stderr does not keep up"
          runbook: docs/operate/runbook.md#log-lines-are-dropped
      - alert: EvenerAppendSlow
        expr: histogram_quantile(0.99, sum by (job, cluster, le) (rate(evener_append_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: { severity: warn }
        annotations:
          summary: one append in a hundred takes longer than half a second
          runbook: docs/operate/runbook.md#appends-are-slow
      - alert: EvenerCertificateExpires
        expr: (evener_certificate_expiry_timestamp_seconds > 0) - time() < 3 * 86400
        for: 15m
        labels: { severity: warn }
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires within three days"
          runbook: docs/operate/runbook.md#a-certificate-is-about-to-expire
