package behaviour_test

// Why is this job not running? Every reason is created by SQL, as the tables would contain it,
// and its sentence is compared with testdata/explanations.txt, which these tests write when they are run
// with -update. A variant has its sentence in this file instead. Times and process numbers, which
// vary from run to run, are made the same first.

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// An explainCase is a state of the tables and the reason that Explain returns for it.
type explainCase struct {
	when    string // the situation
	variant string // the sentence, if the record leaves the case out because it has a similar one
	row     string // columns of the job, as an update's set list
	worker  string // values for the worker w, none if ""
	extra   func(d *harness.Rig)
	reason  rebase.Reason
	also    func(t *testing.T, x *rebase.Explanation)
}

// A worker with five slots, and one with one, seen just now.
const (
	fiveSlots = `5, now(), '{}'`
	oneSlot   = `1, now(), '{}'`
)

const stoppedOnce = `runs = 2, history = '[{"attempt": 1, "run": 2, "outcome": "stopped"}]',
	last_error = 'rebase: the code does not fit the stored steps: step "pay" is new, but the run has not reached the stored wait "end"'`

var explainCases = []explainCase{
	{when: "It is due later", row: `run_at = now() + interval '42 s'`, reason: rebase.ReasonScheduled,
		also: func(t *testing.T, x *rebase.Explanation) {
			require.Greater(t, x.In, 20*time.Second)
			require.LessOrEqual(t, x.In, 42*time.Second)
		}},
	{when: "An attempt failed", row: `run_at = now() + interval '42 s', attempts = 1, last_error = E'421 try again later\nmore'`, reason: rebase.ReasonRetry},
	{when: "An outage stopped it", row: `run_at = now() + interval '42 s', setbacks = 3, last_error = 'connection refused'`, reason: rebase.ReasonSetback},
	{when: "Its code has changed", row: `run_at = now() + interval '42 s', setbacks = 3, ` + stoppedOnce, reason: rebase.ReasonStopped},
	{when: "Its code has changed, and it is due", row: `run_at = now(), ` + stoppedOnce, reason: rebase.ReasonUnserved},
	// A crash keeps count of the setbacks before it, and costs an attempt.
	{when: "Its worker died after an outage",
		variant: `is due in 42s, for attempt 2 of 3, after: the worker w stopped renewing`,
		row:     `run_at = now() + interval '42 s', setbacks = 3, crashes = 1, attempts = 1, last_error = 'the worker w stopped renewing'`, reason: rebase.ReasonRetry},
	// Why it failed before is not why it waits.
	{when: "Its handler snoozed it", row: `run_at = now() + interval '42 s', attempts = 1, last_error = 'boom', history = '[{"outcome": "failed"}, {"outcome": "snoozed"}]'`, reason: rebase.ReasonScheduled},
	{when: "It was restarted", row: `run_at = now() + interval '42 s', locked_until = now() + interval '42 s', locked_by = 'w'`, worker: fiveSlots, reason: rebase.ReasonScheduled},
	{when: "A slot is free", worker: fiveSlots, reason: rebase.ReasonWaiting,
		also: func(t *testing.T, x *rebase.Explanation) {
			require.Equal(t, []int{1, 5, 0}, []int{x.Workers, x.Slots, x.Busy})
		}},
	{when: "All slots for its task are busy", worker: oneSlot, extra: func(d *harness.Rig) { busy(d, "send-invoice", "") }, reason: rebase.ReasonSlotsBusy,
		also: func(t *testing.T, x *rebase.Explanation) {
			require.Equal(t, []int{1, 1}, []int{x.Slots, x.Busy})
		}},
	{when: "All slots are busy with jobs of another task",
		variant: `…the slots for its task are busy, 2 of 2, and task "other" has the largest share`,
		worker:  `2, now(), '{}'`, extra: func(d *harness.Rig) { busy(d, "other", ""); busy(d, "other", "") }, reason: rebase.ReasonSlotsBusy},
	{when: "The task's own limit is reached",
		variant: `…the slots for its task are busy, 1 of 1`,
		worker:  `5, now(), '{"send-invoice": {"slots": 1}}'`, extra: func(d *harness.Rig) { busy(d, "send-invoice", "") }, reason: rebase.ReasonSlotsBusy},
	{when: "All slots of its group are busy", worker: `5, now(), '{"send-invoice": {"slots": 1, "group": "mail"}, "other": {"slots": 1, "group": "mail"}}'`,
		extra: func(d *harness.Rig) { busy(d, "other", "") }, reason: rebase.ReasonSlotsBusy},
	{when: "A task of its group has a higher priority",
		variant: `…it has priority 0, and waits for the jobs of task "other", which have priority 1`,
		worker:  `5, now(), '{"send-invoice": {"slots": 1, "group": "mail"}, "other": {"slots": 1, "group": "mail", "priority": 1}}'`,
		extra:   func(d *harness.Rig) { busy(d, "other", ""); d.Enqueue("other", nil) }, reason: rebase.ReasonOutranked},
	{when: "A task outside its full group has a higher priority",
		variant: `…the slots of its group "mail" are busy, 1 of 1`,
		worker:  `5, now(), '{"send-invoice": {"slots": 1, "group": "mail"}, "other": {"priority": 1}}'`,
		extra:   func(d *harness.Rig) { busy(d, "send-invoice", ""); d.Enqueue("other", nil) }, reason: rebase.ReasonSlotsBusy},
	{when: "Another task has a higher priority", worker: `1, now(), '{"other": {"priority": 10}}'`, reason: rebase.ReasonOutranked,
		extra: func(d *harness.Rig) { busy(d, "other", ""); d.Enqueue("other", nil) }},
	{when: "Another lane has a higher priority", worker: `1, now(), '{"send-invoice": {"lane_priorities": {"urgent": 1}}}'`, reason: rebase.ReasonOutranked,
		extra: func(d *harness.Rig) { d.Enqueue("send-invoice", &rebase.EnqueueOptions{Lane: "urgent"}) }},
	{when: "Jobs without a lane have a higher priority",
		variant: `…it has priority -1, and waits for the jobs of task "send-invoice" without a lane, which have priority 0`,
		row:     `lane = 'bulk'`, worker: `1, now(), '{"send-invoice": {"lane_priorities": {"bulk": -1}}}'`,
		reason: rebase.ReasonOutranked, extra: func(d *harness.Rig) { d.Enqueue("send-invoice", nil) }},
	{when: "Its lane is at its limit", row: `lane = 'acme'`, worker: `5, now(), '{"send-invoice": {"lane": 1}}'`, extra: func(d *harness.Rig) { busy(d, "send-invoice", "acme") }, reason: rebase.ReasonLaneBusy,
		also: func(t *testing.T, x *rebase.Explanation) {
			require.Equal(t, []int{1, 1}, []int{x.LaneLimit, x.LaneBusy})
		}},
	{when: "The task is paused", worker: fiveSlots, extra: func(d *harness.Rig) { require.NoError(d.T, d.Q.PauseTask(d.T.Context(), "send-invoice")) }, reason: rebase.ReasonPaused},
	{when: "Its lane is paused", row: `lane = 'acme'`, worker: fiveSlots, extra: pausedLane, reason: rebase.ReasonPaused},
	{when: "Its task is at a limit that was set at run time", worker: fiveSlots, reason: rebase.ReasonSlotsBusy, extra: func(d *harness.Rig) {
		limited(rebase.Limits{Slots: 1, Reason: "ann: the partner is slow"})(d)
		busy(d, "send-invoice", "")
	}},
	{when: "A service refuses calls", worker: fiveSlots, reason: rebase.ReasonRateLimited, extra: func(d *harness.Rig) {
		d.Exec(`insert into rebase.limits (task, held_until) values ('send-invoice', now() + interval '1 min')`)
	}},
	{when: "The rate of its task is used up", worker: fiveSlots, reason: rebase.ReasonRateLimited, extra: func(d *harness.Rig) {
		limited(rebase.Limits{Rate: rebase.Rate{Jobs: 1, Per: time.Hour}})(d)
		d.Exec(`insert into rebase.buckets (task, full_at) values ('send-invoice', now() + interval '1 hour')`)
	}},
	{when: "It waits for its children", row: `detailed = true, run_at = '9999-12-31 00:00Z'`, reason: rebase.ReasonChildren, extra: func(d *harness.Rig) {
		d.Exec(`insert into rebase.details (id, parent, waits) select i, case when i <> $1 then $1 end, i = $1 from unnest(array[$1, $1 + 1, $1 + 2]) i`, int64(harness.Invoice))
		d.Exec(`insert into rebase.jobs (id, task) select id, 'part' from rebase.details where parent is not null`)
	}},
	{when: "The rate of its lane is used up", row: `lane = 'acme'`, worker: `5, now(), '{"send-invoice": {"lane_rate": 0.001, "lane_burst": 1}}'`, reason: rebase.ReasonRateLimited,
		extra: func(d *harness.Rig) {
			d.Exec(`insert into rebase.lane_buckets (task, lane, full_at) values ('send-invoice', 'acme', now() + interval '15 min')`)
		}},
	{when: "An earlier job of its `Sequence` runs", extra: waitsFor(`'account-7', 4711, null`, held), reason: rebase.ReasonSequence},
	{when: "An earlier job of its `Sequence` is a dead letter", extra: waitsFor(`'account-7', 4711, null`, failed), reason: rebase.ReasonSequence,
		also: func(t *testing.T, x *rebase.Explanation) { require.Equal(t, []int64{41}, x.WaitsFor) }},
	{when: "It has the turn, and no worker has made it due", worker: fiveSlots, extra: waitsFor(`'account-7', 4711, null`, `status = 'succeeded', finished_at = now()`), reason: rebase.ReasonSequence},
	{when: "The jobs of `After` have not ended", extra: waitsFor(`null, null, '{40, 41}'`, held), reason: rebase.ReasonAfter},
	{when: "A job of `After` is a dead letter", extra: waitsFor(`null, null, '{40, 41}'`, failed), reason: rebase.ReasonAfter,
		also: func(t *testing.T, x *rebase.Explanation) { require.Equal(t, []int64{41, 40}, x.WaitsFor) }},
	{when: "It waits for a signal", row: waitsLong, reason: rebase.ReasonSignal, extra: inWait("approved", `now() + interval '71 h'`, false)},
	{when: "It waits for a signal, without a timeout",
		variant: `waits for "approved"; its last step was "ask"`,
		row:     waitsLong, reason: rebase.ReasonSignal, extra: inWait("approved", `now() + interval '11 years'`, false)},
	{when: "It is in a `Sleep`", row: waitsLong, reason: rebase.ReasonScheduled, extra: inWait("cool-off", `now() + interval '71 h'`, true)},
	{when: "It is in `AwaitChildren`",
		variant: `waits until its children have ended; 1 child left; its last step was "ask"; ` +
			`it depends on job 1 (part), which has been due since TIME; no live worker serves task "part"`,
		row: waitsLong, reason: rebase.ReasonChildren, extra: func(d *harness.Rig) {
			inWait("", `null`, false)(d)
			d.Enqueue("part", &rebase.EnqueueOptions{Parent: harness.Invoice})
		}},
	{when: "Its signal has arrived", row: waitsLong, reason: rebase.ReasonSignal, extra: func(d *harness.Rig) {
		inWait("approved", `now() + interval '71 h'`, false)(d)
		d.Exec(`select rebase.signal($1, 'approved')`, harness.Invoice)
	}},
	{when: "Its key was enqueued with `Replace`", row: `idempotency_key = 'k', key_hash = substring(sha256('k') for 16)`, worker: fiveSlots, reason: rebase.ReasonReplaced,
		extra: func(d *harness.Rig) {
			d.Offer("send-invoice", &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true})
		}},
	{when: "No worker serves the task", reason: rebase.ReasonUnserved},
	{when: "Its only worker is dead",
		variant: `…no live worker serves task "send-invoice"`,
		worker:  `5, now() - interval '91 s', '{}'`, reason: rebase.ReasonUnserved},
	{when: "The database rejects its claim", worker: `5, now(), '{"": [{"id": 4711, "task": "send-invoice", "error": "violates check constraint \"tenants\""}]}'`, reason: rebase.ReasonRejected},
	{when: "The database rejects all claims of its task",
		variant: `…the database rejects its claim, which is tried again: relation "audit" does not exist`,
		worker:  `5, now(), '{"": [{"id": 0, "task": "send-invoice", "error": "relation \"audit\" does not exist"}]}'`, reason: rebase.ReasonRejected},
	{when: "Another session locks its row", worker: fiveSlots, extra: func(d *harness.Rig) { locked(d) }, reason: rebase.ReasonLocked,
		also: func(t *testing.T, x *rebase.Explanation) { require.Len(t, x.Blockers, 1) }},
	{when: "Its worker died", row: `crashes = 1, attempts = 1`, worker: fiveSlots, reason: rebase.ReasonReaped},
	{when: "It is claimed ahead", row: held + `, started_at = null, attempts = 1`, worker: oneSlot, reason: rebase.ReasonClaimedAhead},
	{when: "It runs", row: held + `, started_at = now(), attempts = 1`, worker: fiveSlots, reason: rebase.ReasonRunning},
	{when: "It runs, and another session locks its row",
		variant: `has been running since TIME, in attempt 1 of 3, on w (its row is locked by PostgreSQL process 2718)`,
		row:     held + `, started_at = now(), attempts = 1`, worker: fiveSlots, extra: func(d *harness.Rig) { locked(d) }, reason: rebase.ReasonRunning},
	{when: "Its worker is silent", row: held + `, started_at = now(), attempts = 1`, worker: `5, now() - interval '2 min', '{}'`, extra: func(d *harness.Rig) { lives(d) }, reason: rebase.ReasonWorkerDied,
		also: func(t *testing.T, x *rebase.Explanation) {
			require.Positive(t, x.In)
			require.False(t, x.WorkerSeen.IsZero())
		}},
	{when: "Its worker is silent and unknown",
		variant: `is held by w, which has no heartbeat; if that worker has died, another one takes the job back after its lease ends in 42s`,
		row:     held + `, started_at = now(), attempts = 1`, extra: func(d *harness.Rig) { lives(d) }, reason: rebase.ReasonWorkerDied},
	{when: "Its worker is silent, and no other is alive",
		variant: `is held by w, last seen at TIME; if that worker has died, another one takes the job back after its lease ends in 42s; no worker is alive; a new one waits up to a minute before it takes the job back`,
		row:     held + `, started_at = now(), attempts = 1`, worker: `5, now() - interval '2 min', '{}'`, reason: rebase.ReasonWorkerDied},
	{when: "Its lease has ended", row: ended + `, started_at = now(), attempts = 1`, worker: fiveSlots, reason: rebase.ReasonWorkerDied,
		also: func(t *testing.T, x *rebase.Explanation) { require.Zero(t, x.In) }},
	{when: "Its lease has ended, and no worker is alive", row: ended + `, started_at = now(), attempts = 1`, worker: `5, now() - interval '2 min', '{}'`, reason: rebase.ReasonWorkerDied},
	{when: "Its lease has ended, and another session locks its row",
		variant: `was running on w, last seen at TIME; its lease ended at TIME, but its row is locked by PostgreSQL process 2718, and workers skip the job until that transaction ends`,
		row:     ended + `, started_at = now(), attempts = 1`, worker: fiveSlots, extra: func(d *harness.Rig) { locked(d) }, reason: rebase.ReasonWorkerDied},
	{when: "Its lease has ended, another session locks its row, and no worker is alive",
		variant: `was running on w, last seen at TIME; its lease ended at TIME, but its row is locked by PostgreSQL process 2718, and workers skip the job until that transaction ends; no worker is alive; a new one waits up to a minute before it takes the job back`,
		row:     ended + `, started_at = now(), attempts = 1`, worker: `5, now() - interval '2 min', '{}'`, extra: func(d *harness.Rig) { locked(d) }, reason: rebase.ReasonWorkerDied},
	{when: "It has succeeded", row: `status = 'succeeded', finished_at = now(), attempts = 2, locked_by = 'w'`, reason: rebase.ReasonSucceeded},
	{when: "It has failed", row: `status = 'failed', dead = true, finished_at = now(), attempts = 3, locked_by = 'w', last_error = '550 no such mailbox'`, reason: rebase.ReasonFailed},
	{when: "It was cancelled", row: `last_error = '421 try again later'`, extra: func(d *harness.Rig) { d.Cancel("cancelled by ann: the order was withdrawn") }, reason: rebase.ReasonCancelled},
	{when: "It will expire", row: `expires_at = now() + interval '71 h'`, reason: rebase.ReasonUnserved},
	{when: "It has expired, and still waits", row: `expires_at = now()`, worker: fiveSlots, reason: rebase.ReasonExpired},
	{when: "It has expired, and no worker is alive", row: `expires_at = now()`, reason: rebase.ReasonExpired},
	{when: "It has expired", row: `expires_at = now()`, reason: rebase.ReasonExpired,
		extra: func(d *harness.Rig) { d.Exec(`select rebase.expire(array[$1::bigint], 0)`, harness.Invoice) }},
	// The error of the attempt before is not why it was cancelled.
	{when: "It was cancelled without a reason",
		variant: `was cancelled at TIME`,
		row:     `last_error = '421 try again later'`, extra: func(d *harness.Rig) { d.Cancel("") }, reason: rebase.ReasonCancelled},
}

// held is a claim of the worker w; of ended the lease is over.
const (
	held  = `status = 'running', fence = 1, locked_by = 'w', locked_until = now() + interval '5 min'`
	ended = `status = 'running', fence = 1, locked_by = 'w', locked_until = now() - interval '1 s'`
)

const failed = `status = 'failed', dead = true, finished_at = now()`

// waitsFor parks the job with a sequence, a place and dependencies. Job 40 is pending, and job 41 has the turn in "account-7".
func waitsFor(conditions, job41 string) func(*harness.Rig) {
	return func(d *harness.Rig) {
		d.Exec(`update rebase.jobs set detailed = true, run_at = '9999-12-31 00:00Z';
			insert into rebase.jobs (id, task) values (40, 'post'), (41, 'post');
			update rebase.jobs set ` + job41 + ` where id = 41;
			insert into rebase.conditions (id, parked, sequence, place, after) values (41, false, 'account-7', -41, null), (4711, true, ` + conditions + `)`)
	}
}

// lives adds a worker of another task.
func lives(d *harness.Rig) {
	d.Exec(`insert into rebase.workers (id, host, tasks, lease, concurrency) values ('v', 'h', '{other}', '5 min', 5)`)
}

// limited sets limits of the task.
func limited(l rebase.Limits) func(*harness.Rig) {
	l.Task = "send-invoice"
	return func(d *harness.Rig) { require.NoError(d.T, d.Q.SetLimits(d.T.Context(), l)) }
}

func pausedLane(d *harness.Rig) {
	require.NoError(d.T, d.Q.PauseLane(d.T.Context(), "send-invoice", "acme"))
}

// busy makes a job that the worker w holds.
func busy(d *harness.Rig, task, lane string) {
	d.T.Helper()
	d.Claimed(d.Offer(task, &rebase.EnqueueOptions{Lane: lane}).ID)
}

// locked takes a lock on the job's row until the test ends.
func locked(d *harness.Rig) {
	d.T.Helper()
	tx := d.Begin(pgx.TxOptions{})
	_, err := tx.Exec(d.T.Context(), `select from rebase.jobs where id = $1 for update`, harness.Invoice)
	require.NoError(d.T, err)
}

// For every Reason, the fields and the sentence.
func TestEveryReasonHasItsSentence(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	sentences := make([]string, len(explainCases))
	t.Run("cases", func(t *testing.T) {
		for i, c := range explainCases {
			t.Run(c.when, func(t *testing.T) {
				t.Parallel()
				sentences[i] = abridged(t, plain(c.explain(t)))
			})
		}
	})
	var b strings.Builder
	seen := map[rebase.Reason]bool{}
	for i, c := range explainCases {
		if c.variant != "" {
			require.Equal(t, c.variant, sentences[i], c.when)
			continue
		}
		seen[c.reason] = true
		fmt.Fprintf(&b, "%s (%s): %s\n", c.when, c.reason, sentences[i])
	}
	require.Len(t, seen, 26, "a row for each Reason")
	compareRecord(t, b.String())
}

const waitsLong = `detailed = true, run_at = now() + interval '71 h'`

// inWait gives the job a step and an open wait.
func inWait(name, deadline string, sleeps bool) func(*harness.Rig) {
	return func(d *harness.Rig) {
		d.Exec(`insert into rebase.steps (job, kind, name, value, deadline, sleeps)
			values ($1, 'step', 'ask', '1', null, false), ($1, 'wait', $2, null, `+deadline+`, $3)`, harness.Invoice, name, sleeps)
		d.Exec(`insert into rebase.conditions (id, awaits, due) select id, $1, run_at from rebase.jobs`, name)
	}
}

// explain creates the state and calls Explain.
func (c explainCase) explain(t *testing.T) string {
	d := harness.NewRig(t)
	d.Exec(`insert into rebase.jobs (id, task) values ($1, 'send-invoice')`, harness.Invoice)
	if c.row != "" {
		d.Exec(`update rebase.jobs set `+c.row+` where id = $1`, harness.Invoice)
	}
	if c.worker != "" {
		d.Exec(`insert into rebase.workers (id, host, tasks, lease, concurrency, seen_at, limits) values ('w', 'h', '{send-invoice,other}', '5 min', ` + c.worker + `)`)
	}
	if c.extra != nil {
		c.extra(d)
	}
	x, err := d.Q.Explain(t.Context(), harness.Invoice)
	require.NoError(t, err)
	require.Equal(t, c.reason, x.Reason, x.String())
	require.EqualValues(t, harness.Invoice, x.Job.ID)
	if c.also != nil {
		c.also(t, x)
	}
	return x.String()
}

var (
	timeOfDay = regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\dZ`)
	period    = regexp.MustCompile(`(in|at most) (\dm)?[0-9.]+m?s`)
	remaining = regexp.MustCompile(`7[01]h\d+m\d+s`)
	process   = regexp.MustCompile(`process \d+`)
)

// plain is the sentence without what varies.
func plain(s string) string {
	s = timeOfDay.ReplaceAllString(s, "TIME")
	s = remaining.ReplaceAllString(s, "71h0m0s")
	s = period.ReplaceAllString(s, "$1 42s")
	return process.ReplaceAllString(s, "process 2718")
}

// abridged leaves out the beginning that sentences have in common. Three dots stand for "has been due since TIME;".
func abridged(t *testing.T, sentence string) string {
	t.Helper()
	rest, found := strings.CutPrefix(sentence, "job 4711 (send-invoice) ")
	require.True(t, found, sentence)
	if why, due := strings.CutPrefix(rest, "has been due since TIME; "); due {
		return "…" + why
	}
	return rest
}

// compareRecord compares the sentences with their file, or writes it.
func compareRecord(t *testing.T, sentences string) {
	t.Helper()
	const file = "testdata/explanations.txt"
	if *harness.Update {
		require.NoError(t, os.WriteFile(file, []byte(sentences), 0o644))
	}
	recorded, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, string(recorded), sentences, "run the test with -update")
}

// A real worker's job, explained from its own handler, and others that wait for it.
func TestExplainKnowsARealWorker(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	began, release := make(chan int64), make(chan struct{})
	r.EnqueueMany("x", 2, nil)
	s := r.Handle("x", &rebase.WorkerOptions{Concurrency: 1}, func(_ context.Context, job *rebase.Job) error {
		began <- job.ID
		<-release
		return nil
	})
	first := harness.Await(t, began)
	x, err := r.Q.Explain(t.Context(), first)
	require.NoError(t, err)
	require.Equal(t, rebase.ReasonRunning, x.Reason, x.String())
	require.Equal(t, []int{1, 1}, []int{x.Slots, x.Busy}, "the worker recorded its slots before its first claim")
	second := harness.Ask[int64](r, `select id from rebase.jobs where id <> $1`, first)
	x, err = r.Q.Explain(t.Context(), second)
	require.NoError(t, err)
	require.Contains(t, []rebase.Reason{rebase.ReasonSlotsBusy, rebase.ReasonClaimedAhead}, x.Reason, x.String())
	close(release)
	require.Equal(t, second, harness.Await(t, began))
	r.Ends(second, rebase.StatusSucceeded)
	require.NoError(t, s.Stop())
	third := r.Enqueue("x", nil)
	x, err = r.Q.Explain(t.Context(), third)
	require.NoError(t, err)
	require.Equal(t, rebase.ReasonUnserved, x.Reason, "a worker that has ended is gone: %s", x)
	_, err = r.Q.Explain(t.Context(), 404)
	require.ErrorIs(t, err, rebase.ErrNotFound)
}
