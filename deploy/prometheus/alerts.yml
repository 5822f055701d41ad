# Alerts for a quorate cluster. Each one names what to do; docs/operations/deployment.md has the steps.
# The labels job and instance are Prometheus's own: give each cluster a job of its own.
groups:
  - name: quorate
    rules:
      - alert: QuorateMemberDown
        expr: up{job=~".*quorate.*"} == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: Start the member. If its data is lost, replace it. If nobody needs it, remove it.

      - alert: QuorateClusterDown
        # The members do not answer, or Prometheus has not known any of them for a while.
        expr: |
          max by (job) (up{job=~".*quorate.*"}) == 0
            or group by (job) (last_over_time(up{job=~".*quorate.*"}[1d])) unless group by (job) (up{job=~".*quorate.*"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "no member of {{ $labels.job }} answers"
          action: Start the members. If they run, look at the network and their certificates.
          description: If the members answer `quorate doctor`, look at how Prometheus finds them.

      - alert: QuorateNoLeader
        expr: max by (job) (etcd_server_has_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no leader: nobody can write"
          action: Start the members that are down. A majority has to run, and its members have to reach each other. If most are lost for good, see docs/operations/deployment.md#recover-from-quorum-loss

      - alert: QuorateStateHashMismatch
        expr: quorate_state_hash_mismatch > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has another state hash than the other members, so its data may differ"
          action: Stop the member, and keep a copy of its directory. Then replace the member, and start it with an empty directory.

      - alert: QuorateLeaderChanges
        # `increase` counts a little more than there was, so two changes are 2 or more.
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total[1h])) >= 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} changed its leader more than once in an hour"
          action: An upgrade does this too. Otherwise look for slow disks, lost packets, and members that are short of processor time.

      - alert: QuorateSlowWrites
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(quorate_write_duration_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "one write in a hundred takes more than 100 ms at {{ $labels.instance }}"
          action: Compare the time of log writes (QuorateHighFsyncDurations) and the processor time of the members.

      - alert: QuorateLeaseRenewalsFail
        expr: |
          sum by (job) (rate(quorate_lease_renewals_failed_total[5m]))
            / (sum by (job) (rate(etcd_debugging_lease_renewed_total[5m])) + sum by (job) (rate(quorate_lease_renewals_failed_total[5m])))
            > 0.001
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "more than one lease renewal in a thousand fails in {{ $labels.job }}"
          action: Clients lose locks and sessions. Look at the leader, and for clients that renew too late.

      - alert: QuorateHighFsyncDurations
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "log writes take more than 100 ms at {{ $labels.instance }}"
          action: Give the member a faster disk, or one that it shares with nobody.

      - alert: QuorateDatabaseQuotaLowSpace
        expr: |
          etcd_mvcc_db_total_size_in_use_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.8
            or etcd_debugging_server_alarms{alarm_type="NOSPACE"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has used more than 80 % of its quota"
          action: Delete keys and compact, or raise quotaBackendBytes. A full store refuses writes.

      - alert: QuorateApplyStalled
        expr: quorate_apply_lag_seconds > 5
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "a committed write has waited more than 5 s to be applied at {{ $labels.instance }}, so other requests wait too"
          action: Look for a client that deletes very many keys, or sends large transactions, and for a slow disk. A restart does not help, because the member applies the same log again.

      - alert: QuorateIndexMemoryHigh
        expr: quorate_index_memory_bytes / (quorate_index_memory_quota_bytes > 0) > 0.8
        labels: { severity: critical }
        annotations:
          summary: "the names and revisions of keys take more than 80 % of the memory that they may take at {{ $labels.instance }}"
          action: Delete keys and compact, or give the member more memory. At the limit it refuses writes.

      - alert: QuorateEventLoopLag
        expr: quorate_event_loop_delay_p99_seconds > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the event loop of {{ $labels.instance }} is late by more than 100 ms"
          action: Give the member a processor of its own. If it runs within your program, move long work to a worker thread.

      - alert: QuorateFileDescriptorsLow
        expr: process_open_fds{job=~".*quorate.*"} / process_max_fds > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has few files and sockets left"
          action: Raise the limit (ulimit -n, LimitNOFILE), or look for programs that open a client for each request.

      - alert: QuorateMemberBehind
        # Revisions, not log entries: one entry may hold thousands of writes.
        expr: max by (job) (etcd_debugging_mvcc_current_revision) - on (job) group_right () etcd_debugging_mvcc_current_revision > 5000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is more than 5,000 revisions behind"
          action: Look at its disk, its processor time and its network.

      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the certificate that {{ $labels.instance }} shows to {{ $labels.shown_to }} ends within 14 days"
          action: Run `quorate certs init` again and copy the folders. Nothing has to restart.

      - alert: QuorateNoBackup
        # Members forget the time when they restart, so Prometheus looks for it. A new cluster has a day for its first backup.
        expr: |
          time() - max by (job) (max_over_time(quorate_last_backup_timestamp_seconds[1d])) > 86400
            and on (job) group by (job) (quorate_last_backup_timestamp_seconds offset 1d)
        labels: { severity: warning }
        annotations:
          summary: "nobody has saved a backup of {{ $labels.job }} for a day"
          action: Run `systemctl status quorate-backup` to see why. If the cluster has users, the backup needs one with the role root.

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
          action: Let each machine set its clock by the network. Locks and leases do not depend on it, but certificates and logs do.
