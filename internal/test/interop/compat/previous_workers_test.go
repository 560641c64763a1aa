package compat

// Workers of the previous release and of today's code serve the same tasks.

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Guarantee 5: a live worker keeps its jobs, whichever release the reapers have. The handlers take five leases.
func TestWorkersOfTwoReleasesKeepTheirLongJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	last, current := workers(t)
	pool := pgtest.New(t)
	q := rebase.New(pool, nil)
	for task, program := range map[string]string{"last": last, "current": current} {
		enqueue(t, q, task, 5, 15_000)
		start(t, program, pool, task)
	}
	until(t, pool, "bool_and(status = 'succeeded')")
	var once bool
	require.NoError(t, pool.QueryRow(t.Context(),
		"select bool_and(attempts = 1 and runs = 1 and crashes = 0 and history is null) from rebase.jobs").Scan(&once))
	require.True(t, once, "a job was taken away, or ran twice")
}

// Guarantee 5: the jobs of a killed worker come back, whichever release takes them back.
func TestEachReleaseTakesBackTheJobsOfTheOther(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	last, current := workers(t)
	for name, roles := range map[string][2]string{"the previous release dies": {last, current}, "the current one dies": {current, last}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			enqueue(t, rebase.New(pool, nil), "a", 3, 2_000)
			kill := start(t, roles[0], pool, "a")
			until(t, pool, "bool_and(status = 'running')")
			kill()
			start(t, roles[1], pool, "a")
			until(t, pool, "bool_and(status = 'succeeded' and runs = 2)")
		})
	}
}

// Guarantee 5: with the default lease, a released worker runs the jobs that a lock file or Reclaim has freed, and keeps its own.
func TestAReleasedWorkerRunsTheJobsOfAWorkerThatIsKnownToBeDead(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	last, current := workers(t)
	for _, proof := range []string{"lock file", "Reclaim"} {
		t.Run(proof, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			enqueue(t, r.Q, "a", 5, 600_000)
			kill := start(t, current, r.Pool, "a", "LEASE=default")
			until(t, r.Pool, "bool_and(status = 'running')")
			victim := harness.Ask[string](r, "select min(locked_by) from rebase.jobs")
			enqueue(t, r.Q, "a", 1, 600_000)
			start(t, last, r.Pool, "a", "LEASE=default")
			until(t, r.Pool, "bool_and(status = 'running' and updated_at < now() - interval '2 s')") // until it may reap
			r.Exec("update rebase.jobs set payload = '0'")
			kill()
			killed := time.Now()
			if proof == "Reclaim" {
				_, err := r.Q.Reclaim(t.Context(), victim)
				require.NoError(t, err)
			} else {
				start(t, current, r.Pool, "other", "LEASE=default")
			}
			until(t, r.Pool, "count(*) filter (where status = 'succeeded') = 5")
			t.Log("all jobs ran again after", time.Since(killed))
			require.Equal(t, 1, r.Count("status = 'running' and runs = 1"))
		})
	}
}

// During a deploy, no event is lost, and none runs twice.
func TestWorkersOfTwoReleasesRunTheJobsOfAnEventOnce(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	last, current := workers(t)
	pool := pgtest.New(t)
	q := rebase.New(pool, nil)
	subscriber := rebase.NewWorker(q, nil)
	paid := rebase.Topic[int]("order.paid")
	paid.Subscribe(subscriber, "a")
	paid.Subscribe(subscriber, "b")
	_, err := subscriber.RunOnce(t.Context())
	require.NoError(t, err)
	kill := start(t, last, pool, "a")
	start(t, current, pool, "b")
	for n := range 300 {
		require.NoError(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
			subscribers, err := paid.PublishTx(t.Context(), q, tx, 1, &rebase.EnqueueOptions{Meta: map[string]string{"event": strconv.Itoa(n)}})
			require.Equal(t, 2, subscribers)
			return err
		}))
		if n == 150 { // the deploy replaces the old process
			start(t, current, pool, "a")
		}
	}
	until(t, pool, "bool_and(status = 'succeeded')")
	kill()
	var jobs, events, runs int
	require.NoError(t, pool.QueryRow(t.Context(),
		"select count(*), count(distinct (task, meta)), sum(runs) from rebase.jobs").Scan(&jobs, &events, &runs))
	require.Equal(t, []int{600, 600, 600}, []int{jobs, events, runs})
}

// Each change of a document enqueues a job with its key and Replace. Workers of both releases run the jobs, and one of them is killed
// every second. For each document, a run that has succeeded began after the last change was committed, and no two runs overlap.
func TestWorkersOfTwoReleasesSeeTheLastChangeOfEachKey(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	last, current := workers(t)
	pool := pgtest.New(t)
	q := rebase.New(pool, nil)
	const docs = 20
	_, err := pool.Exec(t.Context(), `
	create table docs (id text primary key, version int not null default 0);
	insert into docs (id) select i from generate_series(1, 20) i;
	create table runs (id text, began timestamptz, ended timestamptz);
	create table seen (id text, fence bigint, version int);
	create function see() returns trigger language plpgsql as $$ begin
		insert into public.seen select new.idempotency_key, new.fence, d.version from public.docs d where d.id = new.idempotency_key;
		return new;
	end $$;
	create trigger see before update on rebase.jobs for each row when (old.status = 'pending' and new.status = 'running') execute function see()`)
	require.NoError(t, err)
	programs := []string{last, current, current}
	kill := make([]func(), len(programs))
	for i, program := range programs {
		kill[i] = start(t, program, pool, "index")
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var enqueuers sync.WaitGroup
	for i := range 4 {
		enqueuers.Go(func() {
			for n := i; ctx.Err() == nil; n += 7 {
				doc := strconv.Itoa(n%docs + 1)
				ctx := t.Context()                                   // pgx can report a deadline to the next user of the pool's connection
				_ = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { // the queries below check what was committed
					if _, err := tx.Exec(ctx, `update docs set version = version + 1 where id = $1`, doc); err != nil {
						return err
					}
					_, err := q.EnqueueTx(ctx, tx, "index", 5, &rebase.EnqueueOptions{IdempotencyKey: doc, Replace: true, MaxAttempts: 100})
					return err
				})
			}
		})
	}
	for i := range 8 {
		_ = child.Pause(ctx, time.Second)
		kill[i%3]()
		kill[i%3] = start(t, programs[i%3], pool, "index")
	}
	until(t, pool, `count(*) > 0 and (select min(version) >= 5 from docs)`)
	cancel()
	enqueuers.Wait()
	until(t, pool, `(count(*) filter (where finished_at is null) = 0 and not exists (select from rebase.replacements))`)
	var missed, runs int
	require.NoError(t, pool.QueryRow(t.Context(), `
	select count(*) filter (where d.version > coalesce(s.version, 0)), sum(s.n)
	from docs d
	left join (
		select seen.id, max(seen.version) as version, count(*) as n
		from seen join rebase.jobs j on j.idempotency_key = seen.id and j.fence = -seen.fence and j.status = 'succeeded'
		group by seen.id) s on s.id = d.id`).Scan(&missed, &runs))
	require.Zero(t, missed, "documents whose last change no run has seen")
	var overlaps, recorded int
	require.NoError(t, pool.QueryRow(t.Context(), `
	select count(*) filter (where began < previous), count(*)
	from (select began, lag(ended) over (partition by id order by began) as previous from runs) r`).Scan(&overlaps, &recorded))
	require.GreaterOrEqual(t, recorded, runs)
	require.Zero(t, overlaps, "runs that began before the previous run of their key had ended")
	t.Logf("runs: %d", runs)
}
