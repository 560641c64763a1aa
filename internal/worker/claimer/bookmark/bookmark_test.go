package bookmark_test

// The rules that hold a bookmark back, or drop it. These tests need no database.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/claimer/bookmark"
	"github.com/rebasejobs/rebase/internal/worker/claimer/sleep"
)

// A poller answers the polls of a bookmark. The test changes the next answer.
type poller struct {
	bookmark.Bookmark
	now    time.Time
	moment bookmark.Moment
	result bookmark.Result
}

// newPoller returns a poller that has found a backlog, and waits for its first moment.
func newPoller() *poller {
	now := time.Now()
	p := &poller{now: now, moment: bookmark.Moment{At: now, Oldest: 7, NextXID: 7}, result: bookmark.Result{Useful: true, Lanes: []string{"a"}}}
	for range 3 {
		p.pollAfter(0)
	}
	return p
}

// surveyed continues until the bookmark has its lanes.
func (p *poller) surveyed() *poller {
	p.pollAfter(bookmark.Lag)
	p.pollAfter(0)
	return p
}

func (p *poller) pollAfter(d time.Duration) bookmark.Plan {
	p.now = p.now.Add(d)
	p.moment.At = p.moment.At.Add(d)
	plan := p.Begin(sleep.LongestPoll, p.now)
	p.End(plan, p.moment, p.result, p.now)
	return plan
}

func TestABookmarkBeginsWithASurveyALagAfterItsMoment(t *testing.T) {
	t.Parallel()
	p := newPoller()
	first := p.moment
	require.Zero(t, p.pollAfter(bookmark.Lag-1))
	require.Equal(t, bookmark.Plan{NeedsMoment: true, NeedsEnqueues: true}, p.pollAfter(1))
	require.Equal(t, bookmark.Plan{From: first, Survey: true}, p.pollAfter(0))
	require.Equal(t, bookmark.Plan{From: first, Lanes: []string{"a"}}, p.pollAfter(0))
}

func TestAMomentWaitsOnlyForTheTransactionsThatBeganWithinItsLag(t *testing.T) {
	t.Parallel()
	p := newPoller()
	p.moment.NextXID = 8
	p.pollAfter(bookmark.Lag)
	require.False(t, p.pollAfter(time.Hour).NeedsEnqueues, "each poll of this wait would read them")
	require.False(t, p.InUse())

	p.moment.Oldest = 8
	p.moment.NextXID = 20
	p.pollAfter(0)
	require.True(t, p.InUse())

	p.moment.Oldest = 20
	p.pollAfter(0)
	p.moment.NextXID = 30
	from := p.pollAfter(bookmark.Lag).From
	require.Equal(t, from, p.pollAfter(0).From, "the next moment awaits transactions of its own")
	p.moment.Oldest = 30
	p.pollAfter(0)
	require.Greater(t, p.pollAfter(0).From.At, from.At)
}

// An enqueue that waits for a key has no transaction id yet.
func TestAMomentWaitsOnlyForItsOwnEnqueues(t *testing.T) {
	t.Parallel()
	p := newPoller()
	p.Bookmark = bookmark.Bookmark{}
	p.moment.Enqueues = []string{"3/7", "4/2"}
	for range 5 {
		p.pollAfter(bookmark.Lag)
	}
	p.moment.Enqueues = []string{"4/2", "5/1"}
	p.pollAfter(bookmark.Lag)
	require.False(t, p.InUse())
	require.Zero(t, p.pollAfter(bookmark.Lag-1), "it checks once in a Lag")

	p.moment.Enqueues = []string{"4/3", "5/1"}
	p.pollAfter(1)
	require.True(t, p.InUse())
}

func TestAMomentThatWasReadWithoutItsEnqueuesNeverCounts(t *testing.T) {
	t.Parallel()
	p := newPoller()
	p.Bookmark = bookmark.Bookmark{}
	p.pollAfter(0)
	require.Equal(t, bookmark.Plan{NeedsMoment: true}, p.pollAfter(0), "the role may lack the privilege")
	require.True(t, p.pollAfter(bookmark.Lag).NeedsEnqueues)
	require.False(t, p.InUse())
}

func TestAMomentDoesNotCountAfterTheServersClockWasSetBack(t *testing.T) {
	t.Parallel()
	p := newPoller()
	p.moment.At = p.moment.At.Add(-bookmark.Lag / 2)
	p.pollAfter(bookmark.Lag)
	require.False(t, p.InUse())
	p.pollAfter(bookmark.Lag)
	require.True(t, p.InUse())
}

func TestASurveyIsRepeatedAfter30Seconds(t *testing.T) {
	t.Parallel()
	p := newPoller().surveyed()
	require.False(t, p.pollAfter(sleep.LongestPoll-1).Survey)
	require.True(t, p.pollAfter(1).Survey)
}

func TestANotificationDuringASurveyCausesAnotherOne(t *testing.T) {
	t.Parallel()
	p := newPoller().surveyed()
	p.Distrust()
	plan := p.Begin(sleep.LongestPoll, p.now)
	require.True(t, plan.Survey)
	p.Distrust()
	p.End(plan, p.moment, p.result, p.now)
	require.True(t, p.pollAfter(0).Survey)
	require.False(t, p.pollAfter(0).Survey)
}

func TestADroppedBookmarkCostsNothingDuringItsRest(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*poller, bookmark.Plan){
		"it is not useful":      func(p *poller, plan bookmark.Plan) { p.End(plan, p.moment, bookmark.Result{}, p.now) },
		"the moment is unknown": func(p *poller, plan bookmark.Plan) { p.End(plan, bookmark.Moment{}, p.result, p.now) },
		"a drop during the poll": func(p *poller, plan bookmark.Plan) {
			p.Drop(p.now)
			p.End(plan, p.moment, p.result, p.now)
		},
	} {
		p := newPoller().surveyed()
		p.now = p.now.Add(bookmark.Lag)
		end(p, p.Begin(sleep.LongestPoll, p.now))
		require.Zero(t, p.pollAfter(bookmark.Rest-1), name)
		require.Zero(t, p.pollAfter(1), name)
		require.Equal(t, bookmark.Plan{NeedsMoment: true}, p.pollAfter(0), name)
	}
}
