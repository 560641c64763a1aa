package planner_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/claimer/bookmark"
	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// findsBacklog answers a poll with a paused backlog of the task "a".
func (f *fixture) findsBacklog(poll *planner.Poll) {
	f.answer(&poll.Reads)
	poll.Found.Paused["a"] = true
	poll.Found.Moment = bookmark.Moment{At: f.now, Oldest: 7, NextXID: 7}
	poll.Found.Bookmarks["a"] = bookmark.Result{Useful: true, Lanes: []string{"paused"}}
	f.Polled(poll, f.now)
}

// pollsBacklog polls often enough for a bookmark, and reports whether the task has one.
func (f *fixture) pollsBacklog() bool {
	for range 5 {
		f.pass(bookmark.Lag)
		f.findsBacklog(f.ForcePoll("a", f.now))
	}
	return f.Bookmarked("a", f.now)
}

// bookmarked returns a sleeping worker with a bookmark for the task "a".
func bookmarked(t *testing.T) *fixture {
	f := newFixture(t).doze()
	require.True(t, f.pollsBacklog())
	require.Greater(t, f.waits(), 10*time.Second)
	return f
}

func TestAWorkerWithoutNotificationsHasNoBookmark(t *testing.T) {
	t.Parallel()
	require.False(t, newFixture(t).idle().pollsBacklog(), "it does not listen")
	f := newFixture(t).doze()
	f.d.Notifies = false
	require.False(t, f.pollsBacklog(), "its queue never notifies")
}

func TestAWorkerDoesNotTrustItsBookmarkIfItMayHaveMissedAMove(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*fixture){
		"LISTEN breaks":      func(f *fixture) { f.Listening(false, f.now) },
		"LISTEN works again": func(f *fixture) { f.Listening(true, f.now) },
		"a step fails":       func(f *fixture) { f.Failed(&planner.Poll{}, f.now) },
		"the limits change":  func(f *fixture) { f.LimitsChanged("a", f.now) },
	} {
		f := bookmarked(t)
		event(f)
		require.False(t, f.Bookmarked("a", f.now), name)
	}
}

func TestTheNotificationOfAMoveCausesASurveyImmediately(t *testing.T) {
	t.Parallel()
	f := bookmarked(t)
	f.Overdue("b")
	f.Overdue("of another service")
	require.Positive(t, f.waits())
	f.Overdue("a")
	require.True(t, f.poll().Polls[0].Bookmark.Survey)
}

func TestTheFallbackPollIsASurvey(t *testing.T) {
	t.Parallel()
	f := bookmarked(t)
	f.pass(f.waits())
	require.True(t, f.Bookmarked("a", f.now))
	require.True(t, f.poll().Polls[0].Bookmark.Survey)
}

func TestAPollOfOnlyTheNewestJobsLeavesTheBookmarkAsItIs(t *testing.T) {
	t.Parallel()
	f := bookmarked(t)
	f.Overdue("a")
	f.claimTask("a")
	poll := f.earlyPoll("a").Polls[0]
	require.False(t, poll.FromHeads())
	require.Zero(t, poll.Bookmark)
	require.True(t, f.ForcePoll("a", f.now).Polls[0].Bookmark.Survey)
}

func TestAWakeUpAlongsideBlockedJobsCostsOneRoundIfAnotherWorkerWasFaster(t *testing.T) {
	t.Parallel()
	f := bookmarked(t)
	f.Notified("a", f.now)
	f.findsBacklog(f.poll())
	require.Greater(t, f.waits(), 10*time.Second)
}

func TestARecheckAlongsideABacklogCostsOnePollAndOneClaim(t *testing.T) {
	t.Parallel()
	f := newFixture(t, &dispatch.Task{Name: "a", LaneLimit: 1}).doze()
	require.True(t, f.pollsBacklog())
	f.Notified("a", f.now)
	for range 5 {
		poll := f.poll()
		require.False(t, poll.Early)
		poll.Found.Lanes["a"] = []string{"full"}
		f.findsBacklog(poll)
		f.Claimed(next[*planner.Claim](f), f.now)
		require.LessOrEqual(t, f.waits(), sec)
		f.pass(f.waits())
	}
}

// Otherwise a later page would replace the lanes of the first.
func TestALaterPageOfAPollLeavesTheBookmarkAsItIs(t *testing.T) {
	t.Parallel()
	f := bookmarked(t)
	poll := f.ForcePoll("a", f.now)
	poll.Found.After["a"] = "m"
	f.findsBacklog(poll)
	page := f.poll()
	require.Equal(t, "m", page.Polls[0].After)
	clear(page.Found.Bookmarks)
	f.Polled(page, f.now)
	require.Equal(t, []string{"paused"}, f.ForcePoll("a", f.now).Polls[0].Bookmark.Lanes)
}

func TestThePollOfABeatAlsoUpdatesTheBookmark(t *testing.T) {
	t.Parallel()
	f := besidePause(t)
	require.True(t, f.pollsBacklog())
	f.skims(taken("b"))
	f.beats(0, nil)
	require.False(t, f.Bookmarked("a", f.now), "the beat has found no backlog")
}

// readsLocks polls once a second for two minutes, and returns the seconds in which a poll has read pg_locks. The reads
// have the given costs, of which the last one repeats.
func (f *fixture) readsLocks(costs ...time.Duration) (seconds []int) {
	for second := range 120 {
		f.pass(sec)
		poll := f.ForcePoll("a", f.now)
		plan := poll.Polls[0].Bookmark
		require.Equal(f.t, plan.NeedsEnqueues, plan.NeedsMoment, "a moment must not count without its enqueues")
		require.True(f.t, plan.From.Known(), "the bookmark was dropped")
		f.answer(&poll.Reads)
		poll.Found.Bookmarks["a"] = bookmark.Result{Useful: true}
		if plan.NeedsEnqueues {
			poll.Found.Moment = bookmark.Moment{At: f.now, Oldest: 7, NextXID: 7, Cost: costs[min(len(seconds), len(costs)-1)]}
			seconds = append(seconds, second)
		}
		f.Polled(poll, f.now)
	}
	return seconds
}

func TestABookmarkMovesLessOftenIfTheLocksAreExpensiveToRead(t *testing.T) {
	t.Parallel()
	require.Len(t, bookmarked(t).readsLocks(ms), 120, "few locks")
	require.Len(t, bookmarked(t).readsLocks(ms, sec, ms), 120, "the machine was busy once")
	require.Equal(t, []int{0, 1, 26, 51, 76, 101}, bookmarked(t).readsLocks(50*ms), "many locks")
	require.Equal(t, []int{0, 1, 61}, bookmarked(t).readsLocks(sec), "the longest gap")
	require.Len(t, bookmarked(t).readsLocks(sec, sec, ms), 2+59, "the locks were released")
}

func TestAnIdleWorkerReadsTheLocksOnlyIfItsPollsAreSlow(t *testing.T) {
	t.Parallel()
	for took, reads := range map[time.Duration]bool{ms: false, 100 * ms: true} {
		f := bookmarked(t)
		var plan bookmark.Plan
		for range 3 {
			f.pass(f.waits())
			poll := f.poll()
			plan = poll.Polls[0].Bookmark
			f.pass(took)
			poll.Found.Paused["a"] = true
			poll.Found.Moment = bookmark.Moment{At: f.now, Oldest: 7, NextXID: 7}
			poll.Found.Bookmarks["a"] = bookmark.Result{Useful: true}
			f.Polled(poll, f.now)
		}
		require.Equal(t, reads, plan.NeedsEnqueues, took)
		f.pass(5 * sec)
		f.Notified("a", f.now)
		require.True(t, f.poll().Polls[0].Bookmark.NeedsEnqueues, "a wake-up moves the bookmark")
	}
}
