# What somebody should hear of. "page": wake them; "ticket": it can wait until the morning.
#
# Checked by: promtool test rules alerts_test.yml

groups:
  - name: tidelog
    rules:
      - alert: TidelogBrokerDown
        expr: up{job="tidelog"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Broker {{ $labels.instance }} does not answer"
          description: >-
            The others go on as long as they are a majority. Look at its log, and start it again: it
            catches up by itself.

      - alert: TidelogBrokerNotReady
        expr: tidelog_ready == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "Broker {{ $labels.instance }} runs and serves no clients"
          description: "http://{{ $labels.instance }}/readyz says why."

      - alert: TidelogPartitionsWithoutLeader
        expr: max by (job) (tidelog_leaderless_partitions) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value }} partitions can be neither written nor read"
          description: >-
            A majority of their replicas is away. `tidelog cluster status` names them and the
            brokers that are missing.

      - alert: TidelogUnderReplicated
        expr: sum by (job) (tidelog_under_replicated_partitions) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} partitions have a replica that is not in sync"
          description: >-
            They work, and stand one failure less. Bring the broker back, or take it out of the
            cluster, so that others take its replicas.

      - alert: TidelogDiskFull
        expr: tidelog_disk_free_bytes < 2 * tidelog_disk_reserve_bytes
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanize1024 }}B are left on the data disk of {{ $labels.instance }}"
          description: >-
            Below disk.reserve.bytes producers are refused. Make room, or shorten the retention of
            the largest topics.

      - alert: TidelogDiskFilling
        expr: >-
          tidelog_disk_free_bytes < 0.2 * tidelog_disk_total_bytes
          or predict_linear(tidelog_disk_free_bytes[6h], 2 * 86400) < 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: "The data disk of {{ $labels.instance }} fills up"
          description: >-
            Less than a fifth of it is free, or at the pace of the last hours nothing will be in two
            days.

      - alert: TidelogDiskSlow
        expr: >-
          histogram_quantile(0.99,
            sum by (job, instance, le) (rate(tidelog_journal_sync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "One in a hundred syncs takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: >-
            No record is acknowledged before it is on the disk of a majority, so producers wait as
            long.

      - alert: TidelogLeadersUnsteady
        # The second line leaves out brokers that are new to Prometheus.
        expr: >-
          min_over_time(increase(tidelog_leader_changes_total[5m])[30m:5m]) > 0
          and tidelog_leader_changes_total offset 30m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has gained leaderships again and again for half an hour"
          description: >-
            Without restarts that means a network or a disk that stalls: the logs of the brokers
            name whom they miss.

      - alert: TidelogConsumerGroupFallsBehind
        expr: >-
          min_over_time(tidelog_consumer_group_lag[30m]) > 10000
          and deriv(tidelog_consumer_group_lag[30m]) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanize }} records behind, and more each minute"
          description: "`tidelog group describe {{ $labels.group }}` shows in which partitions."

      # A partition's count moves with its leadership, which increase() would take for a new loss.
      - record: tidelog:share_group_lost:sum
        expr: sum by (job, group, topic) (tidelog_share_group_completed_total{how="lost"})

      - alert: TidelogQueueJobsLost
        expr: >-
          tidelog:share_group_lost:sum
          - (max_over_time(tidelog:share_group_lost:sum[6h] offset 30m) or 0 * tidelog:share_group_lost:sum)
          > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanize }} jobs of {{ $labels.topic }} were deleted before {{ $labels.group }} processed them"
          description: >-
            Retention or DeleteRecords removed unprocessed records. Raise the topic's retention.ms and
            retention.bytes, and add workers. `tidelog queue describe {{ $labels.group }}` shows the backlog.

      - alert: TidelogDeadLetters
        expr: sum by (job, group, topic) (increase(tidelog_share_group_dead_letters_total[10m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Jobs of {{ $labels.topic }} were given up by {{ $labels.group }}"
          description: "Their dead letters say why; they can be sent back when it is mended."

      - alert: TidelogDeadLettersStuck
        expr: tidelog_share_group_dead_letters_waiting > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Dead letters of {{ $labels.group }} cannot be written"
          description: "`tidelog queue describe {{ $labels.group }}` says why."

      - alert: TidelogCertificateExpires
        expr: tidelog_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "The certificate of {{ $labels.listener }} on {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          description: "A new file counts within ten seconds, without a restart."

      - alert: TidelogAuditEventsLost
        expr: increase(tidelog_audit_events_lost_total[10m]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "The audit log of {{ $labels.instance }} lacks {{ $value | humanize }} events"
          description: "It could not be written: look at the disk and the rights of audit.log.file."

      - alert: TidelogTooFewOpenFiles
        expr: process_open_fds{job="tidelog"} > 0.8 * process_max_fds{job="tidelog"}
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize }} files and connections open, and may not open many more"
          description: "Raise the limit of its service (LimitNOFILE in systemd)."
