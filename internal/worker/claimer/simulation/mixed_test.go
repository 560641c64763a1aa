package simulation_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// Nine of ten jobs have nothing to do. A worker that judged by its last few jobs would prefetch hundreds, and give them
// back again and again.
func TestJobsOfMixedLengthsAreClaimedAboutOnce(t *testing.T) {
	t.Parallel()
	const n = 3000
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		task := w.addTask(dispatch.Task{}, 10*time.Microsecond)
		w.addWorker(10, ms, w.tasks)
		jobs := make([]*job, n)
		for i := range jobs {
			jobs[i] = &job{task: task}
			if w.oneIn(10) {
				jobs[i].lasts = 300 * ms
			}
		}
		w.plan(n)
		w.after(time.Second, func() { w.enqueue(jobs, 0, ms, nil) })
		w.run()
		require.Less(t, float64(len(w.claimed))/n, 1.2, "claims for each job")
	})
}
