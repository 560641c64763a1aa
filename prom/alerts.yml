# Alerts for a rebase queue. They need Metrics.OnEvent in the processes that run workers, and a
# Collector in at least one process. All Collectors report the same values, so the rules use max.
# They keep the labels queue and node, so that no queue or node hides another. Both are optional: queue is
# the name of the schema (see README.md), and only the metrics of a cluster have node.
#
# Only the first two alerts are critical: the verdict is "act", or there is no verdict. The others are
# warnings that name causes. Their limits are suggestions.
#
# Scrapes fail when the database is in trouble. The rules therefore read ranges, so that a failed scrape
# neither resolves an alert nor restarts its "for". A finding stays in its range for 3 minutes after
# its end, so its "for" must be longer than that. Scrape at least once a minute.
groups:
  - name: rebase
    rules:
      - alert: RebaseActNow
        # The verdict has its own delays, so this rule adds none.
        expr: max by (job, queue, node) (max_over_time(rebase_verdict[5m])) == 3
        labels: {severity: critical}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}The queue of {{ $labels.job }} needs an operator now.'
          description: 'Run "rebase health{{ with $labels.queue }} --schema {{ . }}{{ end }}". It names the affected jobs, the cause and the repair.'

      - alert: RebaseNoVerdict
        # The three cases: no Collector can read the queue, one service or queue has vanished, and all have vanished.
        # The second "unless" matches only series without the label queue, so a service can add the label without an alert.
        # The range and "for" add up to the range of RebaseActNow, so this alert begins when that one ends.
        expr: |
          max by (job, queue, node) (max_over_time(rebase_up[3m])) == 0
          or (
            max by (job, queue) (max_over_time(rebase_up[1h])) unless max by (job, queue) (max_over_time(rebase_up[3m]))
            unless max by (job) (max_over_time(rebase_up[3m]))
          )
          or absent_over_time(rebase_up[55m])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}The state of the queue is unknown.'
          description: 'The database is down, locked or too slow, or no Collector is scraped. Run "rebase health{{ with $labels.queue }} --schema {{ . }}{{ end }}".'

      - alert: RebaseJobsLate
        expr: max by (job, queue, node, task) (last_over_time(rebase_findings{kind=~"behind|stalled|locked|lane-full|task-full|hold", level="act"}[3m]))
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Jobs of task {{ $labels.task }} stand still, or have waited for too long.'
          description: 'They wait for a slot, a rate, a priority, their turn or other jobs. The verdict names the reason. If the task may wait this long, set its StartWithin.'

      - alert: RebaseJobsFail
        expr: |
          max by (job, queue, node, task) (last_over_time(rebase_findings{kind=~"dead-letters|retries|endpoint", level="act"}[3m]))
          or max by (job, queue, node, task) (last_over_time(rebase_findings{kind="cancelled"}[3m]))
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}A large share of the jobs of task {{ $labels.task }} fails.'
          description: 'Many jobs have failed for good, were cancelled, or wait for retries. The verdict names the error.'

      - alert: RebaseJobsDoNotEnd
        expr: max by (job, queue, node, task) (last_over_time(rebase_findings{kind=~"looping|unreceived"}[3m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Jobs of task {{ $labels.task }} make no progress.'
          description: 'They run again and again, or await one signal and were sent another. The verdict names a job.'

      - alert: RebaseJobsStopped
        expr: max by (job, queue, node, task) (last_over_time(rebase_findings{kind="stopped", level="act"}[3m]))
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Jobs of task {{ $labels.task }} have stopped.'
          description: 'The code does not fit their stored steps, its Version is too low, or it lacks a key. Their errors name the repair.'

      - alert: RebaseScheduleFailed
        expr: max by (job, queue, node, task) (last_over_time(rebase_findings{kind=~"schedule-failed"}[3m]))
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}The last run of a schedule of task {{ $labels.task }} has failed.'
          description: 'Its next slot is more than an hour later. Fix the cause, and run the job that the verdict names again.'

      - alert: RebaseOldestReadyJobTooOld
        # Jobs of a paused task wait on purpose. So do jobs that wait for a rate, a limit or a
        # hold. For a task with any of these, the verdict determines whether its jobs are too late.
        # A task with StartWithin may wait for that time. Only the finding lane-full shows a LaneConcurrency,
        # and RebaseLimitTooLow reports it.
        expr: |
          max by (job, queue, node, task) (last_over_time(rebase_jobs_oldest_ready_age_seconds[3m])) > 300
          unless max by (job, queue, node, task) (last_over_time(rebase_task_paused[3m])) == 1
          unless max by (job, queue, node, task) (last_over_time(rebase_task_start_within_seconds[3m])) > max by (job, queue, node, task) (last_over_time(rebase_task_late_seconds[3m]))
          unless (
            max by (job, queue, node, task) (last_over_time(rebase_task_limits[3m])) > 0
            unless max by (job, queue, node, task) (last_over_time(rebase_findings{kind=~"behind|stalled|locked|hung", level="act"}[3m]))
          )
          unless max by (job, queue, node, task) (last_over_time(rebase_findings{kind="lane-full"}[3m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}The oldest due job of task {{ $labels.task }} has been waiting for {{ $value | humanizeDuration }}.'
          description: 'There are too few slots, the handlers have become slower, or no worker serves the task. "rebase show ID{{ with $labels.queue }} --schema {{ . }}{{ end }}" reports the reason for a single job.'

      - alert: RebaseDeadLettersGrow
        # Counts would miss dead letters: a counter can begin at 1, and retention lowers the gauge.
        expr: min by (job, queue, node, task) (last_over_time(rebase_dead_letter_age_seconds[3m])) < 900
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Task {{ $labels.task }} has new dead letters from the last 15 minutes.'
          description: 'These jobs have failed for good. Their last_error contains the cause. Fix it, then run them again with "rebase redrive{{ with $labels.queue }} --schema {{ . }}{{ end }}".'

      - alert: RebaseTaskUnserved
        expr: |
          max by (job, queue, node, task) (last_over_time(rebase_task_unserved[3m])) == 1
          unless max by (job, queue, node, task) (last_over_time(rebase_task_start_within_seconds[3m])) > max by (job, queue, node, task) (last_over_time(rebase_task_late_seconds[3m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Jobs of task {{ $labels.task }} are due, and no live worker serves the task.'
          description: 'The code that enqueues the jobs contains a wrong task name, or the service that handles the task is not running.'

      - alert: RebaseNothingStarts
        # The workers can have another job label than the Collector, so only the task connects their series,
        # and the queue and the node if the counters have those labels. Without these labels, the alert fires only
        # if no job of the task starts in any queue or on any node.
        # A counter appears with the first event of its task. So a new counter counts with its whole value,
        # and the last case uses the gauges for a task that has no counter.
        expr: |
          max by (job, queue, node, task) (last_over_time(rebase_jobs_ready[3m])) > 0
          and max by (job, queue, node, task) (last_over_time(rebase_task_workers[3m])) > 0
          and (
            max by (job, queue, node, task) (last_over_time(rebase_jobs_ready[3m])) and on (task) sum by (task) (
              last_over_time(rebase_jobs_claimed_total[15m]) unless last_over_time(rebase_jobs_claimed_total[15m] offset 15m) or increase(rebase_jobs_claimed_total[15m])
            ) == 0
            or max by (job, queue, node, task) (last_over_time(rebase_jobs_ready[3m])) and on (node, task) sum by (node, task) (
              last_over_time(rebase_jobs_claimed_total[15m]) unless last_over_time(rebase_jobs_claimed_total[15m] offset 15m) or increase(rebase_jobs_claimed_total[15m])
            ) == 0
            or max by (job, queue, node, task) (last_over_time(rebase_jobs_ready[3m])) and on (queue, task) sum by (queue, task) (
              last_over_time(rebase_jobs_claimed_total[15m]) unless last_over_time(rebase_jobs_claimed_total[15m] offset 15m) or increase(rebase_jobs_claimed_total[15m])
            ) == 0
            or max by (job, queue, node, task) (last_over_time(rebase_jobs_ready[3m])) and on (queue, node, task) sum by (queue, node, task) (
              last_over_time(rebase_jobs_claimed_total[15m]) unless last_over_time(rebase_jobs_claimed_total[15m] offset 15m) or increase(rebase_jobs_claimed_total[15m])
            ) == 0
            or max by (job, queue, node, task) (last_over_time(rebase_jobs_oldest_ready_age_seconds[3m])) > 900
              and max by (job, queue, node, task) (max_over_time(rebase_jobs_running[15m]) + max_over_time(rebase_jobs_claimed_ahead[15m])) == 0
              unless on (task) last_over_time(rebase_jobs_claimed_total[15m])
          )
          unless max by (job, queue, node, task) (last_over_time(rebase_task_paused[3m])) == 1
          unless max by (job, queue, node, task) (last_over_time(rebase_task_start_within_seconds[3m])) > max by (job, queue, node, task) (last_over_time(rebase_task_late_seconds[3m]))
          unless (
            max by (job, queue, node, task) (last_over_time(rebase_task_limits[3m])) > 0
            unless max by (job, queue, node, task) (last_over_time(rebase_findings{kind=~"behind|stalled|locked|hung", level="act"}[3m]))
          )
          unless max by (job, queue, node, task) (last_over_time(rebase_findings{kind="lane-full"}[3m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Jobs of task {{ $labels.task }} are due, and no job of the task has started for 15 minutes.'
          description: 'The task has live workers. Handlers that hang, or jobs of other tasks, occupy their slots.'

      - alert: RebaseJobsHang
        expr: max by (job, queue, node, task) (last_over_time(rebase_findings{kind="hung", level="act"}[3m]))
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Jobs of task {{ $labels.task }} have neither ended nor reported progress for 15 minutes, and other jobs wait for their slots.'
          description: 'Find out what the handlers wait for: "rebase list --status running{{ with $labels.queue }} --schema {{ . }}{{ end }}". A handler that needs this long should call SetProgress.'

      - alert: RebaseNoWorker
        expr: max by (job, queue, node) (last_over_time(rebase_findings{kind="no-worker", level="act"}[3m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}No worker is alive, and jobs or schedules wait.'
          description: 'The processes that run workers have ended, or cannot reach the database.'

      - alert: RebaseClaimsRejected
        expr: max by (job, queue, node, task) (last_over_time(rebase_findings{kind="rejected"}[3m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}The database does not let jobs of task {{ $labels.task }} start.'
          description: 'A constraint, an index or a trigger that was added to {{ or $labels.queue "rebase" }}.jobs is the cause. The verdict contains the error.'

      - alert: RebaseSequenceBlocked
        expr: max by (job, queue, node, task) (last_over_time(rebase_task_blocked_sequences[3m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Dead letters of task {{ $labels.task }} block sequences.'
          description: 'The later jobs of these sequences wait until you repair the dead letter. The verdict names it.'

      - alert: RebaseDependencyFailed
        expr: max by (job, queue, node, task) (last_over_time(rebase_findings{kind="dependency-failed"}[3m]))
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Jobs wait for a dead letter of task {{ $labels.task }}.'
          description: 'Jobs with After wait until you retry the dead letter. The verdict names it.'

      - alert: RebaseParkedJobsNotReleased
        expr: max by (job, queue, node) (last_over_time(rebase_findings{kind="not-released"}[3m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}No worker makes parked jobs due.'
          description: 'Parents, sequences, dependencies and signals need one worker of the current release, for any task.'

      - alert: RebaseScheduleStopped
        expr: max by (job, queue, node, kind) (last_over_time(rebase_findings{kind=~"schedule-late|schedule-halted|schedule-blocked", level="act"}[3m]))
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}A schedule makes no jobs: {{ $labels.kind }}.'
          description: 'No worker declares it, it is not valid, or it has NoOverlap and its last job does not end. The verdict names the schedule.'

      - alert: RebaseSlotsMissed
        # A service that is down misses slots and also has no metrics. The rule then uses the value from before the gap.
        expr: |
          max by (job, queue, node) (last_over_time(rebase_schedule_missed_slots[3m])) - (
            max by (job, queue, node) (last_over_time(rebase_schedule_missed_slots[3m] offset 15m))
            or max by (job, queue, node) (last_over_time(rebase_schedule_missed_slots[1d] offset 15m))
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Schedules have recently missed {{ $value }} slots.'
          description: 'No worker was running at that time, or the last job of a schedule with NoOverlap had not ended. "rebase schedules{{ with $labels.queue }} --schema {{ . }}{{ end }}" shows the counts.'

      - alert: RebaseOnHold
        expr: max by (job, queue, node, task) (last_over_time(rebase_task_holds[3m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Jobs of task {{ $labels.task }} have been on hold for 15 minutes.'
          description: 'A service refuses calls, and handlers return RateLimited. The verdict names the lane, the end and the error.'

      - alert: RebaseRetriesPileUp
        expr: max by (job, queue, node, task) (last_over_time(rebase_findings{kind=~"retries|endpoint"}[3m]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Jobs of task {{ $labels.task }} fail and wait for retries.'
          description: 'The cause can be a service, an endpoint of webhooks, a lock or one bad worker. The verdict names the error and the runbook.'

      - alert: RebaseLimitTooLow
        expr: max by (job, queue, node, task) (last_over_time(rebase_findings{kind=~"lane-full|task-full"}[3m]))
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Jobs of task {{ $labels.task }} have been waiting for a limit of slots for 30 minutes.'
          description: 'The task or one of its lanes is at its limit. The verdict names the lane.'

      - alert: RebasePausedForADay
        expr: max by (job, queue, node, task) (last_over_time(rebase_findings{kind=~"task-paused|lane-paused|schedule-paused"}[3m]))
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}{{ with $labels.task }}Task {{ . }} or one of its lanes{{ else }}A schedule{{ end }} has been paused for a day.'
          description: 'Resume it if the reason for the pause is gone.'

      - alert: RebaseNoJobsArrive
        expr: max by (job, queue, node, task) (last_over_time(rebase_findings{kind="no-jobs"}[3m]))
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Task {{ $labels.task }} gets no more jobs.'
          description: 'It had jobs around the clock. Check the service that enqueues them.'

      - alert: RebaseWorkerSilent
        expr: max by (job, queue, node) (last_over_time(rebase_findings{kind="worker-silent"}[3m]))
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}A worker holds jobs and sends no heartbeat.'
          description: 'Its process was killed, or cannot reach the database. Other workers take the jobs back when the lease ends.'

      - alert: RebasePoolStuck
        expr: max by (job, queue, node) (last_over_time(rebase_findings{kind="stuck-pool"}[3m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}The pool of a worker is stuck.'
          description: 'All its connections are in use, and none is released. Search the code for a query on the pool inside a transaction.'

      - alert: RebaseVerdictIncomplete
        expr: max by (job, queue, node) (last_over_time(rebase_findings{kind="unchecked"}[3m]))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Not everything in the queue can be checked.'
          description: 'The database is too slow for the Timeout of the Collector, a statement fails, or too many lanes are due. Alerts that use the verdict may not fire.'

      - alert: RebaseReplacementsWait
        # While a job is running, one enqueue with its key waits for its end. Workers take over the
        # others within seconds. If they do not, the number of enqueues never falls.
        expr: |
          max by (job, queue, node, task) (last_over_time(rebase_task_replacements[3m]))
            > max by (job, queue, node, task) (last_over_time(rebase_jobs_running[3m])) + max by (job, queue, node, task) (last_over_time(rebase_jobs_claimed_ahead[3m]))
          and max by (job, queue, node, task) (resets(rebase_task_replacements[5m])) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}{{ $value }} enqueues of task {{ $labels.task }} with Replace or Debounce are waiting, and workers do not take them over.'
          description: 'No worker is running, or the database rejects the change of a job.'

      - alert: RebaseHandlersAbandoned
        expr: max by (job, queue, node) (last_over_time(rebase_abandoned_handlers[3m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}{{ $value }} handlers are still running after their attempts have ended.'
          description: 'These handlers ignore their context. They keep their memory and connections until the process restarts.'

      - alert: RebaseLeasesExpire
        # The successor of a killed process can have new labels, and its series begins with the higher value.
        expr: |
          max by (job, queue, node) (increase(rebase_lease_expirations_total[30m])) > 0
          or max by (job, queue, node) (last_over_time(rebase_lease_expirations_total[3m])) > max by (job, queue, node) (last_over_time(rebase_lease_expirations_total[1d] offset 30m))
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}Jobs were taken back from workers that stopped renewing their leases.'
          description: 'Processes were killed, for example because they used too much memory, or could not reach the database. A handler may also have outlasted a shutdown. The history of a job that kills its process contains the outcome "crashed".'

      - alert: RebaseHorizonHeld
        expr: max by (job, queue, node) (last_over_time(rebase_horizon_age_seconds[3m])) > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}The oldest snapshot in the database is {{ $value | humanizeDuration }} old.'
          description: 'Vacuum cannot remove row versions that are newer, so the tables of the queue grow. "rebase stats{{ with $labels.queue }} --schema {{ . }}{{ end }}" names the holder of the snapshot.'

      - alert: RebaseNotificationQueueFills
        expr: max by (job, queue, node) (last_over_time(rebase_notification_queue_usage_ratio[3m])) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}The notification queue of the server is {{ $value | humanizePercentage }} full.'
          description: 'A session that listens has an open transaction. When the queue is full, enqueues fail.'

      - alert: RebaseLockWaits
        expr: max by (job, queue, node) (last_over_time(rebase_lock_waits[3m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}{{ $value }} sessions that use the tables of the queue are waiting for a lock.'
          description: 'A migration that locks a table is the usual cause.'

      - alert: RebaseScrapeFailing
        expr: max by (job, queue, node) (last_over_time(rebase_up[3m])) == 0 unless max by (job, queue, node) (last_over_time(rebase_node_up[3m])) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}{{ with $labels.node }}Node {{ . }}: {{ end }}No process of {{ $labels.job }} can read the state of the queue.'
          description: 'Queue.Stats fails. Until it works again, the other alerts for this queue do not fire. If a table is locked, "rebase health{{ with $labels.queue }} --schema {{ . }}{{ end }}" names the holder.'

      - alert: RebaseMetricsAbsent
        expr: absent(rebase_up)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Prometheus does not receive the metrics of the queue.'
          description: 'No Collector is scraped, so the other alerts do not fire.'

      - alert: RebaseNodeDown
        expr: max by (job, queue, node) (last_over_time(rebase_node_up[3m])) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}No process of {{ $labels.job }} can reach node {{ $labels.node }}.'
          description: 'Its jobs wait, and enqueues on it fail. The other nodes continue. "rebase nodes" shows the error.'

      - alert: RebaseNodeNeedsAttention
        expr: min by (job, queue, node, state) (last_over_time(rebase_node_problem[3m])) == 1 unless on (job, queue, node) max by (job, queue, node) (last_over_time(rebase_node_up[3m])) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}Node {{ $labels.node }} is {{ $labels.state }}, and needs an operator.'
          description: 'It is not migrated, or jobs are left on it. "rebase nodes" shows the next step.'

      - alert: RebaseNodesUnknown
        expr: max by (job, queue) (last_over_time(rebase_cluster_up[3m])) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ with $labels.queue }}Queue {{ . }}: {{ end }}No process of {{ $labels.job }} can read the list of nodes.'
          description: 'The coordinator or the first node does not answer. Added and removed nodes are not noticed.'
