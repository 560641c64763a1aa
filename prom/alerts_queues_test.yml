# promtool test rules alerts_queues_test.yml
#
# Two queues of one process have a task of the same name. Each queue alerts by itself, and the advice names its schema.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: each queue in turn cannot be read
    interval: 1m
    input_series:
      - {series: 'rebase_up{job="shop", queue="billing"}', values: '0x19 1x40'}
      - {series: 'rebase_up{job="shop", queue="mail"}', values: '1x39 0x20'}
    alert_rule_test:
      - eval_time: 15m
        alertname: RebaseNoVerdict
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, queue: billing}
            exp_annotations:
              summary: 'Queue billing: The state of the queue is unknown.'
              description: 'The database is down, locked or too slow, or no Collector is scraped. Run "rebase health --schema billing".'
      - {eval_time: 35m, alertname: RebaseNoVerdict, exp_alerts: []}
      - eval_time: 55m
        alertname: RebaseNoVerdict
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, queue: mail}
            exp_annotations:
              summary: 'Queue mail: The state of the queue is unknown.'
              description: 'The database is down, locked or too slow, or no Collector is scraped. Run "rebase health --schema mail".'

  - name: each queue in turn needs an operator
    interval: 1m
    input_series:
      - {series: 'rebase_verdict{job="shop", queue="billing"}', values: '3x19 0x40'}
      - {series: 'rebase_verdict{job="shop", queue="mail"}', values: '0x39 3x20'}
    alert_rule_test:
      - eval_time: 15m
        alertname: RebaseActNow
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, queue: billing}
            exp_annotations:
              summary: 'Queue billing: The queue of shop needs an operator now.'
              description: 'Run "rebase health --schema billing". It names the affected jobs, the cause and the repair.'
      - {eval_time: 35m, alertname: RebaseActNow, exp_alerts: []}
      - eval_time: 55m
        alertname: RebaseActNow
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, queue: mail}
            exp_annotations:
              summary: 'Queue mail: The queue of shop needs an operator now.'
              description: 'Run "rebase health --schema mail". It names the affected jobs, the cause and the repair.'

  - name: the metrics of one queue vanish
    interval: 1m
    input_series:
      - {series: 'rebase_up{job="shop", queue="billing"}', values: '1x9'}
      - {series: 'rebase_up{job="shop", queue="mail"}', values: '1x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: RebaseNoVerdict
        exp_alerts:
          - exp_labels: {severity: critical, job: shop, queue: billing}
            exp_annotations:
              summary: 'Queue billing: The state of the queue is unknown.'
              description: 'The database is down, locked or too slow, or no Collector is scraped. Run "rebase health --schema billing".'

  - name: a service adds the label
    interval: 1m
    input_series:
      - {series: 'rebase_up{job="shop"}', values: '1x9'}
      - {series: 'rebase_up{job="shop", queue="billing"}', values: '_x10 1x20'}
    alert_rule_test:
      - {eval_time: 20m, alertname: RebaseNoVerdict, exp_alerts: []}

  - name: new dead letters in one queue, and many old ones in the other
    interval: 1m
    input_series:
      - {series: 'rebase_dead_letter_age_seconds{job="shop", queue="billing", task="send"}', values: '_x20 0+60x10'}
      - {series: 'rebase_dead_letter_age_seconds{job="shop", queue="mail", task="send"}', values: '7200+60x30'}
    alert_rule_test:
      - eval_time: 25m
        alertname: RebaseDeadLettersGrow
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, queue: billing, task: send}
            exp_annotations:
              summary: 'Queue billing: Task send has new dead letters from the last 15 minutes.'
              description: 'These jobs have failed for good. Their last_error contains the cause. Fix it, then run them again with "rebase redrive --schema billing".'

  - name: an old job in one queue, and a pause in the other
    interval: 1m
    input_series:
      - {series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", queue="billing", task="send"}', values: '600x10'}
      - {series: 'rebase_jobs_oldest_ready_age_seconds{job="shop", queue="mail", task="send"}', values: '900x10'}
      - {series: 'rebase_task_paused{job="shop", queue="mail", task="send"}', values: '1x10'}
    alert_rule_test:
      - eval_time: 10m
        alertname: RebaseOldestReadyJobTooOld
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, queue: billing, task: send}
            exp_annotations:
              summary: 'Queue billing: The oldest due job of task send has been waiting for 10m 0s.'
              description: 'There are too few slots, the handlers have become slower, or no worker serves the task. "rebase show ID --schema billing" reports the reason for a single job.'

  - name: jobs start in only one queue
    interval: 1m
    input_series:
      - {series: 'rebase_jobs_ready{job="shop", queue="billing", task="send"}', values: '5x30'}
      - {series: 'rebase_task_workers{job="shop", queue="billing", task="send"}', values: '1x30'}
      - {series: 'rebase_jobs_ready{job="shop", queue="mail", task="send"}', values: '5x30'}
      - {series: 'rebase_task_workers{job="shop", queue="mail", task="send"}', values: '1x30'}
      - {series: 'rebase_jobs_claimed_total{job="workers", queue="billing", task="send"}', values: '7x30'}
      - {series: 'rebase_jobs_claimed_total{job="workers", queue="mail", task="send"}', values: '0+9x30'}
    alert_rule_test:
      - eval_time: 25m
        alertname: RebaseNothingStarts
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, queue: billing, task: send}
            exp_annotations:
              summary: 'Queue billing: Jobs of task send are due, and no job of the task has started for 15 minutes.'
              description: 'The task has live workers. Handlers that hang, or jobs of other tasks, occupy their slots.'

  - name: no job starts, and the counters lack the label
    interval: 1m
    input_series:
      - {series: 'rebase_jobs_ready{job="shop", queue="billing", task="send"}', values: '5x30'}
      - {series: 'rebase_task_workers{job="shop", queue="billing", task="send"}', values: '1x30'}
      - {series: 'rebase_jobs_claimed_total{job="workers", task="send"}', values: '7x30'}
    alert_rule_test:
      - eval_time: 25m
        alertname: RebaseNothingStarts
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, queue: billing, task: send}
            exp_annotations:
              summary: 'Queue billing: Jobs of task send are due, and no job of the task has started for 15 minutes.'
              description: 'The task has live workers. Handlers that hang, or jobs of other tasks, occupy their slots.'

  - name: jobs start in only one queue, and the counters lack the node
    interval: 1m
    input_series:
      - {series: 'rebase_jobs_ready{job="shop", queue="billing", task="send", node="a"}', values: '5x30'}
      - {series: 'rebase_task_workers{job="shop", queue="billing", task="send", node="a"}', values: '1x30'}
      - {series: 'rebase_jobs_ready{job="shop", queue="mail", task="send", node="a"}', values: '5x30'}
      - {series: 'rebase_task_workers{job="shop", queue="mail", task="send", node="a"}', values: '1x30'}
      - {series: 'rebase_jobs_claimed_total{job="workers", queue="billing", task="send"}', values: '7x30'}
      - {series: 'rebase_jobs_claimed_total{job="workers", queue="mail", task="send"}', values: '0+9x30'}
    alert_rule_test:
      - eval_time: 25m
        alertname: RebaseNothingStarts
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, queue: billing, task: send, node: a}
            exp_annotations:
              summary: 'Queue billing: Node a: Jobs of task send are due, and no job of the task has started for 15 minutes.'
              description: 'The task has live workers. Handlers that hang, or jobs of other tasks, occupy their slots.'

  - name: jobs start everywhere except on one node of one queue
    interval: 1m
    input_series:
      - {series: 'rebase_jobs_ready{job="shop", queue="billing", task="send", node="a"}', values: '5x30'}
      - {series: 'rebase_task_workers{job="shop", queue="billing", task="send", node="a"}', values: '1x30'}
      - {series: 'rebase_jobs_claimed_total{job="workers", queue="billing", task="send", node="a"}', values: '7x30'}
      - {series: 'rebase_jobs_claimed_total{job="workers", queue="billing", task="send", node="b"}', values: '0+9x30'}
      - {series: 'rebase_jobs_claimed_total{job="workers", queue="mail", task="send", node="a"}', values: '0+9x30'}
    alert_rule_test:
      - eval_time: 25m
        alertname: RebaseNothingStarts
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, queue: billing, task: send, node: a}
            exp_annotations:
              summary: 'Queue billing: Node a: Jobs of task send are due, and no job of the task has started for 15 minutes.'
              description: 'The task has live workers. Handlers that hang, or jobs of other tasks, occupy their slots.'
