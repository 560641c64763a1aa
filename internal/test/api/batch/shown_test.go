package batch_test

// Explain, Stats, the verdict, the dashboard and the autoscaler's query count a batch as one slot.

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// blocked starts a worker whose calls last until the end of the test. It also serves the task "other".
func (f *fixture) blocked(opts *rebase.BatchOptions) *rebase.Worker {
	w := f.worker(nil, opts, func(context.Context, batch) error {
		<-f.T.Context().Done()
		return nil
	})
	w.Register("other", harness.Succeed, nil)
	f.Start(w)
	f.Until(func() bool { return len(f.Stats().Workers) == 1 }, "the worker has sent a heartbeat")
	return w
}

func (f *fixture) stats() rebase.TaskStats { return f.Stats().Tasks[0] }

func (f *fixture) demand() int { return harness.Ask[int](f.Rig, `select rebase.demand()`) }

func (f *fixture) page(path string) string {
	response := httptest.NewRecorder()
	dashboard.New(f.Q, nil).ServeHTTP(response, httptest.NewRequestWithContext(f.T.Context(), http.MethodGet, path, nil))
	require.Equal(f.T, http.StatusOK, response.Code)
	return response.Body.String()
}

func TestAFullBatchIsShownAsOneBusySlot(t *testing.T) {
	t.Parallel()
	f := setUp(t, 500)
	f.blocked(&rebase.BatchOptions{Size: 500})
	f.await(`status = 'running'`, 500)

	s := f.stats()
	require.Equal(t, []int{500, 500, 1, 5}, []int{s.Running, s.BatchSize, s.BusySlots(), s.Slots})
	x := f.Explain(f.Enqueue("other", &rebase.EnqueueOptions{Delay: time.Hour}))
	require.Equal(t, []int{1, 5}, []int{x.Busy, x.Slots})
	require.Equal(t, 1, f.demand())

	pool, _ := bridge.Queue(f.Q)
	workers, err := health.Workers(t.Context(), pool)
	require.NoError(t, err)
	require.Equal(t, 1, workers[0].Busy())
	for _, path := range []string{"/", "/workers", "/task?task=index"} {
		require.Regexp(t, `1 of 5(<[^>]*>| slots)*, with 500 jobs in batches`, f.page(path), path)
	}
	require.Contains(t, f.page("/task?task=index"), "1 of 5 slots for index are busy with 500 jobs in batches")
	require.Contains(t, f.page("/task?task=index"), "5, each for up to 500 jobs")
}

func TestSmallBatchesAreShownAsBusySlots(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.blocked(&rebase.BatchOptions{Size: 500})
	for n := 1; n <= 5; n++ {
		f.enqueue(2, inLanes(0))
		f.await(`status = 'running'`, 2*n)
		require.Equal(t, n, f.stats().BusySlots())
	}
	x := f.Explain(f.Enqueue(string(Index), nil))
	require.Equal(t, rebase.ReasonSlotsBusy, x.Reason)
	require.Contains(t, x.String(), "the slots for its task are busy, 5 of 5, with 10 jobs in batches")
	require.Contains(t, f.Explain(f.Enqueue("other", nil)).String(), `5 of 5, and task "index" has the largest share`)
}

func TestTheSlotsOfRetriesAndOfLargeJobsAreCounted(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		jobs, slots int
		change      string
	}{
		"second attempts":      {jobs: 25, slots: 3, change: `attempts = 1`},
		"last attempts":        {jobs: 4, slots: 4, change: `attempts = 2`},
		"many attempts":        {jobs: 25, slots: 3, change: `attempts = 2, max_attempts = 100`},
		"all kinds of attempt": {jobs: 6, slots: 4, change: `attempts = payload::int % 3`},
		"large jobs":           {jobs: 24, slots: 3, change: `meta = jsonb_build_object('pad', repeat('x', 500000))`},
	} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "all kinds of attempt")
			t.Parallel()
			f := setUp(t, c.jobs)
			f.Exec(`update rebase.jobs set ` + c.change)
			w := f.blocked(nil)
			d := bridge.CurrentRun(w).Dispatcher
			f.RenewUntil(w, func() bool {
				shown := f.stats().BusySlots()
				d.Lock()
				defer d.Unlock()
				return shown >= c.slots && shown == d.RunningLocked() // a slow claim is split, and needs more
			}, "Stats counts the slots that are taken")
		})
	}
}

func TestExplainNamesTheInterval(t *testing.T) {
	t.Parallel()
	f := setUp(t, 1)
	f.blocked(&rebase.BatchOptions{Interval: time.Minute})
	f.await(`status = 'running'`, 1)
	x := f.Explain(f.Enqueue(string(Index), nil))
	require.Equal(t, rebase.ReasonWaiting, x.Reason)
	require.Contains(t, x.String(), "are busy, with 1 job in batches, and jobs collect for the next batch for up to 1m")
}

func TestTheAutoscalersQueryCountsTheBatchesOfABacklog(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, lanes := range []int{0, 3000} {
		f := setUp(t, 0)
		f.enqueue(3000, inLanes(lanes))
		f.EnqueueMany("plain", 7, nil)
		require.Equal(t, 1000, f.demand(), "no worker has declared a size")
		f.blocked(nil)
		role := f.NewRole("autoscaler")
		page, err := os.ReadFile(harness.Document("docs/operations/autoscaling.md"))
		require.NoError(t, err)
		_, grants, _ := strings.Cut(string(page), "<!-- sql: role autoscaler -->\n```sql")
		grants, _, _ = strings.Cut(grants, "```")
		f.Exec(strings.ReplaceAll(grants, "autoscaler", role))
		require.Equal(t, 30+7, harness.Ask[int](f.As(role), `select rebase.demand()`))
		require.NoError(t, f.Q.PauseTask(t.Context(), string(Index)))
		require.Equal(t, 7, f.demand())
	}
}

func TestTheAutoscalersQueryLeavesOutThePausedLanesOfATaskWithBatches(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	require.NoError(t, f.Q.PauseLane(t.Context(), string(Index), "0"))
	f.enqueue(300, inLanes(1))
	f.blocked(nil)
	require.Zero(t, f.demand())
}

func TestEachLaneOfATaskWithByLaneCountsAsASlot(t *testing.T) {
	t.Parallel()
	f := setUp(t, 0)
	f.enqueue(12, inLanes(4))
	f.blocked(&rebase.BatchOptions{ByLane: true, Concurrency: 4})
	f.await(`status = 'running'`, 12)
	require.Equal(t, 4, f.stats().BusySlots())
	f.enqueue(150, inLanes(1))
	f.enqueue(7, inLanes(7))
	require.Equal(t, 2+6, f.demand())
}
