package prom

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/health"
)

// A slowSource needs some time for its Stats.
type slowSource struct {
	task  rebase.TaskStats
	takes time.Duration
	err   error
	calls int
}

func (s *slowSource) Stats(context.Context) (*rebase.Stats, error) {
	s.calls++
	<-time.After(s.takes) // on the clock of the bubble
	return &rebase.Stats{Tasks: []rebase.TaskStats{s.task}}, s.err
}

func TestOnlyAnExpensiveResultOfALargeQueueIsSharedForLonger(t *testing.T) {
	t.Parallel()
	const ms, sec = time.Millisecond, time.Second
	large := rebase.TaskStats{Ready: 400, Scheduled: 400, Running: 100, ClaimedAhead: 100}
	for name, c := range map[string]struct {
		source       slowSource
		maxAge, want time.Duration
	}{
		"a small queue that answers slowly": {source: slowSource{task: rebase.TaskStats{Ready: 999}, takes: sec}, want: 5 * sec},
		"a large queue that answers soon":   {source: slowSource{task: large, takes: 10 * ms}, want: 5 * sec},
		"a large queue":                     {source: slowSource{task: large, takes: 100 * ms}, want: 20 * sec},
		"many limits":                       {source: slowSource{task: rebase.TaskStats{Limits: make([]rebase.Limits, 1000)}, takes: 100 * ms}, want: 20 * sec},
		"a very large queue":                {source: slowSource{task: large, takes: 3 * sec}, want: 50 * sec},
		"a failure":                         {source: slowSource{task: large, takes: 3 * sec, err: context.DeadlineExceeded}, want: 5 * sec},
		"a short MaxAge":                    {source: slowSource{task: large, takes: sec}, maxAge: 5 * sec, want: 5 * sec},
		"a long MaxAge":                     {source: slowSource{task: large, takes: sec}, maxAge: time.Hour, want: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				collector := NewCollector(&c.source, &CollectorOptions{MaxAge: c.maxAge, Logger: slog.New(slog.DiscardHandler)})
				collector.ask()
				<-time.After(c.want - 1)
				collector.ask()
				require.Equal(t, 1, c.source.calls)
				<-time.After(1)
				collector.ask()
				require.Equal(t, 2, c.source.calls)
			})
		})
	}
}

// The verdict of a queue that has just grown would otherwise be shared for 80 s.
func TestByDefaultNoVerdictIsSharedForMoreThanAMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		needsVerdict := func(maxAge time.Duration, jobs int, age time.Duration) bool {
			earlier := &verdict{at: time.Now().Add(-age), took: time.Second}
			tasks := []taskState{{TaskStats: health.TaskStats{TaskStats: rebase.TaskStats{Ready: jobs}}}}
			c := &Collector{maxAge: maxAge, last: answer{tasks: tasks, verdict: earlier}}
			return c.needsVerdictLocked()
		}
		require.False(t, needsVerdict(0, 1000, 10*time.Second))
		require.True(t, needsVerdict(0, 1000, 11*time.Second))
		require.False(t, needsVerdict(time.Second, 1000, 29*time.Second))
		require.False(t, needsVerdict(0, 999, 29*time.Second))
		require.True(t, needsVerdict(0, 999, 30*time.Second))
	})
}

func TestTheNodesOfAClusterGetNoExplicitMaxAge(t *testing.T) {
	t.Parallel()
	require.Zero(t, NewClusterCollector(new(cluster.Cluster), nil).opts.MaxAge)
}
