package trend_test

// No time and no trend contradicts a stored limit, hold or pause.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// settle makes the limits older than each measurement.
func (r rig) settle() {
	r.Exec(`update rebase.limits set updated_at = now() - interval '1 hour'`)
}

func limiting(lane string, slots, perMinute int) func(rig) {
	l := rebase.Limits{Task: task, Lane: lane, Slots: slots}
	if perMinute > 0 {
		l.Rate = rebase.Rate{Jobs: perMinute, Per: time.Minute}
	}
	return func(r rig) { require.NoError(r.T, r.Q.SetLimits(r.T.Context(), l)) }
}

func executing(sql string) func(rig) { return func(r rig) { r.Exec(sql) } }

func (r rig) pause()      { require.NoError(r.T, r.Q.PauseTask(r.T.Context(), task)) }
func (r rig) resume()     { require.NoError(r.T, r.Q.ResumeTask(r.T.Context(), task)) }
func (r rig) pauseLane()  { require.NoError(r.T, r.Q.PauseLane(r.T.Context(), task, "a")) }
func (r rig) resumeLane() { require.NoError(r.T, r.Q.ResumeLane(r.T.Context(), task, "a")) }

// refuse lets a handler return RateLimited.
func (r rig) refuse() {
	r.Once(task, &rebase.WorkerOptions{Concurrency: 1}, func(context.Context, *rebase.Job) error {
		return rebase.RateLimited(20*time.Minute, harness.ErrBoom)
	})
	r.Exec(`delete from rebase.activity where slot < 1000`) // the figures lag
}

// In each case, 3,000 jobs of a lane wait, and the figures show 100 runs a minute in four slots. If that lane's old
// limit forbids this speed, another lane had it, and has just run empty.
func TestATimeNeedsASpeedThatTheLimitsAllow(t *testing.T) {
	type steps = []func(rig)
	settle := rig.settle
	holdEnded := func(ago string) func(rig) {
		return executing(`update rebase.limits set held_until = now() - interval '` + ago + `'`)
	}
	for name, c := range map[string]struct {
		lane  string
		steps steps
		shown bool
	}{
		"a limit is set":                     {"a", steps{limiting("", 0, 12)}, false},
		"a limit is removed":                 {"a", steps{limiting("", 0, 100), settle, limiting("", 0, 0)}, false},
		"a lane's limit is raised":           {"a", steps{limiting("a", 4, 0), settle, limiting("a", 40, 0)}, false},
		"a lane's limit is removed":          {"a", steps{limiting("a", 0, 100), settle, limiting("a", 0, 0)}, false},
		"the task is resumed":                {"a", steps{rig.pause, settle, rig.resume}, false},
		"the lane is resumed":                {"a", steps{rig.pauseLane, settle, rig.resumeLane}, false},
		"the task is on hold":                {"", steps{rig.refuse, settle}, false},
		"the lane is on hold":                {"a", steps{rig.refuse, settle}, false},
		"the task's hold has just ended":     {"", steps{rig.refuse, settle, holdEnded("5 s")}, false},
		"the lane's hold has just ended":     {"a", steps{rig.refuse, settle, holdEnded("5 s")}, false},
		"only a paused lane is left":         {"a", steps{rig.pauseLane, settle}, false},
		"only a lane with a rate is left":    {"a", steps{limiting("a", 0, 12), settle}, false},
		"only a lane with one slot is left":  {"a", steps{limiting("a", 1, 0), settle}, false},
		"one lane is left, with LaneRate":    {"a", steps{executing(`update rebase.workers set limits = '{"t": {"lane_rate": 0.2, "lane_burst": 1}}'`)}, false},
		"one is left, with LaneConcurrency":  {"a", steps{executing(`update rebase.workers set limits = '{"t": {"lane": 1}}'`)}, false},
		"a deploy has declared a lower rate": {"a", steps{executing(`update rebase.workers set limits = '{"t": {"rate": 0.2, "burst": 1}}'`)}, false},

		"the task runs at its limit":       {"a", steps{limiting("", 4, 100), settle}, true},
		"the lane runs at its limit":       {"a", steps{limiting("a", 4, 100), settle}, true},
		"the same limit is set again":      {"a", steps{limiting("", 4, 100), settle, limiting("", 4, 100)}, true},
		"a running task is resumed":        {"a", steps{rig.resume}, true},
		"a lane without jobs is limited":   {"a", steps{limiting("b", 1, 1)}, true},
		"the limit was removed long ago":   {"a", steps{limiting("a", 1, 0), limiting("a", 0, 0), settle}, true},
		"the hold has ended some time ago": {"a", steps{rig.refuse, settle, holdEnded("5 min")}, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.IdleWorker(task)
			r.flood(3000, "'"+c.lane+"'", "40 min")
			r.Ran(task, 100, 39*time.Minute)
			r.Exec(`update rebase.activity set ran = 240`)
			require.Positive(t, r.Stats().Tasks[0].Drain)
			for _, step := range c.steps {
				step(r)
			}
			require.Equal(t, c.shown, r.Stats().Tasks[0].Drain > 0)
		})
	}
}

func TestThePauseDoesNotCountAsTheSpeedOfAResumedTask(t *testing.T) {
	r := newRig(t)
	r.IdleWorker(task)
	r.pause()
	r.Arrive(task, 200, "5 min", nil)
	r.resume()
	require.False(t, r.Stats().Tasks[0].Growing)
	r.settle()
	require.True(t, r.Stats().Tasks[0].Growing, "no job has run since the resume")
}

func TestAResumeDoesNotWaitForTheLockedLimitsOfItsTask(t *testing.T) {
	r := newRig(t)
	limiting("", 1, 0)(r)
	r.pause()
	tx, err := r.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	_, err = tx.Exec(t.Context(), `update rebase.limits set slots = 2`)
	require.NoError(t, err)
	r.resume()
	require.False(t, r.Stats().Tasks[0].Paused)
}
