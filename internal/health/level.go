package health

import (
	"cmp"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/webhook"
)

// The level of each symptom of a task. These functions see no cause, so an unknown cause cannot hide a symptom.
// Watch means that some jobs suffer. Act means that they will continue to suffer unless an operator acts.

const (
	// patient is the time for which a task may have no worker, for example during a deployment.
	patient = time.Minute
	// behind is the time after which waiting jobs are late.
	behind = 5 * time.Minute
	// outage is the time after which failures without successes are no longer a hiccup.
	outage = 10 * time.Minute
	// stalled is the time after which an operator must act if late jobs do not become fewer.
	stalled = 15 * time.Minute
)

// allowed returns the time for which a job or a slot of the task may wait.
func allowed(t rebase.TaskStats) time.Duration {
	if t.Workers == 0 {
		return cmp.Or(t.StartWithin, patient)
	}
	return cmp.Or(t.StartWithin, behind)
}

// othersFault reports whether the task delivers webhooks, and some succeed. The endpoint of a customer can be down for days.
func othersFault(t rebase.TaskStats) bool { return t.Task == webhook.Task && t.Succeeded > 0 }

func lateLevel(t rebase.TaskStats) Level {
	drainsInTime := t.Drain > 0 && t.Drain <= t.StartWithin
	oneEndpoint := othersFault(t) && t.Parked+len(t.Limits) > 0
	standsStill := t.Stalled && !oneEndpoint
	getsWorse := standsStill || t.Growing
	switch {
	case t.Paused, t.Late <= allowed(t):
		return OK
	case t.Workers == 0:
		return Act
	case t.StartWithin > 0:
		return actIf(!drainsInTime)
	}
	return actIf(t.Late >= stalled && getsWorse)
}

// blockedLevel is the level of jobs whose wait never ends by itself. They need not become late first.
func blockedLevel(t rebase.TaskStats) Level {
	if !t.Blocked {
		return OK
	}
	return actIf(!t.Paused)
}

// failedLevel is the level of dead letters. A small number needs a larger share.
func failedLevel(t rebase.TaskStats) Level {
	half := t.Failed >= 3 && t.Failed >= t.Succeeded
	tenth := t.Failed >= 10 && 9*t.Failed >= t.Succeeded
	down := t.Failed > t.Failing && t.FailingFor >= outage
	if t.LastFailed.IsZero() {
		return OK
	}
	many := half || tenth || down
	return actIf(many && !t.Paused && !othersFault(t))
}

// failingLevel is the level of jobs that will run again.
func failingLevel(t rebase.TaskStats) Level {
	fifth := t.Failing >= 3 && 4*t.Failing >= t.Succeeded
	hasUncounted := t.Capped && t.Failed == 0
	retries := t.Failing >= max(t.Failed, 1) || hasUncounted
	down := t.FailingFor > 0 && retries
	switch {
	case t.Paused:
		return OK
	case down && t.FailingFor >= outage:
		return actIf(!othersFault(t))
	case down, fifth:
		return Watch
	}
	return OK
}

// stuckLevel is the level of jobs that do not end. A long job and a job that polls look the same, so they alone are no alarm.
func stuckLevel(t rebase.TaskStats) Level {
	if t.Paused || t.Stuck == 0 {
		return OK
	}
	return actIf(t.Unreceived >= 20 && t.Succeeded == 0)
}

func missedLevel(t rebase.TaskStats) Level {
	if t.Paused || t.Missed <= allowed(t) {
		return OK
	}
	return Act
}
