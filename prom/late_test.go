package prom_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/oldqueue"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A hiding describes late jobs in the old queue.
type hiding struct {
	task, lane string
	jobs       int
	age        time.Duration // older or younger than the backlog of oldqueue.PausedLane
	served     bool
	obstacle   string // of that backlog
}

func hide(seed, size int) hiding {
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	h := hiding{task: oldqueue.Tasks[0], jobs: 1, age: 6 * time.Hour, served: random.IntN(2) == 0, obstacle: "paused"}
	if random.IntN(2) == 0 {
		h.task = oldqueue.Tasks[random.IntN(len(oldqueue.Tasks))]
	} else {
		h.obstacle = []string{"paused", "paused", "held", "limited"}[random.IntN(4)]
	}
	if random.IntN(10) > 0 {
		h.lane = oldqueue.Lane(random.IntN(size / 2)) // half of these lanes have future jobs
	}
	if seed%2 == 1 {
		h.jobs = 20 + random.IntN(1000)
	}
	if random.IntN(2) == 0 {
		h.age = 20 * time.Minute
	}
	return h
}

// The seeds share one queue, so they run one after the other.
func TestFutureJobsAndABacklogHideNoLateJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const size = 20_000
	seeds := 15
	if os.Getenv("REBASE_LONG") != "" {
		seeds = 200
	}
	old := newRig(t)
	require.NoError(t, oldqueue.Queue{Size: size}.Fill(t.Context(), old.pool))
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r := *old
			r.t = t
			h := hide(seed, size)
			t.Logf("%+v", h)
			r.finds(h, r.place(h))
		})
	}
}

// place inserts the late jobs and a worker for the time of the test, and returns the oldest job.
func (r *rig) place(h hiding) (first int64) {
	r.exec(`update rebase.limits set paused = $1 = 'paused', held_until = case when $1 = 'held' then now() + interval '1 hour' end,
		slots = case when $1 = 'limited' then 1 end where task = $2 and lane = $3`, h.obstacle, oldqueue.Tasks[0], oldqueue.PausedLane)
	tasks := slices.DeleteFunc(slices.Clone(oldqueue.Tasks), func(task string) bool { return task == h.task && !h.served })
	r.exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) values ('w', 'h', $1, 5, '5 min')`, tasks)
	require.NoError(r.t, r.pool.QueryRow(r.t.Context(), `
		with late as (
			insert into rebase.jobs (task, lane, run_at, created_at)
			select $1, $2, now() - $3::interval, now() - $3::interval from generate_series(1, $4::int)
			returning id
		)
		select min(id) from late`, h.task, h.lane, h.age, h.jobs).Scan(&first))
	r.t.Cleanup(func() {
		r.exec(`delete from rebase.jobs where id >= $1`, first)
		r.exec(`delete from rebase.workers where id = 'w'`)
	})
	return first
}

// finds checks Stats, the verdict and the metrics.
func (r *rig) finds(h hiding, first int64) {
	t := r.t
	s, err := health.Read(t.Context(), r.q)
	require.NoError(t, err)
	task := s.Tasks[slices.IndexFunc(s.Tasks, func(x health.TaskStats) bool { return x.Task == h.task })]
	var oldest, due time.Time
	require.NoError(t, r.pool.QueryRow(t.Context(), `
		select min(run_at), min(run_at) filter (where id = $2) from rebase.jobs where task = $1 and status = 'pending'`, h.task, first).Scan(&oldest, &due))
	const slack = float64(time.Minute)
	require.InDelta(t, s.At.Sub(oldest), task.OldestReady, slack)
	require.GreaterOrEqual(t, task.Ready, min(h.jobs, 20))
	require.Equal(t, !h.served, slices.Contains(s.Unserved(), h.task))
	if h.obstacle == "paused" || oldest.Equal(due) {
		require.Equal(t, first, task.LateJob)
		require.InDelta(t, h.age, task.Behind, slack)
	}

	report, err := health.Check(t.Context(), health.Operator(r.q), s)
	require.NoError(t, err)
	i := slices.IndexFunc(report.Findings, func(f health.Finding) bool {
		oneCustomer := h.served && strings.Contains(f.Sentence, fmt.Sprintf("Job %d of", first)) // which is only watch, if other lanes work
		return f.Task == h.task && (f.Level == health.Act || oneCustomer)
	})
	require.GreaterOrEqual(t, i, 0, "%+v", report.Findings)
	require.Equal(t, !h.served, report.Findings[i].Kind == health.KindUnserved)

	families, err := r.reg.Gather()
	require.NoError(t, err)
	scrape := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return families, nil })
	value := func(name, task string) float64 {
		v, _ := find(t, scrape, name, task)
		return v
	}
	require.InDelta(t, task.OldestReady.Seconds(), value("rebase_jobs_oldest_ready_age_seconds", h.task), 60)
	require.GreaterOrEqual(t, value("rebase_task_late_seconds", h.task), h.age.Seconds())
	require.Positive(t, value("rebase_jobs_ready", h.task))
	require.Equal(t, report.Level == health.Act, value("rebase_verdict", "") == 3)
}
