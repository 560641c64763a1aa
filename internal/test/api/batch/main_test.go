// Package batch_test tests Task.HandleBatch with real workers.
package batch_test

import (
	"cmp"
	"context"
	"os"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) {
	if url := os.Getenv(childVariable); url != "" {
		runChild(url)
	}
	bridge.Slack = 20
	pgtest.Main(m)
}

// Index is the task of the tests. The payloads of its jobs are 0, 1, 2 and so on.
const Index rebase.Task[int] = "index"

type batch = rebase.Batch[int]

// A fixture is a rig that records the calls of its workers.
type fixture struct {
	*harness.Rig

	mu     sync.Mutex
	calls  []batch
	passes int // the calls of nextPass
}

// setUp enqueues jobs without options.
func setUp(t *testing.T, jobs int) *fixture {
	f := &fixture{Rig: harness.NewRig(t)}
	f.enqueue(jobs, func(int) *rebase.EnqueueOptions { return nil })
	return f
}

func (f *fixture) enqueue(jobs int, options func(n int) *rebase.EnqueueOptions) {
	var items []rebase.Item
	for n := range jobs {
		items = append(items, Index.Item(n, options(n)))
	}
	for part := range slices.Chunk(items, 5000) {
		_, err := f.Q.EnqueueMany(f.T.Context(), part)
		require.NoError(f.T, err)
	}
}

// worker returns a worker whose calls are recorded. It retries immediately, unless the options have a Backoff.
func (f *fixture) worker(of *rebase.WorkerOptions, opts *rebase.BatchOptions, call func(context.Context, batch) error) *rebase.Worker {
	w := f.Worker(of)
	Index.HandleBatch(w, func(ctx context.Context, b batch) error {
		f.mu.Lock()
		f.calls = append(f.calls, slices.Clone(b))
		f.mu.Unlock()
		return call(ctx, b)
	}, opts)
	return w
}

func (f *fixture) runOnce(w *rebase.Worker) {
	f.T.Helper()
	_, err := w.RunOnce(f.T.Context())
	require.NoError(f.T, err)
}

// sizes returns the number of jobs in each call so far.
func (f *fixture) sizes() (sizes []int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, b := range f.calls {
		sizes = append(sizes, len(b))
	}
	return sizes
}

// nextPass makes all waiting jobs due.
func (f *fixture) nextPass() {
	f.mu.Lock()
	f.passes++
	f.mu.Unlock()
	f.Exec(`update rebase.jobs set run_at = now() where status = 'pending'`)
	f.Q.Wake()
}

func (f *fixture) inFirstPass() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.passes == 0
}

func (f *fixture) requireSorted() {
	f.T.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, b := range f.calls {
		require.True(f.T, slices.IsSortedFunc(b, func(x, y *rebase.BatchJob[int]) int { return cmp.Compare(x.Job.ID, y.Job.ID) }), "%v", harness.Payloads(b))
	}
}

func (f *fixture) requireOneLaneInEachCall() {
	f.T.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, b := range f.calls {
		for _, j := range b {
			require.Equal(f.T, b[0].Job.Lane, j.Job.Lane)
		}
	}
}

// await waits until n jobs satisfy the condition. Each tenth of the way has its own deadline, so a large backlog on a busy
// machine fails only if it stands still.
func (f *fixture) await(where string, n int) {
	f.T.Helper()
	distance := func() int {
		count := f.Count(where)
		return max(count-n, n-count)
	}
	for left := distance(); left > 0; {
		next := left * 9 / 10
		f.Until(func() bool { left = distance(); return left <= next }, "%d jobs have %s", n, where)
	}
}

const unfinished = `finished_at is null`

func succeed(context.Context, batch) error { return nil }
