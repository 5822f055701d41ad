# Alerts for a quorate cluster. Each one says what to do; docs/operations/deployment.md has the steps.
# Prometheus adds the labels job and instance. Give each cluster its own job.
groups:
  - name: quorate
    rules:
      - alert: QuorateMemberDown
        expr: up{job=~".*quorate.*"} == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          action: Start the member. If its data is lost, replace it. If it is no longer needed, remove it.

      - alert: QuorateClusterDown
        # No member responds, or service discovery has lost all of them.
        expr: |
          max by (job) (up{job=~".*quorate.*"}) == 0
            or group by (job) (last_over_time(up{job=~".*quorate.*"}[1d])) unless group by (job) (up{job=~".*quorate.*"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "no member of {{ $labels.job }} responds"
          action: Start the members. If they are running, check the network and their certificates.
          description: If the members respond to `quorate doctor`, check the service discovery of Prometheus.

      - alert: QuorateNoLeader
        expr: max by (job) (etcd_server_has_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no leader, so writes are unavailable"
          action: A quorum of members must be running and able to reach each other. First run the missing members again on their disks, with the last good release if they crash. That loses nothing. If the quorum is permanently lost, `quorate recover` restores a store that has the autopilot. Without it, see docs/operations/deployment.md#recover-from-quorum-loss

      - alert: QuorateStateHashMismatch
        expr: quorate_state_hash_mismatch > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a different state hash from the other members, so its data may differ"
          action: Stop the member, and keep a copy of its directory. Then replace the member, and start it with an empty directory.

      - alert: QuorateLeaderChanges
        # etcd's counter includes the leadership transfers of a rolling deploy.
        # `increase` extrapolates upwards, so two changes give 2 or more.
        expr: max by (job) (increase(quorate_unplanned_leader_changes_total[1h])) >= 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} had more than one unplanned leader change in the last hour"
          action: Check for members that crash or are killed, slow disks, packet loss, and members that are short of CPU time.

      - alert: QuorateSlowWrites
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(quorate_write_duration_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "p99 write latency is above 100 ms on {{ $labels.instance }}"
          action: Check the WAL fsync latency (QuorateHighFsyncDurations) and the CPU usage of the members.

      - alert: QuorateSecondCluster
        expr: max by (job) (quorate_autopilot_other_cluster_members) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the autopilot of {{ $labels.job }} has found another cluster with the same secret, so a lock may have two holders"
          action: Stop the replicas of one of the two clusters, and move their data directories away. If both are intended, give each its own secret.

      - alert: QuorateNoFailureTolerance
        expr: max by (job) (quorate_autopilot_failure_tolerance and quorate_autopilot_target_voters > 1) == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} tolerates no failure: it stops if one more voter fails"
          action: The autopilot needs three running replicas, each with its own name. Start those that are missing.

      - alert: QuorateNoZoneFailureTolerance
        expr: max by (job) (quorate_autopilot_zone_failure_tolerance and quorate_autopilot_failure_tolerance > 0) == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} stops if one of its zones fails"
          action: Run replicas in at least three zones.

      - alert: QuorateLeaseRenewalsFail
        expr: |
          sum by (job) (rate(quorate_lease_renewals_failed_total[5m]))
            / (sum by (job) (rate(etcd_debugging_lease_renewed_total[5m])) + sum by (job) (rate(quorate_lease_renewals_failed_total[5m])))
            > 0.001
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "more than 0.1 % of lease renewals fail in {{ $labels.job }}"
          action: Clients lose locks and sessions. Check the leader, and look for clients that renew too late.

      - alert: QuorateHighFsyncDurations
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "p99 WAL fsync latency is above 100 ms on {{ $labels.instance }}"
          action: Give the member a faster disk, or a dedicated one.

      - alert: QuorateDatabaseQuotaLowSpace
        expr: |
          etcd_mvcc_db_total_size_in_use_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.8
            or etcd_debugging_server_alarms{alarm_type="NOSPACE"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has used more than 80 % of its quota"
          action: Delete keys and compact, or raise quotaBackendBytes. A full store rejects writes. `quorate tree` shows which keys there are. If queues have filled the store, remove jobs with `quorate queue clear`, the held ones first.

      - alert: QuorateApplyStalled
        expr: quorate_apply_lag_seconds > 5
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "a committed write has waited more than 5 s to be applied on {{ $labels.instance }}, so other requests wait too"
          action: Look for a client that deletes very many keys, or sends large transactions, and for a slow disk. A restart does not help, because the member replays the same log.

      - alert: QuorateIndexMemoryHigh
        expr: quorate_index_memory_bytes / (quorate_index_memory_quota_bytes > 0) > 0.8
        labels: { severity: critical }
        annotations:
          summary: "the data uses more than 80 % of its memory quota on {{ $labels.instance }}"
          action: Delete keys and compact, or give the member more memory. At the limit it rejects writes. `quorate tree` shows which keys there are. If queues have filled the store, remove jobs with `quorate queue clear`, the held ones first.

      - alert: QuorateEventLoopLag
        expr: quorate_event_loop_delay_p99_seconds > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the event loop of {{ $labels.instance }} lags by more than 100 ms"
          action: Give the member a dedicated CPU core. If it is embedded in your application, use the option `thread`.

      - alert: QuorateFileDescriptorsLow
        expr: process_open_fds{job=~".*quorate.*"} / process_max_fds > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has used more than 80 % of its file descriptors"
          action: Raise the limit (ulimit -n, LimitNOFILE), or look for applications that open a client for each request.

      - alert: QuorateMemberBehind
        # Revisions, not log entries: one entry may hold thousands of writes.
        expr: max by (job) (etcd_debugging_mvcc_current_revision) - on (job) group_right () etcd_debugging_mvcc_current_revision > 5000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is more than 5,000 revisions behind"
          action: Check its disk, its CPU usage and its network.

      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the certificate that {{ $labels.instance }} presents to {{ $labels.shown_to }} expires within 14 days"
          action: Run `quorate certs init` again and copy the directories. No restart is needed.

      - alert: QuorateBackupsFail
        expr: quorate_backup_failures >= 3
        labels: { severity: warning }
        annotations:
          summary: "the automatic backups of {{ $labels.instance }} keep failing"
          action: Its log says why. Check that the backup target is reachable, has space, and accepts the credentials.

      - alert: QuorateNoBackup
        # A restart resets this metric, so take its maximum over a day. A new cluster has a day for its first backup.
        expr: |
          time() - max by (job) (max_over_time(quorate_last_backup_timestamp_seconds[1d])) > 86400
            and on (job) group by (job) (quorate_last_backup_timestamp_seconds offset 1d)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has had no backup for a day"
          action: Run `systemctl status quorate-backup` to see why. If authentication is enabled, the backup needs a user with the root role.

      - alert: QuorateDiskFull
        expr: quorate_disk_free_bytes < 1e9
        labels: { severity: critical }
        annotations:
          summary: "less than 1 GB is left on the disk of {{ $labels.instance }}"
          action: Remove other files, or move the member to a larger disk. Without space the member stops.

      - alert: QuorateClockSkew
        expr: |
          max by (job) (quorate_clock_seconds - timestamp(quorate_clock_seconds))
            - min by (job) (quorate_clock_seconds - timestamp(quorate_clock_seconds)) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the clocks of {{ $labels.job }} differ by more than a second"
          action: Synchronize the clock of each machine with NTP. Locks do not depend on it, but certificates, logs, due jobs, rate limits and the age of a stop do.
