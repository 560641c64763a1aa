package bulk_test

// Operations on the jobs that a filter selects. redrive_test.go has those on dead letters.

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// each are the operations that can change many jobs.
func each(d *harness.Rig) map[string]func(context.Context, rebase.Filter) (int, error) {
	return map[string]func(context.Context, rebase.Filter) (int, error){
		"cancel":  func(ctx context.Context, f rebase.Filter) (int, error) { return d.Q.CancelAll(ctx, f, "not needed") },
		"delete":  d.Q.DeleteAll,
		"run now": d.Q.RunNow,
	}
}

func scheduled(d *harness.Rig, task string, n int) {
	d.Exec(`insert into rebase.jobs (task, lane, run_at) select $1, 'lane' || i % 2, now() + i * interval '1 hour' from generate_series(1, $2::int) i`, task, n)
}

// An empty filter would change every job of the queue, usually because a variable was empty.
func TestAnEmptyFilterChangesNoJob(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	scheduled(d, "t", 3)
	before := harness.List[string](d, `select j::text from rebase.jobs j order by id`)
	for name, change := range each(d) {
		for _, f := range []rebase.Filter{{}, {Limit: 5, Newest: true}, {Meta: map[string]string{}}} {
			n, err := change(t.Context(), f)
			require.Zero(t, n)
			invalid, ok := errors.AsType[*rebase.PayloadError](err)
			require.True(t, ok, "%s: %v", name, err)
			require.Equal(t, "filter", invalid.Field)
		}
		n, err := change(t.Context(), rebase.Filter{IDs: rebase.IDs()})
		require.NoError(t, err)
		require.Zero(t, n, "an empty list of ids selects no job")
		_, err = change(t.Context(), rebase.Filter{Task: "a\x00"})
		require.ErrorContains(t, err, "Task")
	}
	require.Equal(t, before, harness.List[string](d, `select j::text from rebase.jobs j order by id`))
}

// A status that the operation cannot change is an error, and not an empty result.
func TestAnOperationRejectsAStatusThatItCannotChange(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	all := each(d)
	for name, status := range map[string]rebase.Status{"cancel": rebase.StatusFailed, "delete": rebase.StatusRunning, "run now": rebase.StatusRunning} {
		_, err := all[name](t.Context(), rebase.Filter{Status: status})
		require.ErrorContains(t, err, string(status))
		invalid, ok := errors.AsType[*rebase.PayloadError](err)
		require.True(t, ok)
		require.Equal(t, "Status", invalid.Field)
	}
}

func TestCancelAllCancelsTheUnfinishedJobsThatTheFilterSelects(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	d.FillStates()
	one := rebase.Filter{Task: "task1"}
	counts, err := d.Q.Count(t.Context(), one)
	require.NoError(t, err)
	require.Equal(t, map[rebase.Status]int{"pending": 1, "running": 1, "succeeded": 1, "failed": 1, "cancelled": 1}, counts)
	n, err := d.Q.CancelAll(t.Context(), one, "sent twice")
	require.NoError(t, err)
	require.Equal(t, 2, n)
	for id, want := range map[int64]rebase.Status{1: "cancelled", 2: "cancelled", 3: "succeeded", 4: "failed", 6: "pending", 7: "running"} {
		require.Equal(t, want, d.Status(id), "job %d", id)
	}
	job, err := d.Q.Job(t.Context(), 2)
	require.NoError(t, err)
	require.Equal(t, "sent twice", job.LastError)
	require.Equal(t, "cancelled", job.History[0].Outcome)
	require.NotNil(t, job.FinishedAt)
	require.NoError(t, d.Q.Cancel(t.Context(), 7, "sent twice"))
	row := `select to_jsonb(j) - '{id,task,lane,meta,created_at,finished_at,updated_at}'::text[] #- '{history,0,ended_at}' from rebase.jobs j where id = $1`
	require.JSONEq(t, harness.Ask[string](d, row, 7), harness.Ask[string](d, row, 2), "Cancel and CancelAll leave the same row")
}

// The context of a running handler ends, as after Cancel.
func TestCancelAllEndsRunningHandlers(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	started, causes := make(chan struct{}, 3), make(chan error, 3)
	w := r.Worker(nil)
	w.Register("t", func(ctx context.Context, _ *rebase.Job) error {
		started <- struct{}{}
		<-ctx.Done()
		causes <- context.Cause(ctx)
		return nil
	}, nil)
	r.Start(w)
	for range 3 {
		r.Enqueue("t", nil)
		harness.Await(t, started)
	}
	n, err := r.Q.CancelAll(t.Context(), rebase.Filter{Status: rebase.StatusRunning, Task: "t"}, "")
	require.NoError(t, err)
	require.Equal(t, 3, n)
	for range 3 {
		require.ErrorIs(t, harness.Await(t, causes), rebase.ErrCancelled)
	}
}

// CancelAll and RunNow read unfinished jobs in another order than a listing of all jobs. With its cursor, they return an error.
func TestAnOperationContinuesFromTheCursorOfAListing(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"cancel", "delete", "run now"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := harness.NewRig(t)
			scheduled(d, "t", 3)
			after := func(f rebase.Filter) rebase.Filter {
				f.Limit = 1
				for job, err := range d.Q.Jobs(t.Context(), f) {
					require.NoError(t, err)
					f.Cursor = job.Cursor()
				}
				return f
			}
			if name != "delete" {
				_, err := each(d)[name](t.Context(), after(rebase.Filter{Task: "t"}))
				refused, ok := errors.AsType[*rebase.PayloadError](err)
				require.True(t, ok, "%v", err)
				require.Equal(t, "Cursor", refused.Field)
			}
			rest := after(rebase.Filter{Task: "t", Status: rebase.StatusPending})
			rest.Limit = 0
			n, err := each(d)[name](t.Context(), rest)
			require.NoError(t, err)
			require.Equal(t, 2, n)
		})
	}
}

func TestDeleteAllLeavesRunningJobs(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	d.FillStates()
	n, err := d.Q.DeleteAll(t.Context(), rebase.Filter{Task: "task1"})
	require.NoError(t, err)
	require.Equal(t, 4, n)
	n, err = d.Q.DeleteAll(t.Context(), rebase.Filter{Status: rebase.StatusFailed})
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Equal(t, []int64{2, 6, 7, 8, 10}, harness.List[int64](d, `select id from rebase.jobs order by id`))
}

// A job that is due already keeps its place in the queue.
func TestRunNowBringsForwardOnlyJobsThatAreNotDue(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	due := d.Offer("t", nil).ID
	at := harness.Ask[time.Time](d, `select run_at::timestamptz from rebase.jobs where id = $1`, due)
	scheduled(d, "t", 3)
	scheduled(d, "other", 1)
	n, err := d.Q.RunNow(t.Context(), rebase.Filter{Task: "t"})
	require.NoError(t, err)
	require.Equal(t, 3, n)
	require.Equal(t, at, harness.Ask[time.Time](d, `select run_at::timestamptz from rebase.jobs where id = $1`, due))
	require.Equal(t, 4, d.Drain(map[string]rebase.Handler{"t": harness.Succeed, "other": harness.Succeed}))
}

// An operation on a thousand jobs has several commits, stops at its limit, and continues after a job that the database refuses to
// change and after one that another transaction has locked.
func TestAnOperationOnManyJobsSkipsLockedAndRefusedOnes(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"cancel", "delete", "run now"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := harness.NewRig(t)
			change := each(d)[name]
			scheduled(d, "t", 1200)
			d.Exec(`create function refuse() returns trigger language plpgsql as $$ begin raise exception 'hands off'; end $$`)
			d.Exec(`create trigger refuse before update or delete on rebase.jobs for each row when (old.id = 700) execute function refuse()`)
			tx := d.Begin(pgx.TxOptions{})
			_, err := tx.Exec(t.Context(), `select from rebase.jobs where id in (2, 5) for update`)
			require.NoError(t, err)
			n, err := change(t.Context(), rebase.Filter{Task: "t", Lane: "lane1", Limit: 100})
			require.NoError(t, err)
			require.Equal(t, 100, n)
			n, err = change(t.Context(), rebase.Filter{Task: "t"})
			require.ErrorContains(t, err, "job 700: ")
			require.ErrorContains(t, err, "hands off")
			require.Equal(t, 1200-100-3, n)
			require.NoError(t, tx.Rollback(t.Context()))
			n, err = change(t.Context(), rebase.Filter{Task: "t", Lane: "lane0"})
			require.ErrorContains(t, err, "job 700: ")
			require.Equal(t, 1, n, "job 2; 5 is in the other lane")
		})
	}
}

// New jobs that arrive during an operation do not keep it from ending, and stay as they are.
func TestAnOperationLeavesJobsThatWereEnqueuedAfterItBegan(t *testing.T) {
	t.Parallel()
	all := rebase.Filter{Task: "t"}
	for name, c := range map[string]struct {
		operation string
		filter    rebase.Filter
	}{
		"cancel":                           {"cancel", all},
		"delete":                           {"delete", all},
		"run now":                          {"run now", all},
		"a filter that ends in the future": {"delete", rebase.Filter{Task: "t", CreatedBefore: time.Now().AddDate(1, 0, 0), Limit: 601}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := harness.NewRig(t)
			scheduled(d, "t", 600)
			d.Exec(`create function another() returns trigger language plpgsql as $$ begin
				insert into rebase.jobs (task, run_at, created_at) values ('t', now() + interval '1 year', clock_timestamp());
				return null;
			end $$`)
			d.Exec(`create trigger another after update or delete on rebase.jobs for each row execute function another()`)
			n, err := each(d)[c.operation](t.Context(), c.filter)
			require.NoError(t, err)
			require.Equal(t, 600, n)
			require.Equal(t, 600, harness.Ask[int](d, `select count(*) from rebase.jobs where status = 'pending' and run_at > now() + interval '300 days'`))
		})
	}
}

// If the context ends, the committed part stays.
func TestAnInterruptedOperationKeepsWhatIsCommitted(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	scheduled(d, "t", 1200)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	first := d.Begin(pgx.TxOptions{}) // the second page waits for this lock
	_, err := first.Exec(t.Context(), `create function slow() returns trigger language plpgsql as $$ begin perform pg_advisory_xact_lock(1); return new; end $$;
		create trigger slow before update on rebase.jobs for each row when (old.id > 1000) execute function slow()`)
	require.NoError(t, err)
	require.NoError(t, first.Commit(t.Context()))
	holder := d.Begin(pgx.TxOptions{})
	_, err = holder.Exec(t.Context(), `select pg_advisory_xact_lock(1)`)
	require.NoError(t, err)
	done := make(chan error, 1)
	n := 0
	go func() {
		var err error
		n, err = d.Q.CancelAll(ctx, rebase.Filter{Task: "t"}, "")
		done <- err
	}()
	d.LockWaits(1)
	cancel()
	require.ErrorIs(t, harness.Await(t, done), context.Canceled)
	require.Equal(t, harness.Ask[int](d, `select count(*) from rebase.jobs where status = 'cancelled'`), n)
	require.GreaterOrEqual(t, n, 500)
}

// Count stops at the limit, so that a preview of a large operation is quick.
func TestCountStopsAtItsLimit(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	d.Exec(`insert into rebase.jobs (task) select 't' || i % 2 from generate_series(1, 12000) i`)
	for limit, want := range map[int]int{0: 6000, 100: 100, 7000: 6000} {
		counts, err := d.Q.Count(t.Context(), rebase.Filter{Task: "t1", Limit: limit})
		require.NoError(t, err)
		require.Equal(t, map[rebase.Status]int{rebase.StatusPending: want}, counts)
	}
	_, err := d.Q.Count(t.Context(), rebase.Filter{Status: "odd"})
	require.ErrorContains(t, err, `unknown status "odd"`)
}

// While a worker runs short jobs of a task, many other jobs of the same task are cancelled. The worker loses no job, and nothing
// deadlocks. The log contains the worker's rates before and during the operation.
func TestALargeCancellationDoesNotDisturbTheWorkersOfItsTask(t *testing.T) {
	t.Parallel()
	pgtest.InLong(t)
	r := harness.NewRig(t)
	spam := 100_000
	wanted := 60_000
	r.Exec(`insert into rebase.jobs (task, lane, run_at) select 't', 'spam', now() + interval '1 hour' from generate_series(1, $1::int)`, spam)
	r.Exec(`insert into rebase.jobs (task, lane) select 't', 'wanted' || i % 10 from generate_series(1, $1::int) i`, wanted)
	var done atomic.Int64
	r.Handle("t", &rebase.WorkerOptions{Concurrency: 10}, func(ctx context.Context, _ *rebase.Job) error {
		done.Add(1)
		return child.Pause(ctx, time.Millisecond)
	})
	rate := func(f func()) float64 {
		began, before := time.Now(), done.Load()
		f()
		return float64(done.Load()-before) / time.Since(began).Seconds()
	}
	runUpTo := func(jobs int64) { // in steps, because the time for all of them depends on the machine
		for n := int64(1000); n <= jobs; n += 1000 {
			r.Until(func() bool { return done.Load() >= n }, "%d jobs have run", n)
		}
	}
	runUpTo(1000)
	alone := rate(func() { runUpTo(8000) })
	during := rate(func() {
		n, err := r.Q.CancelAll(t.Context(), rebase.Filter{Task: "t", Lane: "spam"}, "not needed")
		require.NoError(t, err)
		require.Equal(t, spam, n)
	})
	t.Logf("jobs per second: %.0f alone, %.0f during the cancellation", alone, during)
	runUpTo(int64(wanted))
	r.Until(func() bool { return r.Count(`status = 'succeeded'`) == wanted }, "all results are written")
	require.EqualValues(t, wanted, done.Load())
	require.Equal(t, spam, r.Count(`status = 'cancelled'`))
}

// A trigger can raise any SQLSTATE, including those that PostgreSQL uses for other purposes.
func TestAnOperationContinuesAfterAnExceptionWithAnyCode(t *testing.T) {
	t.Parallel()
	for _, code := range []string{"42501", "U0001", "23505"} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			d := harness.NewRig(t)
			scheduled(d, "t", 3)
			d.Exec(`create function refuse() returns trigger language plpgsql as $$ begin raise 'hands off' using errcode = '` + code + `'; end $$`)
			d.Exec(`create trigger refuse before update on rebase.jobs for each row when (old.id = 2) execute function refuse()`)
			n, err := d.Q.CancelAll(t.Context(), rebase.Filter{Task: "t"}, "")
			require.Equal(t, 2, n)
			require.ErrorContains(t, err, "job 2: ")
		})
	}
}

func TestAUniqueIndexOfTheApplicationIsNotATakenKey(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	d.Exec(`create unique index mine on rebase.jobs (lane) where finished_at is null`)
	id := d.Offer("t", nil).ID
	d.Ended(id, rebase.StatusFailed)
	d.Offer("t", nil)
	require.ErrorContains(t, d.Q.Retry(t.Context(), id), "mine")
	_, err := d.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.ErrorContains(t, err, "mine")
}
