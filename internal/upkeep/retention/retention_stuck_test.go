package retention_test

// Jobs that can't be deleted, and an archive that doesn't return, hold up nothing else.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
	"github.com/rebasejobs/rebase/internal/upkeep/retention"
)

// old makes n jobs that succeeded long ago, by twos in the same instant, and one dead letter.
func old(r *harness.Rig, n int) (ids []int64) {
	ids = r.EnqueueMany("old", n, nil)
	r.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() - interval '1 year' + id / 2 * interval '1 second'`)
	dead := r.Enqueue("dead", nil)
	r.Exec(`update rebase.jobs set status = 'failed', dead = true, finished_at = now() - interval '1 year' where id = $1`, dead)
	return ids
}

// The jobs that a user's table refers to stay, and are logged; all others are deleted.
func TestJobsThatCannotBeDeletedAreSteppedOver(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	ids := old(r, 50)
	kept := []int64{ids[0], ids[20], ids[21], ids[49]}
	r.Exec(`create table orders (job bigint references rebase.jobs (id))`)
	r.Exec(`insert into orders select unnest($1::bigint[])`, kept)
	s := r.Handle("x", nil, harness.Succeed)
	r.Until(func() bool { return r.Count("true") == len(kept) }, "the others are gone, including dead letters")
	require.NoError(t, s.Stop())
	for _, id := range kept {
		require.Len(t, r.Log.Matching("ERROR", "deleting an old job failed", fmt.Sprintf("job_id=%d ", id), "orders_job_fkey"), 1)
	}
	require.Len(t, r.Log.Matching("ERROR"), len(kept), "nothing else is logged")
}

// So is one that a trigger refuses by the SQLSTATE of an outage.
func TestAJobRefusedAsIfInAnOutageIsSteppedOver(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := old(r, 20)
	r.Exec(`create function refuse() returns trigger language plpgsql as $$ begin raise exception 'no' using errcode = '08001'; end $$`)
	r.Exec(fmt.Sprintf(`create trigger refuse before delete on rebase.jobs for each row when (old.id = %d) execute function refuse()`, ids[7]))
	s := purger(r, nil, nil)
	r.Until(func() bool { return s.Purge() == nil && r.Count("true") == 1 }, "the others are gone")
	require.NotEmpty(t, r.Log.Matching("ERROR", "deleting an old job failed", fmt.Sprintf("job_id=%d ", ids[7])))
}

// The next sweep tries them again; many are counted.
func TestJobsThatWereSteppedOverAreTriedAgain(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := old(r, 50)
	r.Exec(`create table orders (job bigint references rebase.jobs (id))`)
	r.Exec(`insert into orders select unnest($1::bigint[])`, ids[:30])
	s := purger(r, nil, nil)
	r.Until(func() bool { return s.Purge() == nil && r.Count("true") == 30 }, "the others are gone")
	require.Equal(t, 30, r.Count("task = 'old'"))
	require.Len(t, r.Log.Matching("ERROR", "deleting an old job failed"), 10)
	require.Len(t, r.Log.Matching("ERROR", "many old jobs can't be deleted jobs=30"), 1)
	r.Exec(`drop table orders`)
	r.Until(func() bool { return s.Purge() == nil && r.Count("true") == 0 }, "these are also gone")
}

// Otherwise each sweep would archive the job again.
func TestAJobThatCannotBeDeletedIsNotArchived(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := old(r, 3)
	r.Exec(`create table orders (job bigint references rebase.jobs (id)); create table archive (job bigint, task text)`)
	r.Exec(`insert into orders values ($1)`, ids[1])
	s := purger(r, nil, func(ctx context.Context, tx pgx.Tx, jobs []*rebase.Job) error {
		for _, j := range jobs {
			if _, err := tx.Exec(ctx, `insert into archive values ($1, $2)`, j.ID, j.Task); err != nil {
				return err
			}
		}
		return nil
	})
	r.Until(func() bool { return s.Purge() == nil && r.Jobs() == 1 }, "the others are gone")
	require.Equal(t, []int64{ids[0], ids[2]}, harness.List[int64](r, `select job from archive where task = 'old' order by job`))
}

// A job that the archive refuses stays, and is logged; all others are deleted.
func TestAJobThatCannotBeArchivedIsSteppedOver(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := old(r, 50)
	s := purger(r, nil, func(_ context.Context, _ pgx.Tx, jobs []*rebase.Job) error {
		if slices.ContainsFunc(jobs, func(j *rebase.Job) bool { return j.ID == ids[2] }) {
			return harness.ErrBoom
		}
		return nil
	})
	r.Until(func() bool { return s.Purge() == nil && r.Count("true") == 1 }, "the others are gone")
	require.Equal(t, 1, r.Count("id = $1", ids[2]))
	require.Len(t, r.Log.Matching("ERROR", "deleting an old job failed", fmt.Sprintf("job_id=%d ", ids[2]), "boom"), 1)
}

// So does one that the archive never has the time for.
func TestAJobThatIsTooSlowToArchiveIsSteppedOver(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := old(r, 1)[0]
	s := purger(r, &harness.SteadyLease, func(ctx context.Context, _ pgx.Tx, jobs []*rebase.Job) error {
		if jobs[0].ID == id {
			<-ctx.Done()
		}
		return ctx.Err()
	})
	s.PurgePart(1)
	require.Error(t, s.PurgeNext())
	require.Len(t, r.Log.Matching("ERROR", "deleting an old job failed", fmt.Sprintf("job_id=%d ", id)), 1)
	r.Until(func() bool { return s.PurgeNext() == nil && r.Count("true") == 1 }, "the dead letter is gone")
	require.Equal(t, 1, r.Count("id = $1", id))
}

// afterRead calls its function when the statement that reads the jobs for Archive has ended.
type afterRead struct {
	reading bool
	do      func()
}

func (a *afterRead) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	a.reading = strings.Contains(data.SQL, "skip locked")
	return ctx
}

func (a *afterRead) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {
	if a.reading {
		a.do()
	}
}

func TestAJobThatIsUnlockedAfterTheReadIsNotDeletedWithoutArchive(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ids := old(r, 3)
	tracer := &afterRead{do: sync.OnceFunc(r.Hold(ids[1]))}
	archived := 0
	s := purger(r.Another(func(c *pgxpool.Config) { c.ConnConfig.Tracer = tracer }), nil,
		func(_ context.Context, _ pgx.Tx, jobs []*rebase.Job) error {
			archived += len(jobs)
			return nil
		})
	r.Until(func() bool { return s.Purge() == nil && r.Jobs() == 0 }, "all are gone")
	require.Equal(t, 4, archived)
}

// An archive that ignores its context holds up no result and no end of Run; its jobs stay, and
// what it does with the transaction afterwards fails.
func TestAnArchiveThatIgnoresItsContextHoldsUpNothing(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	old(r, 1)
	in, release, late := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	w := r.Worker(&rebase.WorkerOptions{
		VisibilityTimeout: harness.SteadyLease.VisibilityTimeout, ShutdownTimeout: 2 * time.Second,
		Retention: rebase.Retention{Archive: func(_ context.Context, tx pgx.Tx, _ []*rebase.Job) error {
			close(in)
			<-release // an upload without a context
			_, err := tx.Exec(context.Background(), "select 1")
			late <- err
			return nil
		}},
	})
	w.Register("x", func(context.Context, *rebase.Job) error { <-in; return nil }, nil)
	free := sync.OnceFunc(func() { close(release) })
	s := r.Start(w)
	t.Cleanup(free)
	harness.Await(t, in)
	r.Ends(r.Enqueue("x", nil), rebase.StatusSucceeded)
	require.NoError(t, s.Stop())
	require.Equal(t, 2, r.Count("task <> 'x'"))
	require.Len(t, r.Log.Matching("ERROR", "Archive ignores its context"), 1)
	free()
	require.Error(t, harness.Await(t, late))
	require.Equal(t, 2, r.Count("task <> 'x'"))
}

// Run ends in its time even while the archive still has some.
func TestAnArchiveThatIgnoresItsContextHoldsUpNoShutdown(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	old(r, 1)
	in, release := make(chan context.Context, 1), make(chan struct{})
	s := r.Handle("x", &rebase.WorkerOptions{ShutdownTimeout: time.Second, Retention: rebase.Retention{
		Archive: func(ctx context.Context, _ pgx.Tx, _ []*rebase.Job) error {
			in <- ctx
			<-release
			return nil
		},
	}}, harness.Succeed)
	t.Cleanup(func() { close(release) })
	ctx := harness.Await(t, in)
	require.NoError(t, s.Stop())
	require.Equal(t, context.Canceled, ctx.Err(), "the shutdown has ended the wait, and not the archive's own deadline")
}

// The archive ends its own context, so the test does not wait for the time limit of a batch.
func TestNoJobIsDeletedWhileAnArchiveIgnoresItsContext(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	old(r, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var calls atomic.Int64
	s := purger(r, nil, func(context.Context, pgx.Tx, []*rebase.Job) error {
		if calls.Add(1) == 1 {
			cancel()
			<-t.Context().Done()
		}
		return nil
	})
	for _, duty := range s.Recorder.Duties {
		if sweep, ok := duty.(*retention.Sweep); ok {
			require.ErrorContains(t, sweep.Do(ctx, time.Now()), "ignores its context")
		}
	}
	for range 3 { // a turn of each phase
		_, err := s.PurgeTurn()
		require.NoError(t, err)
	}
	require.EqualValues(t, 1, calls.Load())
	require.Equal(t, 2, r.Jobs())
}

// While it runs no other is called; when it returns retention goes on, with its jobs, one of which
// it had alone and which is left to the next sweep.
func TestRetentionRestsUntilAnArchiveReturns(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := old(r, 2)[0]
	release := make(chan struct{})
	var calls atomic.Int64
	s := purger(r, &harness.SteadyLease, func(context.Context, pgx.Tx, []*rebase.Job) error {
		if calls.Add(1) == 1 {
			<-release
		}
		return nil
	})
	free := sync.OnceFunc(func() { close(release) })
	t.Cleanup(free)
	s.PurgePart(1)
	require.ErrorContains(t, s.PurgeNext(), "ignores its context")
	require.NoError(t, s.Renew(), "over a new connection")
	require.NoError(t, s.PurgeNext())
	require.EqualValues(t, 1, calls.Load())
	free()
	r.Until(func() bool { return s.PurgeNext() == nil && r.Count("true") == 1 }, "the others are gone")
	require.Equal(t, 1, r.Count("id = $1", id))
	require.NoError(t, s.PurgeNext())
	r.Until(func() bool { return s.PurgeNext() == nil && r.Count("true") == 0 }, "the next sweep has it")
}

// Jobs that a foreign key protects cost no extra batches, wherever they are.
func TestRetentionDeletesTheJobsBetweenReferencedOnesInFullBatches(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (id, task, status, finished_at)
		select i, 'old', 'succeeded', now() - interval '1 year' + i * interval '1 ms' from generate_series(1, 6000) i`)
	r.Exec(`create table orders (job bigint references rebase.jobs (id) deferrable initially deferred)`)
	r.Exec(`insert into orders select i from generate_series(1, 6000) i where i <= 1000 or i % 100 = 0`)
	s := purger(r, nil, nil)
	turns := 0
	for ; r.Count("true") > 1050 && turns < 12; turns++ {
		began := time.Now()
		require.NoError(t, s.PurgeNext())
		if time.Since(began) > schema.DeletionTime { // it may have left a part of its batch to the next turn
			turns--
		}
	}
	require.Equal(t, 1050, r.Count("true"), "the referenced jobs stay; %d turns", turns)
	require.LessOrEqual(t, turns, 6)
}

// Retention needs no search_path: an application may have functions, operators and types with the names of PostgreSQL's.
func TestRetentionDeletesInAHostileSession(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRig(t)
	d.Exec(`insert into rebase.jobs (id, task, status, finished_at) select i, 'old', 'succeeded', now() - interval '1 year' from generate_series(1, 30) i`)
	d.Exec(`create table orders (job bigint references rebase.jobs (id))`)
	d.Exec(`insert into orders values (7)`)
	evil := d.Hostile(pgx.QueryExecModeCacheStatement, true)
	for _, archive := range []func(context.Context, pgx.Tx, []*rebase.Job) error{nil, func(context.Context, pgx.Tx, []*rebase.Job) error { return nil }} {
		w := rebase.NewWorker(rebase.New(evil, nil), &rebase.WorkerOptions{Retention: rebase.Retention{Succeeded: day, Archive: archive}})
		w.Register("x", harness.Succeed, nil)
		s := stepper.NewStepper(t.Context(), w)
		require.NoError(t, s.Purge())
		s.Close()
		require.Equal(t, []int64{7}, harness.List[int64](d, `select id from rebase.jobs`))
		d.Exec(`insert into rebase.jobs (id, task, status, finished_at) values (8, 'old', 'succeeded', now() - interval '1 year')`)
	}
}
