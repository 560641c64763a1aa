package journal_test

// Guarantee 22: TaskOptions.Version together with other features, and its cost.

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync"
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

func TestAVersionCostsOneWriteAndNoVersionCostsAPlainJobNothing(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	ofSteps := regexp.MustCompile(`\.(read_path|store_version|store_step|tolerate)\(\$`)
	const read, write, step = "read_path", "store_version", "store_step"
	for name, c := range map[string]struct {
		version       int
		handler       rebase.Handler
		first, second []string // the statements of these runs
	}{
		"plain":                        {0, answering(harness.ErrBoom), nil, nil},
		"steps":                        {0, following("a", "b"), []string{step, step}, []string{read}},
		"plain, with a Version":        {1, answering(harness.ErrBoom), []string{write}, []string{read}},
		"steps, with a Version":        {1, following("a", "b"), []string{write, step, step}, []string{read}},
		"a patch of the job's Version": {1, following("?p"), []string{write, step}, []string{read}},
	} {
		t.Run(name, func(t *testing.T) {
			v := newVersioned(t)
			var mu sync.Mutex
			var sent []string
			v.Rig = v.Another(func(c *pgxpool.Config) {
				c.ConnConfig.Tracer = &spy{before: func(sql string) {
					mu.Lock()
					defer mu.Unlock()
					if match := ofSteps.FindStringSubmatch(sql); match != nil {
						sent = append(sent, match[1])
					}
				}}
			})
			for _, want := range [][]string{c.first, c.second} {
				sent = nil
				v.run(c.version, c.handler)
				require.Equal(t, want, sent)
			}
			require.Equal(t, c.first != nil, v.Count(`detailed`) == 1, "only the end of a detailed job needs a pass")
		})
	}
}

func TestAStoredVersionRenewsNoAttemptOfPerStep(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue(task, &rebase.EnqueueOptions{MaxAttempts: 2})
	for version := range 2 {
		r.Exec(`update rebase.jobs set run_at = now()`)
		w := r.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour)})
		w.Register(task, answering(harness.ErrBoom), &rebase.TaskOptions{PerStep: true, Version: version})
		require.NoError(t, second(w.RunOnce(t.Context())))
	}
	require.Equal(t, []string{"code"}, harness.List[string](r, `select kind from rebase.steps`))
	require.Equal(t, failed, r.Status(id))
}

func TestChildrenAndSubscribersGetTheVersionsOfTheirOwnTasks(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const (
		parent     rebase.Task[int]          = "parent"
		child      rebase.Workflow[int, int] = "child"
		subscriber rebase.Task[int]          = "subscriber"
		shipped    rebase.Topic[int]         = "shipped"
	)
	r := harness.NewRig(t)
	got := make(chan string, 2)
	w := r.Worker(nil)
	parent.Handle(w, func(ctx context.Context, job *rebase.Job, _ int) error {
		ofChild, err := child.Call(ctx, job, "call", 0, nil)
		if err != nil {
			return err
		}
		got <- fmt.Sprint("parent ", job.Version, ", child ", ofChild)
		return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error { return second(shipped.PublishTx(ctx, r.Q, tx, 0, nil)) })
	}, &rebase.TaskOptions{Version: 5})
	child.Handle(w, func(_ context.Context, job *rebase.Job, _ int) (int, error) { return job.Version, nil }, &rebase.TaskOptions{Version: 2})
	subscriber.Handle(w, func(_ context.Context, job *rebase.Job, _ int) error {
		got <- fmt.Sprint("subscriber ", job.Version)
		return nil
	}, &rebase.TaskOptions{Version: 3})
	shipped.Subscribe(w, subscriber)
	r.Start(w)
	r.Until(func() bool { return harness.Ask[int](r, `select count(*) from rebase.subscriptions`) == 1 }, "the worker has subscribed")
	require.NoError(t, second(r.Q.Enqueue(t.Context(), string(parent), 0, nil)))
	require.Equal(t, "parent 5, child 2", harness.Await(t, got))
	require.Equal(t, "subscriber 3", harness.Await(t, got))
}

func TestAJobThatASignalStartsGetsTheVersionOfItsWorker(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	v := &versioned{Rig: harness.NewRig(t)}
	send := func() {
		item := rebase.Task[int](task).Item(0, harness.Keyed("k"))
		require.NoError(t, pgx.BeginFunc(t.Context(), v.Pool, func(tx pgx.Tx) error {
			sent, err := approved.SendOrStartTx(t.Context(), v.Q, tx, item, 1)
			v.id = sent.ID
			return err
		}))
	}
	send()
	send()
	var versions []int
	for _, version := range []int{2, 3} { // the first job leaves the second signal to a new job
		w := v.Worker(nil)
		w.Register(task, func(ctx context.Context, job *rebase.Job) error {
			versions = append(versions, job.Version)
			return third(approved.Await(ctx, job, time.Hour))
		}, &rebase.TaskOptions{Version: version})
		require.NoError(t, second(w.RunOnce(t.Context())))
		require.NotEmpty(t, versions)
		for _, got := range versions {
			require.Equal(t, version, got)
		}
		versions = nil
		send()
	}
}

func TestAJobWithAVersionCanCompleteInASnapshot(t *testing.T) {
	pgtest.InCheck(t)
	v := newVersioned(t)
	completing := func(ctx context.Context, job *rebase.Job) error {
		return pgx.BeginTxFunc(ctx, v.Pool, pgx.TxOptions{IsoLevel: pgx.RepeatableRead}, func(tx pgx.Tx) error { return job.CompleteTx(ctx, tx) })
	}
	for _, version := range []int{2, 1} {
		require.Equal(t, version, v.run(version, completing))
		require.Equal(t, succeeded, v.Status(v.id), v.Job(v.id).LastError)
		require.NoError(t, v.Q.Retry(t.Context(), v.id))
	}
}

func TestAJobKeepsItsVersionInTheTransactionOfATest(t *testing.T) {
	v := newVersioned(t)
	tx := v.Begin(pgx.TxOptions{})
	var got []int
	for _, version := range []int{2, 3, 1} {
		w := v.Worker(nil)
		w.Register(task, func(_ context.Context, job *rebase.Job) error {
			got = append(got, job.Version)
			return harness.ErrBoom
		}, &rebase.TaskOptions{Version: version})
		result := rebasetest.WorkJob(t, tx, w, v.Job(v.id))
		require.Equal(t, version == 1, errors.Is(result.Err, rebase.ErrMismatch), result.Err)
	}
	require.Equal(t, []int{2, 2}, got)
}
