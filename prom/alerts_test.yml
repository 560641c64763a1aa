# promtool test rules alerts_test.yml
#
# For each alert, the tests contain a problem for which it fires, and similar harmless values for which it does not.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: an old ready job, a paused task, and a task with a rate
    interval: 1m
    input_series:
      - series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", instance="a", task="mail"}'
        values: '0+60x20'
      - series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", instance="b", task="mail"}'
        values: '0+60x20'
      - series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", instance="a", task="resting"}'
        values: '0+60x20'
      - series: 'rebase_task_paused{job="shop", instance="a", task="resting"}'
        values: '1x20'
      - series: 'rebase_task_paused{job="shop", instance="a", task="mail"}'
        values: '0x20'
      - series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", instance="a", task="limited"}'
        values: '0+60x20'
      - series: 'rebase_task_limits{job="shop", instance="a", task="limited"}'
        values: '1x20'
      - series: 'rebase_task_limits{job="shop", instance="a", task="mail"}'
        values: '0x20'
      - series: 'rebase_up{job="shop", instance="a"}'
        values: '1x20'
    alert_rule_test:
      - {eval_time: 10m, alertname: RebaseOldestReadyJobTooOld, exp_alerts: []}
      - eval_time: 12m
        alertname: RebaseOldestReadyJobTooOld
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: mail}
            exp_annotations:
              summary: 'The oldest due job of task mail has been waiting for 12m 0s.'
              description: 'There are too few slots, the handlers have become slower, or no worker serves the task. "rebase show ID" reports the reason for a single job.'

  - name: after a deploy, retention deletes three dead letters, and a new one follows
    interval: 1m
    input_series:
      - {series: 'rebase_dead_letters{job="shop", task="nightly"}', values: '3x26 0x2 1x30'}
      - {series: 'rebase_jobs_dead_total{job="shop", task="nightly"}', values: '_x30 1x30'}
      - {series: 'rebase_dead_letter_age_seconds{job="shop", task="nightly"}', values: '_x30 0+60x30'}
      - {series: 'rebase_dead_letter_age_seconds{job="shop", task="old"}', values: '7200+60x60'}
    alert_rule_test:
      - {eval_time: 28m, alertname: RebaseDeadLettersGrow, exp_alerts: []}
      - eval_time: 31m
        alertname: RebaseDeadLettersGrow
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: nightly}
            exp_annotations:
              summary: 'Task nightly has new dead letters from the last 15 minutes.'
              description: 'These jobs have failed for good. Their last_error contains the cause. Fix it, then run them again with "rebase redrive".'
      - {eval_time: 46m, alertname: RebaseDeadLettersGrow, exp_alerts: []}

  - name: a task without a worker
    interval: 1m
    input_series:
      - series: 'rebase_task_unserved{job="shop", instance="a", task="mial"}'
        values: '0x4 1x30'
      - series: 'rebase_task_unserved{job="shop", instance="a", task="mail"}'
        values: '1x8 0x30'
    alert_rule_test:
      - {eval_time: 14m, alertname: RebaseTaskUnserved, exp_alerts: []}
      - eval_time: 16m
        alertname: RebaseTaskUnserved
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: mial}
            exp_annotations:
              summary: 'Jobs of task mial are due, and no live worker serves the task.'
              description: 'The code that enqueues the jobs contains a wrong task name, or the service that handles the task is not running.'

  - name: workers that start nothing, that are busy, whose task is paused, and whose task has a limit
    interval: 1m
    input_series:
      - series: 'rebase_jobs_ready{job="shop", instance="a", task="stuck"}'
        values: '4x60'
      - series: 'rebase_task_workers{job="shop", instance="a", task="stuck"}'
        values: '2x60'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="a", task="stuck"}'
        values: '0+5x10 50x50'
      - series: 'rebase_jobs_ready{job="shop", instance="a", task="busy"}'
        values: '4x60'
      - series: 'rebase_task_workers{job="shop", instance="a", task="busy"}'
        values: '2x60'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="b", task="busy"}'
        values: '0+1x60'
      - series: 'rebase_jobs_ready{job="shop", instance="a", task="paused"}'
        values: '4x60'
      - series: 'rebase_task_workers{job="shop", instance="a", task="paused"}'
        values: '2x60'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="a", task="paused"}'
        values: '7x60'
      - series: 'rebase_task_paused{job="shop", instance="a", task="paused"}'
        values: '1x60'
      - series: 'rebase_jobs_ready{job="shop", instance="a", task="limited"}'
        values: '4x60'
      - series: 'rebase_task_workers{job="shop", instance="a", task="limited"}'
        values: '2x60'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="a", task="limited"}'
        values: '7x60'
      - series: 'rebase_task_limits{job="shop", instance="a", task="limited"}'
        values: '2x60'
    alert_rule_test:
      - {eval_time: 25m, alertname: RebaseNothingStarts, exp_alerts: []}
      - eval_time: 35m
        alertname: RebaseNothingStarts
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: stuck}
            exp_annotations:
              summary: 'Jobs of task stuck are due, and no job of the task has started for 15 minutes.'
              description: 'The task has live workers. Handlers that hang, or jobs of other tasks, occupy their slots.'

  - name: workers in another scrape job than the Collector, whose process also enqueues
    interval: 1m
    input_series:
      - series: 'rebase_jobs_ready{job="api", instance="a", task="stuck"}'
        values: '4x60'
      - series: 'rebase_task_workers{job="api", instance="a", task="stuck"}'
        values: '2x60'
      - series: 'rebase_jobs_claimed_total{job="api", instance="a", task="stuck"}'
        values: '0x60'
      - series: 'rebase_jobs_claimed_total{job="workers", instance="b", task="stuck"}'
        values: '0+5x10 50x50'
      - series: 'rebase_jobs_ready{job="api", instance="a", task="busy"}'
        values: '4x60'
      - series: 'rebase_task_workers{job="api", instance="a", task="busy"}'
        values: '2x60'
      - series: 'rebase_jobs_claimed_total{job="api", instance="a", task="busy"}'
        values: '0x60'
      - series: 'rebase_jobs_claimed_total{job="workers", instance="b", task="busy"}'
        values: '0+1x60'
    alert_rule_test:
      - {eval_time: 25m, alertname: RebaseNothingStarts, exp_alerts: []}
      - eval_time: 35m
        alertname: RebaseNothingStarts
        exp_alerts:
          - exp_labels: {severity: warning, job: api, task: stuck}
            exp_annotations:
              summary: 'Jobs of task stuck are due, and no job of the task has started for 15 minutes.'
              description: 'The task has live workers. Handlers that hang, or jobs of other tasks, occupy their slots.'

  - name: enqueues that no worker takes over, that wait for running jobs, and that are taken over steadily
    interval: 1m
    input_series:
      - series: 'rebase_task_replacements{job="shop", instance="a", task="stuck"}'
        values: '0x5 3x30'
      - series: 'rebase_jobs_running{job="shop", instance="a", task="stuck"}'
        values: '1x40'
      - series: 'rebase_jobs_claimed_ahead{job="shop", instance="a", task="stuck"}'
        values: '0x40'
      - series: 'rebase_task_replacements{job="shop", instance="a", task="running"}'
        values: '2x40'
      - series: 'rebase_jobs_running{job="shop", instance="a", task="running"}'
        values: '2x40'
      - series: 'rebase_jobs_claimed_ahead{job="shop", instance="a", task="running"}'
        values: '0x40'
      - series: 'rebase_task_replacements{job="shop", instance="a", task="steady"}'
        values: '9 7 8 9 6 9 7 8 9 6 9 7 8 9 6 9 7 8 9 6 9 7 8 9 6'
      - series: 'rebase_jobs_running{job="shop", instance="a", task="steady"}'
        values: '1x40'
      - series: 'rebase_jobs_claimed_ahead{job="shop", instance="a", task="steady"}'
        values: '0x40'
    alert_rule_test:
      - {eval_time: 10m, alertname: RebaseReplacementsWait, exp_alerts: []}
      - eval_time: 20m
        alertname: RebaseReplacementsWait
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: stuck}
            exp_annotations:
              summary: '3 enqueues of task stuck with Replace or Debounce are waiting, and workers do not take them over.'
              description: 'No worker is running, or the database rejects the change of a job.'

  - name: handlers that run on, and one that ends after a while
    interval: 1m
    input_series:
      - series: 'rebase_abandoned_handlers{job="shop", instance="a"}'
        values: '1x8 0x8 2x30'
    alert_rule_test:
      - {eval_time: 30m, alertname: RebaseHandlersAbandoned, exp_alerts: []}
      - eval_time: 36m
        alertname: RebaseHandlersAbandoned
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: '2 handlers are still running after their attempts have ended.'
              description: 'These handlers ignore their context. They keep their memory and connections until the process restarts.'

  - name: leases that ran out, long ago and now
    interval: 1m
    input_series:
      - series: 'rebase_lease_expirations_total{job="shop", instance="a"}'
        values: '12x59 13x60'
    alert_rule_test:
      - {eval_time: 50m, alertname: RebaseLeasesExpire, exp_alerts: []}
      - eval_time: 65m
        alertname: RebaseLeasesExpire
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'Jobs were taken back from workers that stopped renewing their leases.'
              description: 'Processes were killed, for example because they used too much memory, or could not reach the database. A handler may also have outlasted a shutdown. The history of a job that kills its process contains the outcome "crashed".'
      - {eval_time: 110m, alertname: RebaseLeasesExpire, exp_alerts: []}

  - name: a snapshot that is held, a full notification queue, and locks
    interval: 1m
    input_series:
      - series: 'rebase_horizon_age_seconds{job="shop", instance="a"}'
        values: '0+60x90'
      - series: 'rebase_notification_queue_usage_ratio{job="shop", instance="a"}'
        values: '0x60 0.5x30'
      - series: 'rebase_lock_waits{job="shop", instance="a"}'
        values: '1x3 0x60 3x30'
    alert_rule_test:
      - {eval_time: 60m, alertname: RebaseHorizonHeld, exp_alerts: []}
      - eval_time: 70m
        alertname: RebaseHorizonHeld
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'The oldest snapshot in the database is 1h 10m 0s old.'
              description: 'Vacuum cannot remove row versions that are newer, so the tables of the queue grow. "rebase stats" names the holder of the snapshot.'
      - {eval_time: 60m, alertname: RebaseNotificationQueueFills, exp_alerts: []}
      - eval_time: 70m
        alertname: RebaseNotificationQueueFills
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'The notification queue of the server is 50% full.'
              description: 'A session that listens has an open transaction. When the queue is full, enqueues fail.'
      - {eval_time: 10m, alertname: RebaseLockWaits, exp_alerts: []}
      - eval_time: 75m
        alertname: RebaseLockWaits
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: '3 sessions that use the tables of the queue are waiting for a lock.'
              description: 'A migration that locks a table is the usual cause.'

  - name: one process that can't ask while another can, then none
    interval: 1m
    input_series:
      - series: 'rebase_up{job="shop", instance="a"}'
        values: '0x40'
      - series: 'rebase_up{job="shop", instance="b"}'
        values: '1x19 0x20'
    alert_rule_test:
      - {eval_time: 19m, alertname: RebaseScrapeFailing, exp_alerts: []}
      - eval_time: 26m
        alertname: RebaseScrapeFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'No process of shop can read the state of the queue.'
              description: 'Queue.Stats fails. Until it works again, the other alerts for this queue do not fire. If a table is locked, "rebase health" names the holder.'
      - {eval_time: 40m, alertname: RebaseMetricsAbsent, exp_alerts: []}
      - eval_time: 60m
        alertname: RebaseMetricsAbsent
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'Prometheus does not receive the metrics of the queue.'
              description: 'No Collector is scraped, so the other alerts do not fire.'

  - name: a lane on hold, a slow rate, and a task whose other lanes stall during a hold
    interval: 1m
    input_series:
      - series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", instance="a", task="held"}'
        values: '0+60x40'
      - series: 'rebase_jobs_ready{job="shop", instance="a", task="held"}'
        values: '9x40'
      - series: 'rebase_task_workers{job="shop", instance="a", task="held"}'
        values: '1x40'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="a", task="held"}'
        values: '7x40'
      - series: 'rebase_task_limits{job="shop", instance="a", task="held"}'
        values: '1x40'
      - series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", instance="a", task="rated"}'
        values: '0+60x40'
      - series: 'rebase_jobs_ready{job="shop", instance="a", task="rated"}'
        values: '9x40'
      - series: 'rebase_task_workers{job="shop", instance="a", task="rated"}'
        values: '1x40'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="a", task="rated"}'
        values: '7x40'
      - series: 'rebase_task_limits{job="shop", instance="a", task="rated"}'
        values: '1x40'
      - series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", instance="a", task="stalled"}'
        values: '0+60x40'
      - series: 'rebase_jobs_ready{job="shop", instance="a", task="stalled"}'
        values: '9x40'
      - series: 'rebase_task_workers{job="shop", instance="a", task="stalled"}'
        values: '1x40'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="a", task="stalled"}'
        values: '7x40'
      - series: 'rebase_task_limits{job="shop", instance="a", task="stalled"}'
        values: '1x40'
      - series: 'rebase_task_holds{job="shop", instance="a", task="held"}'
        values: '1x40'
      - series: 'rebase_task_holds{job="shop", instance="a", task="stalled"}'
        values: '1x40'
      - series: 'rebase_task_holds{job="shop", instance="a", task="rated"}'
        values: '1x5 0x5 1x5 0x25'
      - series: 'rebase_findings{job="shop", instance="a", kind="hold", level="watch", task="held"}'
        values: '1x40'
      - series: 'rebase_findings{job="shop", instance="a", kind="hold", level="watch", task="stalled"}'
        values: '1x40'
      - series: 'rebase_findings{job="shop", instance="a", kind="stalled", level="act", task="stalled"}'
        values: '_x14 1x26'
    alert_rule_test:
      - {eval_time: 14m, alertname: RebaseOnHold, exp_alerts: []}
      - eval_time: 16m
        alertname: RebaseOnHold
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: held}
            exp_annotations:
              summary: 'Jobs of task held have been on hold for 15 minutes.'
              description: 'A service refuses calls, and handlers return RateLimited. The verdict names the lane, the end and the error.'
          - exp_labels: {severity: warning, job: shop, task: stalled}
            exp_annotations:
              summary: 'Jobs of task stalled have been on hold for 15 minutes.'
              description: 'A service refuses calls, and handlers return RateLimited. The verdict names the lane, the end and the error.'
      - eval_time: 30m
        alertname: RebaseOldestReadyJobTooOld
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: stalled}
            exp_annotations:
              summary: 'The oldest due job of task stalled has been waiting for 30m 0s.'
              description: 'There are too few slots, the handlers have become slower, or no worker serves the task. "rebase show ID" reports the reason for a single job.'
      - eval_time: 30m
        alertname: RebaseNothingStarts
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: stalled}
            exp_annotations:
              summary: 'Jobs of task stalled are due, and no job of the task has started for 15 minutes.'
              description: 'The task has live workers. Handlers that hang, or jobs of other tasks, occupy their slots.'

  - name: parked jobs, and a sequence that is blocked until its dead letter is retried
    interval: 1m
    input_series:
      - series: 'rebase_jobs_parked{job="shop", instance="a", task="post"}'
        values: '900x40'
      - series: 'rebase_jobs_ready{job="shop", instance="a", task="post"}'
        values: '0x40'
      - series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", instance="a", task="post"}'
        values: '0x40'
      - series: 'rebase_task_workers{job="shop", instance="a", task="post"}'
        values: '1x40'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="a", task="post"}'
        values: '7x40'
      - series: 'rebase_task_blocked_sequences{job="shop", instance="a", task="post"}'
        values: '0x9 1x10 0x20'
      - series: 'rebase_jobs_parked{job="shop", instance="a", task="order"}'
        values: '900x40'
      - series: 'rebase_jobs_ready{job="shop", instance="a", task="order"}'
        values: '0x40'
      - series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", instance="a", task="order"}'
        values: '0x40'
      - series: 'rebase_task_workers{job="shop", instance="a", task="order"}'
        values: '1x40'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="a", task="order"}'
        values: '7x40'
      - series: 'rebase_task_blocked_sequences{job="shop", instance="a", task="order"}'
        values: '0x40'
    alert_rule_test:
      - {eval_time: 9m, alertname: RebaseSequenceBlocked, exp_alerts: []}
      - eval_time: 13m
        alertname: RebaseSequenceBlocked
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: post}
            exp_annotations:
              summary: 'Dead letters of task post block sequences.'
              description: 'The later jobs of these sequences wait until you repair the dead letter. The verdict names it.'
      - {eval_time: 22m, alertname: RebaseSequenceBlocked, exp_alerts: []}
      - {eval_time: 39m, alertname: RebaseNothingStarts, exp_alerts: []}
      - {eval_time: 39m, alertname: RebaseOldestReadyJobTooOld, exp_alerts: []}

  - name: slots that were missed long ago, and new ones
    interval: 1m
    input_series:
      - series: 'rebase_schedule_missed_slots{job="shop", instance="a"}'
        values: '5x29 73x30'
    alert_rule_test:
      - {eval_time: 5m, alertname: RebaseSlotsMissed, exp_alerts: []}
      - {eval_time: 29m, alertname: RebaseSlotsMissed, exp_alerts: []}
      - eval_time: 31m
        alertname: RebaseSlotsMissed
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'Schedules have recently missed 68 slots.'
              description: 'No worker was running at that time, or the last job of a schedule with NoOverlap had not ended. "rebase schedules" shows the counts.'
      - {eval_time: 50m, alertname: RebaseSlotsMissed, exp_alerts: []}

  - name: findings that appear, last and go, and long jobs that keep no other job waiting
    interval: 1m
    input_series:
      - series: 'rebase_findings{job="shop", instance="a", kind="hung", level="act", task="pdf"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="hung", level="watch", task="export"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="rejected", level="act", task="mail"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="dependency-failed", level="act", task="post"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="not-released", level="act"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="no-worker", level="act"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="schedule-blocked", level="act", task="poll"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="schedule-late", level="act"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="schedule-halted", level="act"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="retries", level="watch", task="sync"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="endpoint", level="watch", task="webhook-delivery"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="lane-full", level="watch", task="sync"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="task-full", level="watch", task="pdf"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="no-jobs", level="watch", task="mail"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="worker-silent", level="watch"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="stuck-pool", level="watch"}'
        values: '_x5 1x40 stale'
      - series: 'rebase_findings{job="shop", instance="a", kind="unchecked", level="unknown"}'
        values: '_x5 1x40 stale'
    alert_rule_test:
      - {eval_time: 6m, alertname: RebaseJobsHang, exp_alerts: []}
      - eval_time: 40m
        alertname: RebaseJobsHang
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: pdf}
            exp_annotations:
              summary: 'Jobs of task pdf have neither ended nor reported progress for 15 minutes, and other jobs wait for their slots.'
              description: 'Find out what the handlers wait for: "rebase list --status running". A handler that needs this long should call SetProgress.'
      - {eval_time: 51m, alertname: RebaseJobsHang, exp_alerts: []}
      - {eval_time: 6m, alertname: RebaseClaimsRejected, exp_alerts: []}
      - eval_time: 40m
        alertname: RebaseClaimsRejected
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: mail}
            exp_annotations:
              summary: 'The database does not let jobs of task mail start.'
              description: 'A constraint, an index or a trigger that was added to rebase.jobs is the cause. The verdict contains the error.'
      - {eval_time: 51m, alertname: RebaseClaimsRejected, exp_alerts: []}
      - {eval_time: 6m, alertname: RebaseDependencyFailed, exp_alerts: []}
      - eval_time: 40m
        alertname: RebaseDependencyFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: post}
            exp_annotations:
              summary: 'Jobs wait for a dead letter of task post.'
              description: 'Jobs with After wait until you retry the dead letter. The verdict names it.'
      - {eval_time: 51m, alertname: RebaseDependencyFailed, exp_alerts: []}
      - {eval_time: 6m, alertname: RebaseParkedJobsNotReleased, exp_alerts: []}
      - eval_time: 40m
        alertname: RebaseParkedJobsNotReleased
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'No worker makes parked jobs due.'
              description: 'Parents, sequences, dependencies and signals need one worker of the current release, for any task.'
      - {eval_time: 51m, alertname: RebaseParkedJobsNotReleased, exp_alerts: []}
      - {eval_time: 6m, alertname: RebaseNoWorker, exp_alerts: []}
      - eval_time: 40m
        alertname: RebaseNoWorker
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'No worker is alive, and jobs or schedules wait.'
              description: 'The processes that run workers have ended, or cannot reach the database.'
      - {eval_time: 51m, alertname: RebaseNoWorker, exp_alerts: []}
      - {eval_time: 6m, alertname: RebaseScheduleStopped, exp_alerts: []}
      - eval_time: 40m
        alertname: RebaseScheduleStopped
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, kind: schedule-blocked}
            exp_annotations:
              summary: 'A schedule makes no jobs: schedule-blocked.'
              description: 'No worker declares it, it is not valid, or it has NoOverlap and its last job does not end. The verdict names the schedule.'
          - exp_labels: {severity: warning, job: shop, kind: schedule-late}
            exp_annotations:
              summary: 'A schedule makes no jobs: schedule-late.'
              description: 'No worker declares it, it is not valid, or it has NoOverlap and its last job does not end. The verdict names the schedule.'
          - exp_labels: {severity: warning, job: shop, kind: schedule-halted}
            exp_annotations:
              summary: 'A schedule makes no jobs: schedule-halted.'
              description: 'No worker declares it, it is not valid, or it has NoOverlap and its last job does not end. The verdict names the schedule.'
      - {eval_time: 51m, alertname: RebaseScheduleStopped, exp_alerts: []}
      - {eval_time: 6m, alertname: RebaseRetriesPileUp, exp_alerts: []}
      - eval_time: 40m
        alertname: RebaseRetriesPileUp
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: sync}
            exp_annotations:
              summary: 'Jobs of task sync fail and wait for retries.'
              description: 'The cause can be a service, an endpoint of webhooks, a lock or one bad worker. The verdict names the error and the runbook.'
          - exp_labels: {severity: warning, job: shop, task: webhook-delivery}
            exp_annotations:
              summary: 'Jobs of task webhook-delivery fail and wait for retries.'
              description: 'The cause can be a service, an endpoint of webhooks, a lock or one bad worker. The verdict names the error and the runbook.'
      - {eval_time: 51m, alertname: RebaseRetriesPileUp, exp_alerts: []}
      - {eval_time: 6m, alertname: RebaseLimitTooLow, exp_alerts: []}
      - eval_time: 40m
        alertname: RebaseLimitTooLow
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: sync}
            exp_annotations:
              summary: 'Jobs of task sync have been waiting for a limit of slots for 30 minutes.'
              description: 'The task or one of its lanes is at its limit. The verdict names the lane.'
          - exp_labels: {severity: warning, job: shop, task: pdf}
            exp_annotations:
              summary: 'Jobs of task pdf have been waiting for a limit of slots for 30 minutes.'
              description: 'The task or one of its lanes is at its limit. The verdict names the lane.'
      - {eval_time: 51m, alertname: RebaseLimitTooLow, exp_alerts: []}
      - {eval_time: 6m, alertname: RebaseNoJobsArrive, exp_alerts: []}
      - eval_time: 40m
        alertname: RebaseNoJobsArrive
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: mail}
            exp_annotations:
              summary: 'Task mail gets no more jobs.'
              description: 'It had jobs around the clock. Check the service that enqueues them.'
      - {eval_time: 51m, alertname: RebaseNoJobsArrive, exp_alerts: []}
      - {eval_time: 6m, alertname: RebaseWorkerSilent, exp_alerts: []}
      - eval_time: 40m
        alertname: RebaseWorkerSilent
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'A worker holds jobs and sends no heartbeat.'
              description: 'Its process was killed, or cannot reach the database. Other workers take the jobs back when the lease ends.'
      - {eval_time: 51m, alertname: RebaseWorkerSilent, exp_alerts: []}
      - {eval_time: 6m, alertname: RebasePoolStuck, exp_alerts: []}
      - eval_time: 40m
        alertname: RebasePoolStuck
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'The pool of a worker is stuck.'
              description: 'All its connections are in use, and none is released. Search the code for a query on the pool inside a transaction.'
      - {eval_time: 51m, alertname: RebasePoolStuck, exp_alerts: []}
      - {eval_time: 6m, alertname: RebaseVerdictIncomplete, exp_alerts: []}
      - eval_time: 40m
        alertname: RebaseVerdictIncomplete
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'Not everything in the queue can be checked.'
              description: 'The database is too slow for the Timeout of the Collector, a statement fails, or too many lanes are due. Alerts that use the verdict may not fire.'
      - {eval_time: 51m, alertname: RebaseVerdictIncomplete, exp_alerts: []}

  - name: nodes that are down, that one process cannot reach, that were removed with jobs, and whose Stats fail
    interval: 1m
    input_series:
      - series: 'rebase_node_up{job="shop", instance="a", node="down"}'
        values: '0x20'
      - series: 'rebase_up{job="shop", instance="a", node="down"}'
        values: '0x20'
      - series: 'rebase_node_problem{job="shop", instance="a", node="down", state="active"}'
        values: '1x20'
      - series: 'rebase_node_up{job="shop", instance="a", node="far"}'
        values: '0x20'
      - series: 'rebase_node_problem{job="shop", instance="a", node="far", state="active"}'
        values: '1x20'
      - series: 'rebase_node_up{job="shop", instance="b", node="far"}'
        values: '1x20'
      - series: 'rebase_node_problem{job="shop", instance="b", node="far", state="active"}'
        values: '0x20'
      - series: 'rebase_node_problem{job="shop", instance="a", node="left", state="removed"}'
        values: '1x20'
      - series: 'rebase_node_up{job="shop", instance="a", node="slow"}'
        values: '1x20'
      - series: 'rebase_up{job="shop", instance="a", node="slow"}'
        values: '0x20'
      - series: 'rebase_up{job="shop", instance="a", node="well"}'
        values: '1x20'
      - series: 'rebase_cluster_up{job="shop", instance="a"}'
        values: '1x9 0x10'
    alert_rule_test:
      - {eval_time: 1m, alertname: RebaseNodeDown, exp_alerts: []}
      - eval_time: 16m
        alertname: RebaseNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, node: down}
            exp_annotations:
              summary: 'No process of shop can reach node down.'
              description: 'Its jobs wait, and enqueues on it fail. The other nodes continue. "rebase nodes" shows the error.'
      - {eval_time: 14m, alertname: RebaseNodeNeedsAttention, exp_alerts: []}
      - eval_time: 16m
        alertname: RebaseNodeNeedsAttention
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, node: left, state: removed}
            exp_annotations:
              summary: 'Node left is removed, and needs an operator.'
              description: 'It is not migrated, or jobs are left on it. "rebase nodes" shows the next step.'
      - eval_time: 16m
        alertname: RebaseScrapeFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, node: slow}
            exp_annotations:
              summary: 'Node slow: No process of shop can read the state of the queue.'
              description: 'Queue.Stats fails. Until it works again, the other alerts for this queue do not fire. If a table is locked, "rebase health" names the holder.'
      - {eval_time: 14m, alertname: RebaseNodesUnknown, exp_alerts: []}
      - eval_time: 16m
        alertname: RebaseNodesUnknown
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'No process of shop can read the list of nodes.'
              description: 'The coordinator or the first node does not answer. Added and removed nodes are not noticed.'

  - name: the pause, the dead letters and the claims of one node do not hide another node
    interval: 1m
    input_series:
      - series: 'rebase_up{job="shop", instance="a", node="one"}'
        values: '1x40'
      - series: 'rebase_up{job="shop", instance="a", node="two"}'
        values: '1x40'
      - series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", instance="a", node="one", task="mail"}'
        values: '600x40'
      - series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", instance="a", node="two", task="mail"}'
        values: '600x40'
      - series: 'rebase_task_paused{job="shop", instance="a", node="one", task="mail"}'
        values: '1x40'
      - series: 'rebase_dead_letter_age_seconds{job="shop", instance="a", node="one", task="mail"}'
        values: '7200+60x40'
      - series: 'rebase_dead_letter_age_seconds{job="shop", instance="a", node="two", task="mail"}'
        values: '_x30 0+60x10'
      - series: 'rebase_jobs_ready{job="shop", instance="a", node="two", task="mail"}'
        values: '4x40'
      - series: 'rebase_task_workers{job="shop", instance="a", node="two", task="mail"}'
        values: '1x40'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="a", node="one", task="mail"}'
        values: '0+5x40'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="a", node="two", task="mail"}'
        values: '7x40'
      - series: 'rebase_jobs_ready{job="shop", instance="a", node="two", task="unlabelled"}'
        values: '4x40'
      - series: 'rebase_task_workers{job="shop", instance="a", node="two", task="unlabelled"}'
        values: '1x40'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="a", task="unlabelled"}'
        values: '0+5x40'
    alert_rule_test:
      - eval_time: 35m
        alertname: RebaseOldestReadyJobTooOld
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, node: two, task: mail}
            exp_annotations:
              summary: 'Node two: The oldest due job of task mail has been waiting for 10m 0s.'
              description: 'There are too few slots, the handlers have become slower, or no worker serves the task. "rebase show ID" reports the reason for a single job.'
      - eval_time: 35m
        alertname: RebaseDeadLettersGrow
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, node: two, task: mail}
            exp_annotations:
              summary: 'Node two: Task mail has new dead letters from the last 15 minutes.'
              description: 'These jobs have failed for good. Their last_error contains the cause. Fix it, then run them again with "rebase redrive".'
      - eval_time: 35m
        alertname: RebaseNothingStarts
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, node: two, task: mail}
            exp_annotations:
              summary: 'Node two: Jobs of task mail are due, and no job of the task has started for 15 minutes.'
              description: 'The task has live workers. Handlers that hang, or jobs of other tasks, occupy their slots.'

  - name: behind for long, and only worth watching
    interval: 1m
    input_series:
      - series: 'rebase_findings{job="shop", instance="a", kind="behind", level="act", task="mail"}'
        values: '1x20'
      - series: 'rebase_findings{job="shop", instance="a", kind="behind", level="watch", task="other"}'
        values: '1x20'
    alert_rule_test:
      - {eval_time: 1m, alertname: RebaseJobsLate, exp_alerts: []}
      - eval_time: 15m
        alertname: RebaseJobsLate
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: mail}
            exp_annotations:
              summary: 'Jobs of task mail stand still, or have waited for too long.'
              description: 'They wait for a slot, a rate, a priority, their turn or other jobs. The verdict names the reason. If the task may wait this long, set its StartWithin.'

  - name: dead-letters for long, and only worth watching
    interval: 1m
    input_series:
      - series: 'rebase_findings{job="shop", instance="a", kind="dead-letters", level="act", task="mail"}'
        values: '1x20'
      - series: 'rebase_findings{job="shop", instance="a", kind="dead-letters", level="watch", task="other"}'
        values: '1x20'
    alert_rule_test:
      - {eval_time: 1m, alertname: RebaseJobsFail, exp_alerts: []}
      - eval_time: 15m
        alertname: RebaseJobsFail
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: mail}
            exp_annotations:
              summary: 'A large share of the jobs of task mail fails.'
              description: 'Many jobs have failed for good, were cancelled, or wait for retries. The verdict names the error.'

  - name: cancellations, which are only worth watching
    interval: 1m
    input_series:
      - series: 'rebase_findings{job="shop", instance="a", kind="cancelled", level="watch", task="mail"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 15m
        alertname: RebaseJobsFail
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: mail}
            exp_annotations:
              summary: 'A large share of the jobs of task mail fails.'
              description: 'Many jobs have failed for good, were cancelled, or wait for retries. The verdict names the error.'

  - name: looping for long, and for a moment
    interval: 1m
    input_series:
      - series: 'rebase_findings{job="shop", instance="a", kind="looping", level="act", task="mail"}'
        values: '1x20'
      - series: 'rebase_findings{job="shop", instance="a", kind="looping", level="watch", task="other"}'
        values: '1 stale'
    alert_rule_test:
      - {eval_time: 1m, alertname: RebaseJobsDoNotEnd, exp_alerts: []}
      - eval_time: 15m
        alertname: RebaseJobsDoNotEnd
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: mail}
            exp_annotations:
              summary: 'Jobs of task mail make no progress.'
              description: 'They run again and again, or await one signal and were sent another. The verdict names a job.'

  - name: stopped for long, and for a moment
    interval: 1m
    input_series:
      - series: 'rebase_findings{job="shop", instance="a", kind="stopped", level="act", task="mail"}'
        values: '1x20'
      - series: 'rebase_findings{job="shop", instance="a", kind="stopped", level="act", task="other"}'
        values: '1 stale'
    alert_rule_test:
      - {eval_time: 1m, alertname: RebaseJobsStopped, exp_alerts: []}
      - eval_time: 5m
        alertname: RebaseJobsStopped
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: mail}
            exp_annotations:
              summary: 'Jobs of task mail have stopped.'
              description: 'The code does not fit their stored steps, its Version is too low, or it lacks a key. Their errors name the repair.'

  - name: schedule-failed for long, and for a moment
    interval: 1m
    input_series:
      - series: 'rebase_findings{job="shop", instance="a", kind="schedule-failed", level="act", task="mail"}'
        values: '1x20'
      - series: 'rebase_findings{job="shop", instance="a", kind="schedule-failed", level="watch", task="other"}'
        values: '1 stale'
    alert_rule_test:
      - {eval_time: 1m, alertname: RebaseScheduleFailed, exp_alerts: []}
      - eval_time: 15m
        alertname: RebaseScheduleFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: mail}
            exp_annotations:
              summary: 'The last run of a schedule of task mail has failed.'
              description: 'Its next slot is more than an hour later. Fix the cause, and run the job that the verdict names again.'

  - name: a task that may wait for 40 minutes, for a higher priority or for a timer
    interval: 1m
    input_series:
      - series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", instance="a", task="backfill"}'
        values: '0+60x60'
      - series: 'rebase_task_late_seconds{job="shop", instance="a", task="backfill"}'
        values: '0+60x60'
      - series: 'rebase_task_start_within_seconds{job="shop", instance="a", task="backfill"}'
        values: '2400x60'
      - series: 'rebase_jobs_ready{job="shop", instance="a", task="backfill"}'
        values: '4x60'
      - series: 'rebase_task_workers{job="shop", instance="a", task="backfill"}'
        values: '1x60'
      - series: 'rebase_jobs_claimed_total{job="shop", instance="a", task="backfill"}'
        values: '7x60'
      - series: 'rebase_task_unserved{job="shop", instance="a", task="backfill"}'
        values: '1x60'
    alert_rule_test:
      - {eval_time: 39m, alertname: RebaseOldestReadyJobTooOld, exp_alerts: []}
      - {eval_time: 39m, alertname: RebaseNothingStarts, exp_alerts: []}
      - {eval_time: 39m, alertname: RebaseTaskUnserved, exp_alerts: []}
      - eval_time: 50m
        alertname: RebaseNothingStarts
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: backfill}
            exp_annotations:
              summary: 'Jobs of task backfill are due, and no job of the task has started for 15 minutes.'
              description: 'The task has live workers. Handlers that hang, or jobs of other tasks, occupy their slots.'

  - name: only act pages, also during failed scrapes and incomplete verdicts
    interval: 1m
    input_series:
      - series: 'rebase_verdict{job="shop"}'
        values: '0x9 1x9 2x9 3 stale _ 2 3 0x10'
    alert_rule_test:
      - {eval_time: 19m, alertname: RebaseActNow, exp_alerts: []}
      - {eval_time: 29m, alertname: RebaseActNow, exp_alerts: []}
      - eval_time: 30m
        alertname: RebaseActNow
        exp_alerts:
          - exp_labels: {severity: critical, job: shop}
            exp_annotations:
              summary: 'The queue of shop needs an operator now.'
              description: 'Run "rebase health". It names the affected jobs, the cause and the repair.'
      - eval_time: 32m
        alertname: RebaseActNow
        exp_alerts:
          - exp_labels: {severity: critical, job: shop}
            exp_annotations:
              summary: 'The queue of shop needs an operator now.'
              description: 'Run "rebase health". It names the affected jobs, the cause and the repair.'
      - eval_time: 33m
        alertname: RebaseActNow
        exp_alerts:
          - exp_labels: {severity: critical, job: shop}
            exp_annotations:
              summary: 'The queue of shop needs an operator now.'
              description: 'Run "rebase health". It names the affected jobs, the cause and the repair.'
      - {eval_time: 40m, alertname: RebaseActNow, exp_alerts: []}

  - name: a node that cannot be read for a moment, and then for long
    interval: 1m
    input_series:
      - series: 'rebase_up{job="shop", node="one"}'
        values: '1x30'
      - series: 'rebase_up{job="shop", node="two"}'
        values: '1x4 0 0 0 1 1 0 0 stale 0x17'
    alert_rule_test:
      - {eval_time: 7m, alertname: RebaseNoVerdict, exp_alerts: []}
      - {eval_time: 13m, alertname: RebaseNoVerdict, exp_alerts: []}
      - eval_time: 15m
        alertname: RebaseNoVerdict
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, node: two}
            exp_annotations:
              summary: 'Node two: The state of the queue is unknown.'
              description: 'The database is down, locked or too slow, or no Collector is scraped. Run "rebase health".'

  - name: one service vanishes, and later the other
    interval: 1m
    input_series:
      - series: 'rebase_up{job="shop"}'
        values: '1x9 stale'
      - series: 'rebase_up{job="other"}'
        values: '1x30 stale'
    alert_rule_test:
      - {eval_time: 13m, alertname: RebaseNoVerdict, exp_alerts: []}
      - eval_time: 15m
        alertname: RebaseNoVerdict
        exp_alerts:
          - exp_labels: {severity: critical, job: shop}
            exp_annotations:
              summary: 'The state of the queue is unknown.'
              description: 'The database is down, locked or too slow, or no Collector is scraped. Run "rebase health".'
      - eval_time: 120m
        alertname: RebaseNoVerdict
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'The state of the queue is unknown.'
              description: 'The database is down, locked or too slow, or no Collector is scraped. Run "rebase health".'

  - name: failed scrapes neither delay nor resolve a warning
    interval: 1m
    input_series:
      - series: 'rebase_task_unserved{job="shop", task="mial"}'
        values: '1x3 stale 1x3 stale _ 1x3'
    alert_rule_test:
      - eval_time: 10m
        alertname: RebaseTaskUnserved
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: mial}
            exp_annotations:
              summary: 'Jobs of task mial are due, and no live worker serves the task.'
              description: 'The code that enqueues the jobs contains a wrong task name, or the service that handles the task is not running.'

  - name: a lane waits for its LaneConcurrency beside free slots
    interval: 1m
    input_series:
      - {series: 'rebase_jobs_ready{job="shop", task="nightly"}', values: '4x60'}
      - {series: 'rebase_task_workers{job="shop", task="nightly"}', values: '1x60'}
      - {series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", task="nightly"}', values: '0+60x60'}
      - {series: 'rebase_jobs_running{job="shop", task="nightly"}', values: '1x60'}
      - {series: 'rebase_jobs_claimed_ahead{job="shop", task="nightly"}', values: '0x60'}
      - {series: 'rebase_jobs_claimed_total{job="shop", task="nightly"}', values: '1x60'}
      - {series: 'rebase_task_limits{job="shop", task="nightly"}', values: '0x60'}
      - {series: 'rebase_findings{job="shop", kind="lane-full", level="watch", task="nightly"}', values: '_x7 1x53'}
    alert_rule_test:
      - {eval_time: 12m, alertname: RebaseOldestReadyJobTooOld, exp_alerts: []}
      - {eval_time: 30m, alertname: RebaseOldestReadyJobTooOld, exp_alerts: []}
      - {eval_time: 30m, alertname: RebaseNothingStarts, exp_alerts: []}

  - name: no job has started since the deploy, so the task has no counter
    interval: 1m
    input_series:
      - {series: 'rebase_jobs_ready{job="shop", task="nightly"}', values: '4x60'}
      - {series: 'rebase_task_workers{job="shop", task="nightly"}', values: '1x60'}
      - {series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", task="nightly"}', values: '0+60x60'}
      - {series: 'rebase_jobs_running{job="shop", task="nightly"}', values: '0x60'}
      - {series: 'rebase_jobs_claimed_ahead{job="shop", task="nightly"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 15m, alertname: RebaseNothingStarts, exp_alerts: []}
      - eval_time: 22m
        alertname: RebaseNothingStarts
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: nightly}
            exp_annotations:
              summary: 'Jobs of task nightly are due, and no job of the task has started for 15 minutes.'
              description: 'The task has live workers. Handlers that hang, or jobs of other tasks, occupy their slots.'

  - name: a task has no counter, but its jobs run
    interval: 1m
    input_series:
      - {series: 'rebase_jobs_ready{job="shop", task="nightly"}', values: '4x60'}
      - {series: 'rebase_task_workers{job="shop", task="nightly"}', values: '1x60'}
      - {series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", task="nightly"}', values: '0+60x60'}
      - {series: 'rebase_jobs_running{job="shop", task="nightly"}', values: '1x60'}
      - {series: 'rebase_jobs_claimed_ahead{job="shop", task="nightly"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 30m, alertname: RebaseNothingStarts, exp_alerts: []}

  - name: the counter begins with the claim of a long job
    interval: 1m
    input_series:
      - {series: 'rebase_jobs_ready{job="shop", task="nightly"}', values: '0x19 4x40'}
      - {series: 'rebase_task_workers{job="shop", task="nightly"}', values: '1x60'}
      - {series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", task="nightly"}', values: '0x19 0+60x40'}
      - {series: 'rebase_jobs_running{job="shop", task="nightly"}', values: '0x19 1x40'}
      - {series: 'rebase_jobs_claimed_ahead{job="shop", task="nightly"}', values: '0x60'}
      - {series: 'rebase_jobs_claimed_total{job="shop", task="nightly"}', values: '_x20 1x40'}
    alert_rule_test:
      - {eval_time: 30m, alertname: RebaseNothingStarts, exp_alerts: []}
      - eval_time: 42m
        alertname: RebaseNothingStarts
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, task: nightly}
            exp_annotations:
              summary: 'Jobs of task nightly are due, and no job of the task has started for 15 minutes.'
              description: 'The task has live workers. Handlers that hang, or jobs of other tasks, occupy their slots.'

  - name: the only process is killed, and its successor has another name
    interval: 1m
    input_series:
      - {series: 'rebase_lease_expirations_total{job="shop", instance="a"}', values: '0x39'}
      - {series: 'rebase_lease_expirations_total{job="shop", instance="b"}', values: '_x41 1x40'}
    alert_rule_test:
      - {eval_time: 39m, alertname: RebaseLeasesExpire, exp_alerts: []}
      - eval_time: 43m
        alertname: RebaseLeasesExpire
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'Jobs were taken back from workers that stopped renewing their leases.'
              description: 'Processes were killed, for example because they used too much memory, or could not reach the database. A handler may also have outlasted a shutdown. The history of a job that kills its process contains the outcome "crashed".'
      - {eval_time: 75m, alertname: RebaseLeasesExpire, exp_alerts: []}

  - name: slots are missed while the service has no metrics
    interval: 1m
    input_series:
      - {series: 'rebase_schedule_missed_slots{job="shop", instance="a"}', values: '5x9 _x40 9x30'}
    alert_rule_test:
      - eval_time: 52m
        alertname: RebaseSlotsMissed
        exp_alerts:
          - exp_labels: {severity: warning, job: shop}
            exp_annotations:
              summary: 'Schedules have recently missed 4 slots.'
              description: 'No worker was running at that time, or the last job of a schedule with NoOverlap had not ended. "rebase schedules" shows the counts.'
      - {eval_time: 70m, alertname: RebaseSlotsMissed, exp_alerts: []}
