package retention_test

// Guarantee 2: the rows by which Redrive judges a dead letter stay as long as that dead letter.

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/store/family"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/upkeep/retention"
)

// eachDeletion runs the test with each way of deleting old jobs. after lets days pass, and deletes by the default times.
func eachDeletion(t *testing.T, test func(r *harness.Rig, after func(days int))) {
	for name, deleteOld := range map[string]func(*harness.Rig){
		"the sweep": purgeBySweep,
		"a sweep with Archive": func(r *harness.Rig) {
			require.NoError(r.T, purger(r, nil, discard).Purge())
		},
		"purge": func(r *harness.Rig) {
			purgeAsCounted(r, 3*day, "succeeded", "cancelled")
			purgeAsCounted(r, 30*day, "succeeded", "cancelled", "failed")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			test(r, func(days int) {
				r.Exec(`update rebase.jobs set finished_at = finished_at - $1::int * interval '1 day' where finished_at is not null`, days)
				for before := -1; before != r.Jobs(); { // a job can need another one until it is deleted itself
					before = r.Jobs()
					deleteOld(r)
					r.PassAll()
				}
			})
		})
	}
}

// purgeAsCounted requires that the purge deletes at least the jobs that its preview has counted.
func purgeAsCounted(r *harness.Rig, keep time.Duration, statuses ...string) {
	pool, _ := bridge.Queue(r.Q)
	m, err := retention.NewManual(r.T.Context(), pool, keep, statuses)
	require.NoError(r.T, err)
	counts, _, err := m.Count(r.T.Context())
	for err == nil && !m.Done() {
		err = m.Step(r.T.Context())
	}
	require.NoError(r.T, err)
	require.LessOrEqual(r.T, counts["succeeded"]+counts["cancelled"]+counts["failed"], m.Deleted)
}

// A verdict is the answer of Redrive and of its previews for all dead letters.
type verdict struct {
	Forecast listing.Forecast
	Outlook  family.Outlook
	Left     listing.Report
	Redriven []int64
}

// judge redrives the dead letters of a copy of the database.
func judge(original *harness.Rig) (v verdict) {
	r := harness.NewRigOn(original.T, pgtest.Copy(original.T, original.Pool))
	ctx := r.T.Context()
	pool, _ := bridge.Queue(r.Q)
	ids := harness.List[int64](r, `select id from rebase.jobs where dead order by id`)
	var err error
	v.Forecast, err = new(listing.Keys).Forecast(ctx, pool, ids)
	require.NoError(r.T, err)
	v.Outlook, err = family.Examine(ctx, pool, ids, len(ids), false)
	require.NoError(r.T, err)
	_, err = r.Q.Redrive(listing.WithReport(ctx, &v.Left), rebase.Filter{}, 0)
	require.NoError(r.T, err)
	v.Redriven = harness.List[int64](r, `select id from rebase.jobs where status = 'pending' order by id`)
	return v
}

func endedWithKey(r *harness.Rig, task, key string, status rebase.Status) int64 {
	id := r.Enqueue(task, harness.Keyed(key))
	r.Ended(id, status)
	return id
}

func dies(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) }

func idOf(r *harness.Rig, task string) int64 {
	return harness.Ask[int64](r, `select id from rebase.jobs where task = $1`, task)
}

// starts returns a handler that starts a child of the task, and does not await it.
func starts(task string, answer error) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		if _, err := rebase.Workflow[int, int](task).Start(ctx, job, task, 1, nil); err != nil {
			return err
		}
		return answer
	}
}

// invoices sends an invoice if its child cannot charge the card.
func invoices(ctx context.Context, job *rebase.Job) error {
	child, err := rebase.Workflow[int, int]("charge").Start(ctx, job, "charge", 7, nil)
	if err != nil {
		return err
	}
	_, failed, err := child.Await(ctx, job)
	if err != nil || failed == nil {
		return err
	}
	_, err = rebase.Step(ctx, job, "invoice", func(context.Context) (bool, error) { return true, nil })
	return err
}

func TestRedriveAndItsPreviewsGiveTheSameAnswerOnTheFirstAndOnThe29thDay(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	eachDeletion(t, func(r *harness.Rig, after func(int)) {
		oldPrice := endedWithKey(r, "price", "a", rebase.StatusFailed)
		endedWithKey(r, "price", "a", rebase.StatusSucceeded)
		newPrice := endedWithKey(r, "price", "a", rebase.StatusSucceeded)
		lone := endedWithKey(r, "price", "b", rebase.StatusFailed)

		order := r.Enqueue("order", nil)
		r.Once("order", nil, invoices)
		r.Once("charge", nil, dies)
		r.PassAll()
		r.Once("order", nil, invoices)

		r.Enqueue("sale", nil)
		r.Once("sale", nil, starts("receipt", nil))
		r.Once("receipt", nil, dies)

		first := judge(r)
		require.Equal(r.T, []int64{lone, idOf(r, "receipt")}, first.Redriven)
		require.Equal(r.T, first.Left[:1], first.Forecast.Left)
		require.Equal(r.T, listing.Report{
			{ID: oldPrice, Cause: listing.Superseded, Other: newPrice},
			{ID: idOf(r, "charge"), Cause: listing.Continued, Other: order},
		}, first.Left)
		// The connections of a sweep would prevent the copy.
		r.T.(*testing.T).Run("28 days", func(t *testing.T) {
			outer := r.T
			r.T = t
			defer func() { r.T = outer }()
			after(28)
		})
		require.Equal(r.T, first, judge(r))
		after(3)
		require.Zero(r.T, r.Jobs())
	})
}

func TestOnlyTheNewestSuccessAfterADeadLetterWithItsKeyStays(t *testing.T) {
	t.Parallel()
	eachDeletion(t, func(r *harness.Rig, after func(int)) {
		endedWithKey(r, "price", "a", rebase.StatusFailed)
		var newest int64
		for range 20 {
			newest = endedWithKey(r, "price", "a", rebase.StatusSucceeded)
		}
		endedWithKey(r, "price", "a", rebase.StatusCancelled)
		endedWithKey(r, "other task", "a", rebase.StatusSucceeded)
		endedWithKey(r, "price", "earlier", rebase.StatusSucceeded)
		endedWithKey(r, "price", "earlier", rebase.StatusFailed)
		endedWithKey(r, "price", "no dead letter", rebase.StatusSucceeded)
		after(4)
		require.Equal(r.T, []int64{newest}, harness.List[int64](r, `select id from rebase.jobs where not dead`))
		after(27)
		require.Zero(r.T, r.Jobs())
	})
}

func TestTheAncestorsOfADeadChildStayUntilItsTimeIsOver(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	eachDeletion(t, func(r *harness.Rig, after func(int)) {
		r.Enqueue("campaign", nil)
		r.Once("campaign", nil, starts("purchase", nil))
		r.Once("purchase", nil, starts("order", nil))
		r.Once("order", nil, starts("charge", rebase.Snooze(time.Hour)))
		r.Once("charge", nil, dies)
		require.NoError(r.T, r.Q.Cancel(r.T.Context(), idOf(r, "order"), ""))
		r.PassAll()
		after(28)
		kept := harness.List[string](r, `select task from rebase.jobs order by id`)
		require.Equal(r.T, []string{"purchase", "order", "charge"}, kept, "Redrive reads nothing above a success")
		after(3)
		require.Zero(r.T, r.Jobs(), "a cancelled parent and its dead child must not keep each other")
	})
}

func TestAParentStaysWhileItsRedrivenChildCanFailAgain(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	eachDeletion(t, func(r *harness.Rig, after func(int)) {
		r.Enqueue("sale", nil)
		r.Once("sale", nil, starts("receipt", nil))
		for range 2 {
			r.Once("receipt", nil, dies)
			n, err := r.Q.Redrive(r.T.Context(), rebase.Filter{}, 0)
			require.NoError(r.T, err)
			require.Equal(r.T, 1, n)
			after(4)
		}
		r.Once("receipt", nil, harness.Succeed)
		after(4)
		require.Zero(r.T, r.Jobs())
	})
}

// addKeyed adds n jobs with the keys from first on. They have ended one after the other, unless step is 0.
func addKeyed(r *harness.Rig, status string, first, n int, age, step string) {
	r.Exec(`insert into rebase.jobs (task, status, dead, finished_at, idempotency_key, key_hash, payload)
		select 't', $1::text, $1::text = 'failed', now() - $4::interval + i * $5::interval, i::text, substr(sha256(i::text::bytea), 1, 16), jsonb_build_object('n', i)
		from generate_series($2::int, $2::int + $3::int - 1) i`, status, first, n, age, step)
}

func TestManyKeyedSuccessesAreDeletedEvenIfTheyEndedAtTheSameTime(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, deleteOld := range []func(*harness.Rig){purgeBySweep, func(r *harness.Rig) { purgeAsCounted(r, 3*day, "succeeded") }} {
		r := harness.NewRig(t)
		addKeyed(r, "failed", 12_001, 12_000, "5 days", "1 ms")
		addKeyed(r, "succeeded", 1, 12_500, "4 days", "0")
		deleteOld(r)
		require.Equal(t, 500, r.Count(`not dead`))
		require.Equal(t, 500, r.Count(`not dead and idempotency_key::int > 12000`))
	}
}

// costOfASweep returns the buffers of the queue's tables and indexes that a sweep needs, and the most bytes that it
// keeps between two steps.
func costOfASweep(r *harness.Rig) (buffers, memory int) {
	fetched := func() int {
		r.Exec(`select pg_stat_force_next_flush()`)
		return harness.Ask[int](r, `select sum(pg_stat_get_blocks_fetched(oid))::int from pg_class where relnamespace = 'rebase'::regnamespace`)
	}
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	r.Exec(`vacuum analyze rebase.jobs`)
	before := fetched()
	s := purger(r, nil, nil)
	idle := heap()
	for more := true; more; {
		var err error
		more, err = s.PurgeTurn()
		require.NoError(r.T, err)
		memory = max(memory, heap()-idle)
	}
	s.Close() // a session reports its figures when it ends
	const othersSQL = `select count(*)::int from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()`
	r.Until(func() bool { return harness.Ask[int](r, othersSQL) == 0 }, "the sweep's session has ended")
	return fetched() - before, memory
}

// The search costs about 5,000 buffers here, and the deletion of a job about 15.
func TestBesideManyDeadLettersASweepNeedsAtMostTwiceTheBuffersAndBoundedMemory(t *testing.T) {
	pgtest.InLong(t)
	pgtest.Alone(t)
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.MaxConns = 1 }))
	r.StopAutovacuum()
	addKeyed(r, "failed", 1, 100_000, "5 days", "1 ms")
	jobs := harness.Rounds(1000, 250_000)

	addKeyed(r, "cancelled", 200_000, jobs, "4 days", "1 ms") // these cause no search
	plain, _ := costOfASweep(r)
	addKeyed(r, "succeeded", 200_000, jobs, "4 days", "1 ms")
	keyed, memory := costOfASweep(r)
	t.Logf("%d jobs: %d buffers without a search; %d buffers and %d bytes with it", jobs, plain, keyed, memory)
	require.Zero(t, r.Count(`not dead`))
	require.Less(t, keyed, 2*plain)
	require.Less(t, memory, 1<<20+50*min(jobs, 100_000))
}
