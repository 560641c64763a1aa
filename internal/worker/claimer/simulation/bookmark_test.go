package simulation_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/claimer/bookmark"
	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/claimer/sleep"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// The table's side of bookmarks, and stories in which jobs appear behind them.

// These limits are far smaller than in package claimsql, so that ordinary stories reach them.
const (
	leastBacklog = 4
	mostKept     = pageLanes - 1
	mostFresh    = 500
)

// moment is claimsql.Moment.
func (w *world) moment() bookmark.Moment {
	return bookmark.Moment{At: w.now, LastID: int64(w.jobs), Oldest: w.oldestXID(), NextXID: w.nextXID}
}

func (w *world) isStale(m bookmark.Moment) bool { return int64(w.jobs)-m.LastID > mostFresh }

// walks reports whether a poll passes the future jobs.
func (w *world) walks(poll planner.TaskPoll) bool {
	plan := poll.Bookmark
	trusted := plan.From.Known() && !plan.Survey && !w.isStale(plan.From)
	return poll.FromHeads() && !trusted
}

// probe is the part of claimsql.Poll and claimsql.PollFromBookmark that concerns bookmarks. It returns the lanes that
// the poll overlooks. By the proof in package bookmark, they contain only jobs that were moved.
func (w *world) probe(t *task, poll planner.TaskPoll, found *planner.Findings) (hidden []string) {
	if !poll.FromHeads() || poll.After != "" {
		return nil
	}
	plan := poll.Bookmark
	if plan.NeedsMoment {
		enqueues := found.Moment.Enqueues // for another task of the round
		found.Moment = w.moment()
		found.Moment.Enqueues = enqueues
	}
	if plan.NeedsEnqueues {
		found.Moment.Enqueues = slices.Clone(w.waiting)
	}
	jobs := slices.Concat(t.due(w.now), t.active)
	jobs = slices.DeleteFunc(jobs, func(j *job) bool { return j.lane == "" })
	walks := w.walks(poll)
	var kept []string
	for _, j := range jobs {
		fresh := j.id > plan.From.LastID || j.runAt.After(plan.From.At)
		probed := walks || fresh || j.isolated || slices.Contains(plan.Lanes, j.lane)
		if probed && !slices.Contains(kept, j.lane) {
			kept = append(kept, j.lane)
		}
	}
	for _, j := range jobs {
		if slices.Contains(kept, j.lane) {
			continue
		}
		hidden = append(hidden, j.lane)
		if !j.mayHide {
			w.fail("job %d of %s, lane %q, is behind a bookmark", j.id, t.name(), j.lane)
		}
	}
	if !walks {
		w.cost.bookmarked++
	}
	stale := plan.From.Known() && w.isStale(plan.From)
	lacksBacklog := walks && len(jobs) < leastBacklog
	found.Bookmarks[t.name()] = bookmark.Result{Useful: !stale && !lacksBacklog && len(kept) <= mostKept, Lanes: kept}
	return hidden
}

// edit is a transaction that moves a job, which is not due, to a lane and to the past.
func (w *world) edit(j *job, lane string, ago, lasts time.Duration) {
	t := j.task
	commit := w.begin()
	runAt := w.now.Add(-ago)
	notifies := w.hasSleeper(t.name())
	w.trace("edit job %d: lane %q, due %v ago, commit after %v", j.id, lane, ago, lasts)
	w.after(lasts, func() {
		commit()
		t.pending = slices.DeleteFunc(t.pending, func(other *job) bool { return other == j })
		j.lane = lane
		j.runAt = runAt
		j.mayHide = ago >= bookmark.Lag
		t.insert(j)
		if notifies {
			w.notify("t:" + t.name())
		} else {
			j.excuse = lasts
		}
		if j.mayHide {
			w.notify("o:" + t.name())
		}
	})
}

// enqueueAfterWait is an enqueue that draws its job's id, and then waits for a key without a transaction id.
func (w *world) enqueueAfterWait(j *job, wait, lasts time.Duration) {
	w.jobs++
	j.id = int64(w.jobs)
	j.runAt = w.now
	name := fmt.Sprint(j.id)
	w.waiting = append(w.waiting, name)
	w.trace("enqueue job %d, lane %q, after a wait of %v", j.id, j.lane, wait)
	w.after(wait, func() {
		commit := w.begin()
		notifies := w.hasSleeper(j.task.name())
		w.after(lasts, func() {
			commit()
			w.waiting = slices.DeleteFunc(w.waiting, func(other string) bool { return other == name })
			j.task.insert(j)
			if notifies {
				w.notify("t:" + j.task.name())
			} else {
				j.excuse = lasts
			}
		})
	})
}

// inventOverdue plans jobs that appear in the past of the task, each in a lane of its own.
func (w *world) inventOverdue(t *task, end time.Duration) {
	for at := 2 * time.Second; at < end; at += w.spread(50*ms, 3*time.Second) {
		lane := fmt.Sprint("at ", at)
		ago := pick(w, 0, w.spread(100*ms, 10*time.Second), time.Hour)
		lasts := pick(w, ms, ms, w.spread(100*ms, 5*time.Second))
		j := &job{task: t, lane: lane}
		w.plan(1)
		if w.oneIn(5) {
			w.after(at, func() { w.enqueueAfterWait(j, w.spread(100*ms, 5*time.Second), lasts) })
			continue
		}
		if w.oneIn(2) {
			w.after(at, func() { w.enqueue([]*job{j}, -ago, lasts, nil) })
			continue
		}
		j.lane = "later"
		w.enqueue([]*job{j}, 24*time.Hour, ms, nil)
		w.after(at, func() { w.edit(j, lane, ago, lasts) })
	}
}

// quietService plans five jobs a second for a task with a paused backlog.
func (w *world) quietService(workers int, lasts time.Duration) *task {
	t := w.addTask(dispatch.Task{}, 20*ms)
	w.pauseBacklog(t)
	for range workers {
		w.addWorker(32, ms, w.tasks)
	}
	for at := 100 * ms; at < lasts; at += w.about(200 * ms) {
		w.planJobs(at, 1, job{task: t, lane: pick(w, "", "a", "b")})
	}
	return t
}

func TestNoJobHidesBehindABookmark(t *testing.T) {
	t.Parallel()
	const lasts = 20 * time.Second
	for seed := range shareOfSeeds(10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed)
				w.verbose = seed == *oneSeed && seed != 0
				w.inventOverdue(w.quietService(pick(w, 1, 3), lasts), lasts)
				if w.oneIn(2) {
					w.after(w.about(lasts/2), func() { pick(w, w.workers...).cut(w.about(time.Second), w.about(time.Second)) })
				}
				if w.oneIn(3) { // the workers beat
					for at := time.Duration(0); at < lasts; at += w.about(20 * ms) {
						w.after(at, func() { w.notify("t:of another service") })
					}
				}
				w.run()
				require.Positive(t, w.cost.bookmarked)
			})
		})
	}
}

func TestAQuietServiceWalksPastItsBacklogOnlyOnceIn30Seconds(t *testing.T) {
	t.Parallel()
	const workers, periods, walk, warmUp = 3, 2, 50 * ms, 10 * time.Second
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.quietService(workers, warmUp+periods*sleep.LongestPoll).walk = walk
		w.after(warmUp, func() {
			w.cost = cost{rounds: map[string]int{}}
			w.waits = nil
		})
		w.run()
		rounds := float64(w.cost.allRounds()) / float64(len(w.waits))
		t.Logf("%.2f round trips %v", rounds, w.cost.rounds)
		require.Equal(t, workers*periods*walk, w.cost.walked)
		require.Less(t, rounds, 6.0)
	})
}

// fillLane gives the task a backlog in a lane whose only slot another service's worker holds.
func (w *world) fillLane(t *task) {
	const lane = "full"
	t.running[lane] = 1
	for range planner.MostSkimmed {
		t.insert(&job{task: t, lane: lane, runAt: w.now.Add(-time.Hour)})
	}
}

func TestAlongsideAFullLaneAJobGetsTheSlotOfItsOwnLaneWithoutARecheck(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for seed := range shareOfSeeds(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed)
				w.forbidsRechecks = true
				limited := w.addTask(dispatch.Task{LaneLimit: 1}, pick(w, 20*ms, 200*ms))
				w.fillLane(limited)
				for range pick(w, 1, 3) {
					w.addWorker(32, ms, w.tasks)
				}
				for at := 100 * ms; at < 20*time.Second; at += w.spread(10*ms, 2*time.Second) {
					w.planJobs(at, pick(w, 1, 1, 3), job{task: limited, lane: pick(w, "a", "b"), failures: pick(w, 0, 0, 1)})
				}
				w.run()
				require.Positive(t, w.cost.bookmarked)
			})
		})
	}
}

func TestAJobThatIsMovedWithoutANotificationStartsWithin30Seconds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		backlog := w.quietService(1, 10*time.Second)
		w.plan(1)
		w.after(5*time.Second, func() {
			backlog.insert(&job{task: backlog, lane: "past", runAt: w.now.Add(-time.Hour), mayHide: true, excuse: sleep.LongestPoll})
		})
		w.run()
		require.Greater(t, w.now.Sub(w.began), 20*time.Second, "the job was not behind the bookmark")
	})
}
