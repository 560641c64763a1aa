package behaviour_test

// What happens to an enqueue whose idempotency key is taken: Replace, Debounce, MaxWait and UniqueFor.

import (
	"context"
	"encoding/json"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const index rebase.Task[int] = "index"

// A waiting job gets the newest payload, a new count of attempts, and the earlier time.
func TestReplaceChangesAWaitingJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	later := harness.Replaced("k")
	later.Delay, later.Meta = time.Hour, map[string]string{"n": "1"}
	first := r.EnqueueIndex(1, later)
	r.Exec(`update rebase.jobs set attempts = 2`)
	require.Equal(t, rebase.Enqueued{ID: first.ID, Duplicate: true}, r.EnqueueIndex(2, harness.Replaced("k")))
	require.Equal(t, rebase.Enqueued{ID: first.ID, Duplicate: true}, r.EnqueueIndex(3, harness.Replaced("k")))
	require.Equal(t, []int{3}, r.RanOnce())
	job := r.Job(first.ID)
	require.Equal(t, 1, job.Attempts)
	require.Nil(t, job.Meta)
	require.Equal(t, 1, r.Count(`true`))
	require.Zero(t, harness.Ask[int](r, `select count(*) from rebase.replacements`))
}

// The job that has the key may have read old data. One more job follows it, with the newest payload, and never at the same time.
func TestReplaceFollowsARunningJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	type run struct{ n, running int }
	runs, running := make(chan run, 10), make(chan struct{}, 1)
	release := make(chan struct{})
	r.Handle("index", &rebase.WorkerOptions{Concurrency: 5}, func(_ context.Context, job *rebase.Job) error {
		running <- struct{}{} // blocks if another run of the key has not ended
		defer func() { <-running }()
		var n int
		err := json.Unmarshal(job.Payload, &n)
		runs <- run{n, r.Count(`status = 'running'`)}
		<-release
		return err
	})
	first := r.EnqueueIndex(1, harness.Replaced("k"))
	require.Equal(t, run{1, 1}, harness.Await(t, runs))
	for n := 2; n <= 4; n++ {
		require.Equal(t, rebase.Enqueued{ID: first.ID, Duplicate: true}, r.EnqueueIndex(n, harness.Replaced("k")))
	}
	x, err := r.Q.Explain(t.Context(), first.ID)
	require.NoError(t, err)
	require.Contains(t, x.String(), "another run follows it")
	stats, err := r.Q.Stats(t.Context())
	require.NoError(t, err)
	require.Positive(t, stats.Tasks[0].Replacements)
	close(release)
	require.Equal(t, run{4, 1}, harness.Await(t, runs))
	r.Until(func() bool { return r.Count(`status = 'succeeded'`) == 2 }, "both have ended")
	require.Equal(t, 2, r.Count(`true`))
}

// A dead letter stays as it is, and the payload gets a job of its own.
func TestReplaceDoesNotChangeAJobThatHasEnded(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	first := r.EnqueueIndex(1, harness.Replaced("k"))
	r.Exec(`update rebase.jobs set status = 'running', fence = 7, attempts = 1`)
	r.EnqueueIndex(2, harness.Replaced("k"))
	r.Exec(`update rebase.jobs set status = 'failed', dead = true, fence = -7, finished_at = now()`)
	require.Equal(t, []int{2}, r.RanOnce())
	require.Equal(t, rebase.StatusFailed, r.Job(first.ID).Status)
	require.Equal(t, 1, r.Count(`status = 'succeeded' and id <> $1`, first.ID))
}

// Of all enqueues within the quiet period, one run follows, after the last of them. MaxWait ends the period.
func TestDebounceWaitsUntilNoMoreEnqueuesCome(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	quiet := &rebase.EnqueueOptions{IdempotencyKey: "k", Debounce: time.Hour}
	limited := &rebase.EnqueueOptions{IdempotencyKey: "l", Debounce: time.Hour, MaxWait: 90 * time.Minute}
	for n := range 3 {
		r.EnqueueIndex(n, quiet)
		r.EnqueueIndex(n, limited)
		require.Empty(t, r.RanOnce())
		r.Exec(`update rebase.jobs set run_at = run_at - interval '40 min', created_at = created_at - interval '40 min'`) // time passes
	}
	due := harness.Ask[map[string]float64](r, `select jsonb_object_agg(idempotency_key, round(extract(epoch from run_at - now()) / 60)) from rebase.jobs`)
	require.Equal(t, map[string]float64{"k": 20, "l": -30}, due, "minutes")
	require.Equal(t, []int{2}, r.RanOnce(), "the limited one")
}

// RunAt moves a reminder with its appointment, also to a later time.
func TestReplaceWithARunTimeMovesAWaitingJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	for _, at := range []time.Duration{time.Hour, 3 * time.Hour, 2 * time.Hour} {
		opts := harness.Replaced("k")
		opts.RunAt = time.Now().Add(at).Truncate(time.Millisecond)
		id := r.EnqueueIndex(1, opts).ID
		require.Empty(t, r.RanOnce())
		require.Equal(t, opts.RunAt.UTC(), r.Job(id).RunAt)
	}
}

// The key stays taken after the end of the job, and is free after the time.
func TestUniqueForKeepsAKeyTakenAfterItsJobHasEnded(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	hour := &rebase.EnqueueOptions{IdempotencyKey: "k", UniqueFor: time.Hour}
	require.False(t, r.EnqueueIndex(1, hour).Duplicate)
	require.Equal(t, []int{1}, r.RanOnce())
	require.True(t, r.EnqueueIndex(2, hour).Duplicate)
	done, err := r.Q.EnqueueMany(t.Context(), []rebase.Item{
		index.Item(3, hour), index.Item(4, &rebase.EnqueueOptions{IdempotencyKey: "other", UniqueFor: time.Minute}), index.Item(5, nil),
		index.Item(6, &rebase.EnqueueOptions{IdempotencyKey: "other", UniqueFor: time.Minute}), index.Item(7, harness.Replaced("r")),
	})
	require.NoError(t, err)
	require.Equal(t, []bool{true, false, false, true, false}, []bool{done[0].Duplicate, done[1].Duplicate, done[2].Duplicate, done[3].Duplicate, done[4].Duplicate})
	require.ElementsMatch(t, []int{4, 5, 7}, r.RanOnce())
	r.Exec(`update rebase.keys set until = now() - interval '1 second'`)
	require.False(t, r.EnqueueIndex(8, hour).Duplicate)
}

// Options that exclude each other are an error that names the field, before any SQL is sent.
func TestOptionsOfAKeyThatExcludeEachOtherAreRefused(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for field, opts := range map[string]*rebase.EnqueueOptions{
		"replace":    {Replace: true},
		"debounce":   {IdempotencyKey: "k", Debounce: time.Second, Delay: time.Second},
		"max_wait":   {IdempotencyKey: "k", Replace: true, MaxWait: time.Second},
		"unique_for": {IdempotencyKey: "k", Replace: true, UniqueFor: time.Second},
	} {
		_, err := r.Q.Enqueue(t.Context(), "t", nil, opts)
		refused, ok := errors.AsType[*rebase.PayloadError](err)
		require.True(t, ok, "%s: %v", field, err)
		require.Equal(t, field, refused.Field)
	}
	for _, opts := range []*rebase.EnqueueOptions{{Debounce: time.Second}, {UniqueFor: time.Second}, {IdempotencyKey: "k", Debounce: -1}} {
		_, err := r.Q.Enqueue(t.Context(), "t", nil, opts)
		_, ok := errors.AsType[*rebase.PayloadError](err)
		require.True(t, ok, "%v", err)
	}
	require.Zero(t, r.Count(`true`))
}

// A *sql.DB would commit each statement immediately.
func TestAnEnqueueInADatabaseHandleWithoutATransactionIsRefused(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	db := stdlib.OpenDBFromPool(r.Pool)
	defer func() { require.NoError(t, db.Close()) }()
	for _, opts := range []*rebase.EnqueueOptions{
		nil, harness.Replaced("k"), {IdempotencyKey: "k", Debounce: time.Hour}, {IdempotencyKey: "k", UniqueFor: time.Hour},
		{Children: []rebase.Item{{Task: "index"}}},
	} {
		_, err := r.Q.EnqueueTx(t.Context(), rebase.SQL(db), "index", 1, opts)
		_, ok := errors.AsType[*rebase.PayloadError](err)
		require.True(t, ok, "%v", err)
	}
	require.Zero(t, r.Count(`true`))
	require.Zero(t, harness.Ask[int](r, `select count(*) from rebase.replacements`))
}

// The SQL functions do the same.
func TestSQLReplacesDebouncesAndKeepsKeys(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := harness.Ask[int64](r, `select rebase.replace('index', 'k', '1', delay => '1 hour')`)
	require.Equal(t, id, harness.Ask[int64](r, `select rebase.replace('index', 'k', '2')`))
	require.Equal(t, []int{2}, r.RanOnce())
	id = harness.Ask[int64](r, `select rebase.debounce('index', 'd', '1 hour', '3', max_wait => '2 hours')`)
	require.Equal(t, id, harness.Ask[int64](r, `select rebase.debounce('index', 'd', '0', '4')`))
	require.Equal(t, []int{4}, r.RanOnce())
	require.Positive(t, harness.Ask[int64](r, `select rebase.enqueue_for('index', 'u', '1 hour', '5')`))
	require.Equal(t, []int{5}, r.RanOnce())
	require.True(t, harness.Ask[bool](r, `select rebase.enqueue_for('index', 'u', '1 hour', '6') is null`))
	for _, call := range []string{`replace('index', '')`, `replace('index', null)`, `debounce('index', '', '1 s')`, `enqueue_for('index', '', '1 s')`} {
		_, err := r.Pool.Exec(t.Context(), `select rebase.`+call)
		harness.RequireState(t, err, "22023")
	}
}
