package health_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The first job after the resume does not end, so the worker has no figures to write.
func TestAResumeDoesNotPageUntilStartWithinHasPassedAgain(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	opts := &rebase.TaskOptions{StartWithin: 10 * time.Minute, Timeout: time.Hour}
	s.Enqueue("index", nil)
	s.once("index", harness.Succeed, opts)
	s.must(s.Q.PauseTask(s.ctx, "index"))
	s.EnqueueMany("index", 5, nil)
	s.Later("3 hours")
	s.serve(1, "index", harness.UntilDone, opts)
	require.Equal(t, health.Watch, s.verdict().Level)

	s.must(s.Q.ResumeTask(s.ctx, "index"))
	s.has(1, `status = 'running'`)
	report := s.verdict()
	require.Equal(t, "Watch: index is behind", report.Heading)
	require.Regexp(t, pattern("the oldest for 3 h~The task had stood still, and runs again."), report.Findings[0].Sentence)

	s.AgeJobs("11 min")
	require.Equal(t, "Act now: index is behind", s.verdict().Heading)
}

// Under a rate, no job is running most of the time, and the worker writes its first figures only after 15 s.
func TestAResumeDoesNotPageBetweenTwoShortJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newScene(t)
	opts := rebase.TaskOptions{StartWithin: 10 * time.Minute}
	s.Enqueue("index", nil)
	s.once("index", harness.Succeed, &opts)
	s.must(s.Q.PauseTask(s.ctx, "index"))
	s.EnqueueMany("index", 5, nil)
	s.Later("3 hours")
	opts.Rate = rebase.Rate{Jobs: 1, Per: 5 * time.Minute}
	s.serve(1, "index", harness.Succeed, &opts)

	s.must(s.Q.ResumeTask(s.ctx, "index"))
	s.has(2, `status = 'succeeded'`)
	require.Equal(t, "Watch: index is behind", s.verdict().Heading)
}

func TestOnlyALongGapBetweenRunsGivesATaskTimeToCatchUp(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	// Each case returns the wanted levels, by the time before the end of its script.
	for name, write := range map[string]func(*script) map[time.Duration]health.Level{
		"a pause of 3 hours, and a slow drain": func(c *script) map[time.Duration]health.Level {
			t := c.task("index", 15*time.Minute, time.Minute, c.hire(1, 10))
			slots := slices.Repeat(slotPool{c.ago(20)}, 10)
			t.wasHealthy(c.ago(200), 6, 0)
			t.flow(c.ago(200), c.end(), 6, func(_ int, j *scriptJob) { slots.serve(j, j.created, 30*time.Second) })
			return map[time.Duration]health.Level{20*time.Minute - time.Second: health.Watch, 6 * time.Minute: health.Watch, 4 * time.Minute: health.Act}
		},
		"a short outage during a long overload": func(c *script) map[time.Duration]health.Level {
			t := c.task("index", 15*time.Minute, time.Hour, c.hire(1, 1))
			slots := slotPool{0}
			t.flow(c.ago(240), c.end(), 2, func(_ int, j *scriptJob) {
				if slots[0] > c.ago(25) {
					slots[0] = max(slots[0], c.ago(5))
				}
				slots.serve(j, j.created, time.Minute)
			})
			return map[time.Duration]health.Level{0: health.Act}
		},
		"long jobs end rarely": func(c *script) map[time.Duration]health.Level {
			t := c.task("transcode", time.Hour, 3*time.Hour, c.hire(1, 4))
			t.wasHealthy(c.ago(130), 1, 0)
			slots := make(slotPool, 4)
			for range 16 {
				slots.serve(t.add(c.ago(125)), c.ago(125), 2*time.Hour)
			}
			return map[time.Duration]health.Level{30 * time.Minute: health.Act, 0: health.Act}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, c := newScene(t), &script{now: tuesday(14, 0)}
			for before, want := range write(c) {
				s.play(c, c.now-before)
				report := s.verdict()
				require.Equal(t, want, report.Level, "%v before the end: %+v", before, report.Findings)
			}
		})
	}
}
