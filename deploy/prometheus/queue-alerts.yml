# Alerts for job queues. The application must serve `queueMetrics()`: see docs/operations/queues.md.
# Each of its replicas reports the same numbers, so the rules take the maximum.
groups:
  - name: quorate-queues
    rules:
      - alert: QuorateJobsFailed
        expr: max by (job, queue) (quorate_queue_jobs{state="failed"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.queue }} has {{ $value }} failed jobs"
          action: "`quorate queue failed` shows their errors. Fix the cause, and then retry or remove them."

      - alert: QuorateJobsWaitLong
        # A job of low priority is meant to wait for the others, so it gets an hour.
        expr: |
          max by (job, queue, priority) (quorate_queue_ready_age_seconds{priority!="low"}) > 600
            or max by (job, queue, priority) (quorate_queue_ready_age_seconds{priority="low"}) > 3600
        labels: { severity: warning }
        annotations:
          summary: "a job of {{ $labels.queue }} has waited {{ $value | humanizeDuration }} for a worker"
          action: Look for hung jobs with `quorate queue list --state running`, and for a full store. Otherwise add workers, or raise their concurrency.

      - alert: QuorateGroupBlocked
        expr: max by (job, queue) (quorate_queue_group_age_seconds) > 7200
        labels: { severity: warning }
        annotations:
          summary: "a group of {{ $labels.queue }} has had the same first job for two hours"
          action: The web UI shows that job and its error. So does `quorate queue list`, in the state delayed or running.

      - alert: QuorateJobsRetryLong
        # Only the workers count this, so they must serve `client.metrics()`.
        expr: sum by (job, queue) (increase(quorate_client_job_long_retries_total[2h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "a job of {{ $labels.queue }} is still retried six hours after its first failure"
          action: "`quorate queue list --state delayed` shows its error. Fix the cause, or let the function give up by `retryingMs`."

      - alert: QuorateScheduleOverdue
        # Only the processes that call `schedule` report this, so they must serve `client.metrics()`. The minimum,
        # because the others still add the ticks if one of them is cut off.
        expr: min by (job, queue, schedule) (quorate_client_schedule_overdue_seconds) > 900
        labels: { severity: warning }
        annotations:
          summary: "the schedule {{ $labels.schedule }} of {{ $labels.queue }} has missed its ticks for {{ $value | humanizeDuration }}"
          action: "`quorate queue list` shows whether its job fails or hangs. Otherwise the application's warnings say why no tick is added."

      - alert: QuorateJobsWithoutWorker
        # Without a worker, the new jobs of a group stay held, and those of a crashed worker stay running.
        expr: |
          max by (job, queue) (quorate_queue_jobs{state=~"ready|held|running"}) > 0
            and max by (job, queue) (quorate_queue_workers) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.queue }} has jobs, but no worker"
          action: Start a worker, and check the name of its queue. In a full store, a worker cannot register, so run `quorate doctor`.

      - alert: QuorateQueueUnreadable
        expr: max by (job, queue) (quorate_queue_up) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "no replica can read {{ $labels.queue }}, so its other alerts cannot fire"
          action: The application's warnings say why. Check the cluster with `quorate doctor`, and the permissions of the application's user.
