package repository_test

// These tests run the text of the queries for autoscalers and for waiting, with only the documented grants.

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

// markedSQL returns the block that follows the comment with the name.
func markedSQL(t *testing.T, page, name string) string {
	t.Helper()
	_, rest, found := strings.Cut(documents(t)[page], "<!-- sql: "+name+" -->\n```sql\n")
	require.True(t, found, "%s has no block %q", page, name)
	text, _, _ := strings.Cut(rest, "```")
	return text
}

// An autoscaler watches a queue that has no running worker.
type autoscaler struct {
	*harness.Rig
	session *harness.Rig
	query   string
}

func newAutoscaler(t *testing.T) autoscaler {
	const page = "docs/operations/autoscaling.md"
	r := harness.NewRig(t)
	role := r.NewRole("autoscaler")
	r.Exec(strings.ReplaceAll(markedSQL(t, page, "role autoscaler"), "autoscaler", role))
	query := regexp.MustCompile(`query: (.*)`).FindStringSubmatch(documents(t)[page])[1]
	return autoscaler{r, r.As(role), query}
}

//go:embed testdata/released_demand.sql
var releasedDemandSQL string

// demand also requires that the query of earlier releases has the same result.
func (a autoscaler) demand() int {
	n := harness.Ask[int](a.session, a.query)
	require.Equal(a.T, n, harness.Ask[int](a.session, releasedDemandSQL))
	return n
}

func (a autoscaler) ok(err error) {
	a.T.Helper()
	require.NoError(a.T, err)
}

const approved rebase.Signal[any] = "approved"

// work runs a worker until it has nothing to do, and returns the number of its runs.
func (a autoscaler) work() int {
	w := a.Worker(nil)
	w.Register("plain", harness.Succeed, nil)
	w.Register("refused", func(_ context.Context, job *rebase.Job) error {
		if job.ID == 1 && job.Runs == 1 {
			return rebase.RateLimited(time.Hour, nil)
		}
		return nil
	}, nil)
	w.Register("awaits", func(ctx context.Context, job *rebase.Job) error {
		_, _, err := approved.Await(ctx, job, time.Hour)
		return err
	}, nil)
	n, err := w.RunOnce(a.T.Context())
	a.ok(err)
	return n
}

// settle does the present work. The jobs that remain only wait.
func (a autoscaler) settle() {
	a.T.Helper()
	a.work()
	a.idle()
}

func (a autoscaler) idle() {
	a.T.Helper()
	require.Zero(a.T, a.demand())
}

func (a autoscaler) anHourPasses() { rebasetest.Advance(a.T, a.Pool, time.Hour) }

func (a autoscaler) pauseLane(lane string) {
	a.ok(a.Q.PauseLane(a.T.Context(), "plain", lane))
}

// crashed enqueues a job that is claimed alone, because it has killed two workers.
func (a autoscaler) crashed(opts *rebase.EnqueueOptions) {
	a.Exec(`update rebase.jobs set crashes = 2 where id = $1`, a.Enqueue("plain", opts))
}

func inLane(lane string) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{Lane: lane} }

// The test measures one worker with a full pool, because all of them would take the connections of other tests.
func TestTheAutoscalersMaximumLeavesConnectionsForTheApplication(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	page := documents(t)["docs/operations/autoscaling.md"]
	blocks, _ := split("", page)
	number := func(text, pattern string) int {
		m := regexp.MustCompile(pattern).FindStringSubmatch(text)
		require.NotNil(t, m, pattern)
		n, err := strconv.Atoi(m[1])
		require.NoError(t, err)
		return n
	}
	maximum := number(blocks[0].text, `maxReplicaCount: (\d+)`)
	target := number(blocks[0].text, `targetQueryValue: "(\d+)"`)
	poolSize := number(page, "`MaxConns` of (\\d+)")

	a := newAutoscaler(t)
	a.EnqueueMany("plain", 1100, nil)
	process := a.Another(func(c *pgxpool.Config) {
		c.MaxConns = int32(poolSize)
		c.ConnConfig.RuntimeParams["application_name"] = "scaled"
	})
	for range poolSize {
		process.Begin(pgx.TxOptions{})
	}
	w := process.Worker(&rebase.WorkerOptions{Concurrency: target})
	w.Register("plain", harness.Succeed, &rebase.TaskOptions{Rate: rebase.Rate{Jobs: 1, Per: time.Hour}})
	process.Start(w)
	a.Until(func() bool { return a.Count("status = 'succeeded'") == 1 }, "the first job ends")
	each := number(page, `uses up to (\d+)`)
	const sessionsSQL = `select count(*) from pg_stat_activity where datname = current_database() and application_name = 'scaled'`
	lasting := each - 1 // the session that examines a full pool is brief
	a.Until(func() bool { return harness.Ask[int](a.Rig, sessionsSQL) == lasting }, "the worker has %d sessions", lasting)

	require.Equal(t, number(page, `asks for (\d+) workers`), a.demand()/target)
	require.Equal(t, number(page, `needs (\d+) connections`), maximum*each)
	require.Less(t, 2*maximum*each, 75, "a deploy leaves a quarter of the default max_connections")
}

// Each case checks the states in which jobs only wait, and ends with work for a worker.
func TestTheAutoscalersQueryIsAboveZeroOnlyWhileAWorkerIsNeeded(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	ctx := t.Context()
	later := &rebase.EnqueueOptions{Delay: time.Hour}
	cases := map[string]func(a autoscaler){
		"a due job":           func(a autoscaler) { a.Enqueue("plain", nil) },
		"a due job in a lane": func(a autoscaler) { a.Enqueue("plain", inLane("ann")) },
		"a due job of the last task": func(a autoscaler) {
			a.Enqueue("awaits", later)
			a.Enqueue("plain", nil)
		},
		"a later time": func(a autoscaler) {
			a.Enqueue("plain", later)
			a.Enqueue("plain", &rebase.EnqueueOptions{Delay: time.Hour, Lane: "ann"})
			a.idle()
			a.anHourPasses()
		},
		"a signal": func(a autoscaler) {
			id := a.Enqueue("awaits", nil)
			a.settle()
			a.ok(approved.Send(ctx, a.Q, id, nil))
		},
		"the deadline of a wait": func(a autoscaler) {
			a.Enqueue("awaits", nil)
			a.settle()
			a.anHourPasses()
		},
		"a new sequence": func(a autoscaler) { a.Enqueue("plain", &rebase.EnqueueOptions{Sequence: "s"}) },
		"the next turn of a sequence": func(a autoscaler) {
			first := a.Enqueue("awaits", &rebase.EnqueueOptions{Sequence: "s"})
			a.Enqueue("plain", &rebase.EnqueueOptions{Sequence: "s"})
			a.settle()
			a.ok(a.Q.Cancel(ctx, first, ""))
		},
		"the end of the last child": func(a autoscaler) {
			a.Enqueue("plain", &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "awaits"}}})
			a.settle()
			a.ok(a.Q.Cancel(ctx, a.Listed(rebase.Filter{Task: "awaits"})[0], ""))
		},
		"the end of a job in After": func(a autoscaler) {
			first := a.Enqueue("plain", later)
			a.Enqueue("plain", &rebase.EnqueueOptions{After: []int64{first}, AnyOutcome: true})
			a.settle()
			a.ok(a.Q.Cancel(ctx, first, ""))
		},
		"a replacement": func(a autoscaler) {
			a.Enqueue("plain", &rebase.EnqueueOptions{IdempotencyKey: "k", Delay: time.Hour})
			a.idle()
			a.Offer("plain", &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true})
		},
		"a schedule": func(a autoscaler) {
			a.ok(a.Q.SetSchedule(ctx, rebase.Schedule{ID: "s", Task: "plain", Cron: harness.DistantCron()}))
			a.idle()
			a.Exec(`update rebase.schedules set next_slot = next_slot - interval '2 years', next_run_at = next_run_at - interval '2 years', paused = true`)
			a.idle()
			a.Exec(`update rebase.schedules set paused = false, error = 'unknown zone'`)
			a.idle()
			a.Exec(`update rebase.schedules set error = null`)
		},
		"a paused task": func(a autoscaler) {
			a.ok(a.Q.PauseTask(ctx, "plain"))
			a.Enqueue("plain", nil)
			a.Enqueue("plain", inLane("ann"))
			a.crashed(inLane("ann"))
			a.idle()
			a.ok(a.Q.ResumeTask(ctx, "plain"))
		},
		"a paused lane": func(a autoscaler) {
			a.pauseLane("ann")
			a.Enqueue("plain", inLane("ann"))
			a.crashed(inLane("ann"))
			a.idle()
			a.ok(a.Q.ResumeLane(ctx, "plain", "ann"))
		},
		"a job behind the backlog of a paused lane": func(a autoscaler) {
			a.pauseLane("ann")
			a.EnqueueMany("plain", 1001, inLane("ann"))
			a.Enqueue("plain", &rebase.EnqueueOptions{Delay: time.Hour, Lane: "bob"})
			a.idle()
			a.Enqueue("plain", inLane("cy"))
		},
		"a job behind the backlog of another task": func(a autoscaler) {
			a.ok(a.Q.PauseTask(ctx, "awaits"))
			a.EnqueueMany("awaits", 1000, inLane("ann"))
			a.idle()
			a.Enqueue("plain", inLane("bob"))
		},
		"a job behind many finished ones": func(a autoscaler) {
			a.Exec(`insert into rebase.jobs (task, lane, status, finished_at) select 'plain', 'ann', 'succeeded', now() from generate_series(1, 1000)`)
			a.idle()
			a.Enqueue("plain", inLane("bob"))
		},
		"a crashed job": func(a autoscaler) {
			a.crashed(later)
			a.idle()
			a.anHourPasses()
		},
	}
	for name, lane := range map[string]string{"a task on hold": "", "a lane on hold": "ann"} {
		cases[name] = func(a autoscaler) {
			a.Enqueue("refused", inLane(lane))
			a.settle()
			a.Enqueue("refused", inLane("ann"))
			a.idle()
			a.anHourPasses()
		}
	}
	for name, prepare := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAutoscaler(t)
			a.idle()
			prepare(a)
			require.Positive(t, a.demand())
			require.Positive(t, a.work(), "a worker was needed")
			a.idle()
		})
	}
}

func TestTheAutoscalersQueryCountsRunningJobsEvenOfAPausedTaskOrADeadWorker(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	a := newAutoscaler(t)
	id := a.Enqueue("plain", nil)
	a.Crash("plain", nil, harness.Always)
	require.Equal(t, rebase.StatusRunning, a.Status(id))
	a.EnqueueMany("plain", 6, inLane("ann"))
	require.Equal(t, 7, a.demand())
	a.ok(a.Q.PauseTask(t.Context(), "plain"))
	require.Equal(t, 1, a.demand())
	a.Expire()
	require.Equal(t, 1, a.demand())
	a.Reap()
	require.Equal(t, rebase.StatusPending, a.Status(id))
	a.idle()
}

func TestTheAutoscalersQueryCountsEachDueJobOnceUpTo1000(t *testing.T) {
	inRoot(t)
	t.Parallel()
	a := newAutoscaler(t)
	for _, task := range []string{"plain", "awaits"} {
		a.Enqueue(task, nil)
		a.Enqueue(task, inLane("ann"))
		a.Enqueue(task, &rebase.EnqueueOptions{Delay: time.Hour})
		a.Ended(a.Enqueue(task, nil), rebase.StatusSucceeded)
	}
	dead := a.Enqueue("plain", nil)
	a.Ended(dead, rebase.StatusFailed)
	a.Exec(`update rebase.jobs set crashes = 2 where id = $1`, dead)
	a.crashed(nil)
	require.Equal(t, 5, a.demand())
	a.EnqueueMany("plain", 998, nil)
	require.Equal(t, 1000, a.demand())
}

func TestTheAutoscalersQueryReadsFewPagesOfALargeQueue(t *testing.T) {
	inRoot(t)
	pgtest.InLong(t)
	t.Parallel()
	const jobs = 1_000_000
	for name, c := range map[string]struct {
		lane, runAt, finishedAt string
		demand, pages           int
	}{
		"finished":                 {`''`, `now()`, `now()`, 0, 100},
		"due":                      {`''`, `now()`, `null`, 1000, 300},
		"due in their own lanes":   {`n::text`, `now()`, `null`, 1000, 6000},
		"later in their own lanes": {`n::text`, `now() + interval '1 day'`, `null`, 0, 100},
		"in a paused lane":         {`case when n > 200 then 'paused' else n::text end`, `now() + (n <= 200)::int * interval '1 day'`, `null`, 0, 2500},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAutoscaler(t)
			a.pauseLane("paused")
			a.Exec(`alter table rebase.jobs set (autovacuum_enabled = false)`)
			a.Exec(`insert into rebase.jobs (task, finished_at, status) select 'plain', now(), 'succeeded' from generate_series(1, 1000)`)
			a.Exec(`analyze rebase.jobs`)
			a.Exec(fmt.Sprintf(`
				insert into rebase.jobs (task, lane, run_at, finished_at, status)
				select 'plain', %s, %s, f, case when f is null then 'pending' else 'succeeded' end
				from generate_series(1, $1) n, (values (%s::timestamptz)) v (f)`, c.lane, c.runAt, c.finishedAt), jobs)
			for _, state := range []string{"with the statistics of an idle queue", "analysed"} {
				require.Equal(t, c.demand, a.demand())
				var plans []struct{ Plan *harness.PlanNode }
				a.ok(json.Unmarshal(harness.Ask[[]byte](a.session, "explain (analyze, buffers, format json) "+a.query), &plans))
				plan := plans[0].Plan
				t.Logf("%s: %d pages, %.1f ms", state, plan.Hit+plan.Read, plan.Time)
				require.Less(t, plan.Hit+plan.Read, c.pages, "%s\n%s", state, plan.Text(0))
				a.Exec(`analyze`)
			}
		})
	}
}

// A waiter is a program in another language.
func newWaiter(t *testing.T) (owner, waiter *harness.Rig) {
	r := harness.NewRig(t)
	role := harness.Role(t, r.Pool, "enqueuer")
	r.Exec(strings.ReplaceAll(markedSQL(t, "docs/reference/sql.md", "role waiter"), "TO waiter", "TO "+role))
	return r, r.As(role)
}

func TestTheDocumentedWaitReportsEachOutcome(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	r, waiter := newWaiter(t)
	query := strings.Replace(markedSQL(t, "docs/reference/sql.md", "outcome"), "17", "$1", 1)
	poll := func(id int64) []any {
		rows, _ := waiter.Pool.Query(t.Context(), query, id)
		found, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) ([]any, error) { return row.Values() })
		require.NoError(t, err)
		if len(found) == 0 {
			return nil
		}
		return found[0]
	}
	enqueue := func(attempts int) int64 {
		return harness.Ask[int64](waiter, `select rebase.enqueue('export', max_attempts => $1)`, attempts)
	}
	succeeds, silent, fails, retries, cancelled := enqueue(1), enqueue(1), enqueue(1), enqueue(2), enqueue(1)
	require.Equal(t, []any{false, "pending", nil, nil}, poll(succeeds))
	require.NoError(t, r.Q.Cancel(t.Context(), cancelled, "too late"))
	r.Once("export", &rebase.WorkerOptions{Backoff: harness.At(time.Hour)}, func(_ context.Context, job *rebase.Job) error {
		switch job.ID {
		case succeeds:
			return job.SetResult("all.zip")
		case silent:
			return nil
		}
		return harness.ErrBoom
	})
	require.Equal(t, []any{true, "succeeded", "all.zip", nil}, poll(succeeds))
	require.Equal(t, []any{true, "succeeded", nil, nil}, poll(silent))
	require.Equal(t, []any{true, "failed", nil, harness.ErrBoom.Error()}, poll(fails))
	require.Equal(t, []any{false, "pending", nil, harness.ErrBoom.Error()}, poll(retries))
	require.Equal(t, []any{true, "cancelled", nil}, poll(cancelled)[:3])
	require.Nil(t, poll(cancelled+1))

	_, err := waiter.Pool.Exec(t.Context(), `select payload from rebase.jobs`)
	harness.RequireState(t, err, "42501")
}

func TestTheDocumentedEnqueuesReturnTheIDOfATakenKey(t *testing.T) {
	inRoot(t)
	t.Parallel()
	r, waiter := newWaiter(t)
	recipe, err := os.ReadFile("examples/patterns/id_of_key.sql")
	require.NoError(t, err)
	statements := strings.SplitAfter(string(recipe), ";")
	ofKey, ofKeptKey := statements[0], statements[1]
	request := func(statement string) int64 { return harness.Ask[int64](waiter, statement) }
	plain, kept := request(ofKey), request(ofKeptKey)
	require.Equal(t, plain, request(ofKey))
	require.Equal(t, kept, request(ofKeptKey))
	require.Equal(t, 2, r.Once("export", nil, harness.Succeed))
	require.Greater(t, request(ofKey), kept)
	require.Equal(t, kept, request(ofKeptKey))
}
