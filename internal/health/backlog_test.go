package health_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestAFloodIsAFactBeforeItsJobsAreLate(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.IdleWorker("index")
	s.Exec(`insert into rebase.jobs (task) select 'index' from generate_series(1, 6000)`)
	report := s.verdict()
	require.Equal(t, health.OK, report.Level)
	require.Equal(t, []health.Kind{health.KindBacklog}, kinds(report))
	require.Equal(t, "index has a backlog: 6,000 jobs wait.", report.Findings[0].Sentence)
	s.Exec(`update rebase.jobs set created_at = now() - interval '20 min', run_at = now() - interval '20 min'`)
	require.NotContains(t, kinds(s.verdict()), health.KindBacklog)
}

func TestATaskAtItsOwnConcurrencyNeedsNoLargerWorkers(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.due("index", "", 30)
	s.serve(5, "index", harness.UntilDone, &rebase.TaskOptions{Concurrency: 2})
	s.has(2, `status = 'running'`)
	require.Contains(t, s.finds(health.KindBehind).Findings[0].Next, "the Concurrency in the task's options")
}

func TestAFailingTaskThatHasAllSlotsNamesATaskThatWaits(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.loses("embed", "", harness.ErrBoom)
	s.Later("3 min")
	s.loses("embed", "", harness.ErrBoom)
	s.EnqueueMany("embed", 2, nil)
	w := s.worker(2, "embed", harness.UntilDone, nil)
	w.Register("mail", harness.Succeed, nil)
	s.run(w)
	s.has(2, `status = 'running'`)
	require.NotContains(t, s.advises(health.PauseTask).Sentence, "slots")
	s.Exec(`insert into rebase.jobs (task, created_at, run_at) values ('mail', now() - interval '1 min', now() - interval '1 min')`)
	require.Contains(t, s.advises(health.PauseTask).Sentence, "Its jobs have 2 of 2 slots, so jobs of mail have waited for")
}

func TestSuccessesEndTheAdviceToPauseBeforeTheWorkersReportThem(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.loses("embed", "", harness.ErrBoom)
	s.Later("3 min")
	s.loses("embed", "", harness.ErrBoom)
	s.Enqueue("embed", nil)
	const succeedSQL = `insert into rebase.jobs (task, status, finished_at) select $1, 'succeeded', now() from generate_series(1, 5)`
	s.Exec(succeedSQL, "other")
	s.advises(health.PauseTask)
	s.Exec(succeedSQL, "embed")
	s.advises(health.Redrive)
}
