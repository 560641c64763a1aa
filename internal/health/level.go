package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/store/symptom"
	"github.com/rebasejobs/rebase/webhook"
)

// The level of each symptom of a task. These functions see no cause, so an unknown cause cannot hide a symptom. Watch
// means that some jobs suffer. Act means that they will continue to suffer unless an operator acts. Act follows from a
// fixed number or from a limit that the user has declared, and never from a trend. docs/operations/monitoring.md
// lists the main thresholds.

const (
	// behind is the time after which waiting jobs are late. A deploy may leave a task without workers for this long.
	behind = 5 * time.Minute
	// stalled is the time after which an operator must act if late jobs stand still.
	stalled = 15 * time.Minute
	// neglected is the time after which a pause no longer excuses the jobs that pile up.
	neglected = 24 * time.Hour
)

// allowed returns the time for which a job or a slot of the task may wait.
func allowed(t TaskStats) time.Duration { return cmp.Or(t.StartWithin, behind) }

// tooLong returns the wait from which an operator must act, even if the jobs move.
func tooLong(t TaskStats) time.Duration { return cmp.Or(t.StartWithin, symptom.TooLong) }

// othersFault reports whether only a few customers suffer, whatever the symptom is. An endpoint is a customer's own
// server, so only several of them can show a fault of ours. Other lanes can also be shards or priorities, so they must
// be a small minority.
func othersFault(t TaskStats) bool {
	if t.Task == webhook.Task {
		return t.TroubledLanes <= max(t.WorkingLanes, 1)
	}
	return t.TroubledLanes > 0 && t.TroubledLanes <= 5 && 4*t.TroubledLanes <= t.WorkingLanes
}

// harmLevel is the level of a symptom that is present.
func harmLevel(t TaskStats, severe bool) Level {
	return actIf(severe && !t.Paused && !othersFault(t))
}

func (st *state) lateLevel(t TaskStats) Level {
	switch {
	case t.Paused, t.Behind <= allowed(t):
		return OK
	case t.Workers == 0 && st.At.Sub(t.LastRun) > behind, throttled(t):
		return Act
	case st.resumed[t.Task]:
		return Watch
	}
	standsStill := t.Stalled && t.Behind >= stalled
	return harmLevel(t, standsStill || t.Behind >= tooLong(t))
}

// throttled reports whether a lane's rate starts no job within StartWithin. These limits contradict each other, which
// is no customer's fault.
func throttled(t TaskStats) bool {
	tooSlow := func(l rebase.Limits) bool {
		return l.Rate.Jobs > 0 && l.Rate.Per/time.Duration(l.Rate.Jobs) > t.StartWithin
	}
	return t.StartWithin > 0 && t.Task != webhook.Task && slices.ContainsFunc(t.Limits, tooSlow)
}

// blockedLevel is the level of jobs whose wait never ends by itself. They need not become late first, unless an
// endpoint is the cause.
func (*state) blockedLevel(t TaskStats) Level {
	if !t.Blocked {
		return OK
	}
	behindDeadLetter := t.BlockedSequences > 0 || t.AwaitedDeadLetter != 0
	byEndpoint := t.Task == webhook.Task && behindDeadLetter
	return actIf(!t.Paused && !byEndpoint)
}

// outcomeLevel returns the level of the jobs that have a fate other than success.
func outcomeLevel(fate string) func(*state, TaskStats) Level {
	return func(_ *state, t TaskStats) Level {
		waitsForResume := fate == symptom.Failing || fate == symptom.Unfinished
		switch {
		case t.Paused && waitsForResume:
			return OK
		case t.Shortfall == fate, notable(t, fate):
			return harmLevel(t, t.Shortfall == fate)
		}
		return OK
	}
}

// notable reports whether jobs with a fate are worth watching. Many lost jobs stay so until they are repaired.
func notable(t TaskStats, fate string) bool {
	switch fate {
	case symptom.Dead:
		return !t.LastFailed.IsZero() || t.DeadLetters >= symptom.ManyJobs
	case symptom.Failing:
		fifth := t.Failing >= 3 && 4*t.Failing >= t.Succeeded
		retries := t.Failing > 0 || t.Capped
		down := t.FailingFor > 0 && retries
		backlogOfOutage := t.RecoveredFor > 0 && t.Failing >= symptom.ManyJobs
		return fifth || down || backlogOfOutage
	}
	return t.Stuck > 0
}

// cancelledLevel is at most Watch, because a handler or a caller has decided each cancellation.
func (*state) cancelledLevel(t TaskStats) Level {
	if t.Cancelled == 0 {
		return OK
	}
	return Watch
}

func pausedLevel(t TaskStats, lasted time.Duration) Level {
	return actIf(t.Ready+t.Parked >= symptom.ManyJobs && min(lasted, t.OldestReady) > max(neglected, t.StartWithin))
}

func (*state) missedLevel(t TaskStats) Level {
	if t.Paused || t.Missed <= allowed(t) {
		return OK
	}
	return Act
}
