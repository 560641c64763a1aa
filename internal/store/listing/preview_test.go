package listing_test

// What the command line and the dashboard read before they change jobs.

import (
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func poolOf(r *harness.Rig) pg.Pool { return pg.Pool{Pool: r.Pool, Schema: otherschema.Schema} }

// cancelled enqueues a job, and cancels it.
func cancelled(r *harness.Rig, opts *rebase.EnqueueOptions) int64 {
	id := r.Enqueue("t", opts)
	require.NoError(r.T, r.Q.Cancel(r.T.Context(), id, ""))
	return id
}

func TestChildrenAreCountedByStatus(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	parent := r.Enqueue("parent", harness.Above(rebase.Item{Task: "a"}, rebase.Item{Task: "b"}, rebase.Item{Task: "b"}))
	r.Once("a", nil, harness.Succeed)
	children, err := listing.CountChildren(t.Context(), poolOf(r), parent)
	require.NoError(t, err)
	require.Equal(t, "2 pending, 1 succeeded", children.Describe(strconv.Itoa))
	require.True(t, children.Unfinished())

	r.Once("b", nil, harness.Succeed)
	children, err = listing.CountChildren(t.Context(), poolOf(r), parent)
	require.NoError(t, err)
	require.Equal(t, "3 succeeded", children.Describe(strconv.Itoa))
	require.False(t, children.Unfinished())
}

func TestAForecastNamesTheJobsThatARedriveLeaves(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	oldest := cancelled(r, &rebase.EnqueueOptions{IdempotencyKey: "twice", Sequence: "first"})
	rival := cancelled(r, &rebase.EnqueueOptions{IdempotencyKey: "twice", Sequence: "s"})
	follower := cancelled(r, &rebase.EnqueueOptions{Sequence: "s"})
	outdated := cancelled(r, harness.Keyed("done"))
	newer := r.Enqueue("t", harness.Keyed("done"))
	r.Once("t", nil, harness.Succeed)
	keyless := cancelled(r, harness.Keyed("taken"))
	holder := r.Enqueue("t", harness.Keyed("taken"))
	ids := []int64{oldest, rival, follower, outdated, keyless}

	var keys listing.Keys
	forecast, err := keys.Forecast(t.Context(), poolOf(r), ids)
	require.NoError(t, err)
	require.Equal(t, listing.Forecast{Left: listing.Report{
		{ID: rival, Cause: listing.KeyTaken, Other: oldest, InSequence: true},
		{ID: outdated, Cause: listing.Superseded, Other: newer},
		{ID: keyless, Cause: listing.KeyTaken, Other: holder},
		{ID: follower, Cause: listing.HeldBack, Other: rival},
	}}, forecast)
	require.Equal(t, 2, forecast.Left.Count(listing.KeyTaken))
	require.Contains(t, forecast.Left[2].Why(), "job "+harness.Itoa(holder))
	require.Contains(t, forecast.Left[3].Why(), "job "+harness.Itoa(rival))
	_, held := keys.Holds(follower)
	require.True(t, held)

	var left listing.Report
	_, err = r.Q.Redrive(listing.Confirmed(listing.WithReport(t.Context(), &left)), rebase.Filter{IDs: rebase.IDs(ids...), Status: rebase.StatusCancelled}, 0)
	require.NoError(t, err)
	require.ElementsMatch(t, forecast.Left, left)
	require.Equal(t, []int64{oldest, holder}, pending(r))
}

func TestRedrivesThatShareAChoiceGiveAKeyToItsNewestJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	older := cancelled(r, harness.Keyed("k"))
	newer := cancelled(r, harness.Keyed("k"))
	var keys listing.Keys
	require.NoError(t, keys.Choose(t.Context(), poolOf(r), listing.PartsOf([]int64{older, newer})...))
	for _, id := range []int64{older, newer} {
		_, err := r.Q.Redrive(listing.WithKeys(t.Context(), &keys), rebase.Filter{IDs: rebase.IDs(id), Status: rebase.StatusCancelled}, 0)
		require.NoError(t, err)
	}
	require.Equal(t, []int64{newer}, pending(r))
}

// Otherwise the end of one job would let the next one start.
func TestJobsEndBeforeThoseThatTheyWaitFor(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	sequence := r.EnqueueMany("t", 3, &rebase.EnqueueOptions{Sequence: "s"})
	last := r.Enqueue("t", &rebase.EnqueueOptions{After: sequence[2:]})
	single := r.Enqueue("t", nil)
	want := []int64{single, last, sequence[2], sequence[1], sequence[0]}

	sorted, err := listing.SortForEnding(t.Context(), poolOf(r), pending(r), 0)
	require.NoError(t, err)
	require.Equal(t, want, sorted)

	sorted, err = listing.SortForEnding(t.Context(), poolOf(r), pending(r), 2)
	require.NoError(t, err)
	require.Equal(t, want[:2], sorted)
}

func TestTheEffectsOfAnEndDependOnTheAction(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	sequence := r.EnqueueMany("t", 2, &rebase.EnqueueOptions{Sequence: "s"})
	dependent := r.Enqueue("t", &rebase.EnqueueOptions{After: sequence[:1]})
	indirect := r.Enqueue("t", &rebase.EnqueueOptions{After: []int64{dependent}})
	r.PassAll()

	effects, err := listing.EffectsOf(t.Context(), poolOf(r), listing.Cancel, sequence[:1])
	require.NoError(t, err)
	require.Equal(t, []int64{dependent, indirect}, effects.Cancels)
	require.Equal(t, sequence[1:], effects.Next)
	require.Empty(t, effects.Dependents)

	effects, err = listing.EffectsOf(t.Context(), poolOf(r), listing.Mark, sequence[:1])
	require.NoError(t, err)
	require.Empty(t, effects.Cancels)
	require.Equal(t, sequence[1:], effects.Next)
	require.Equal(t, []int64{dependent}, effects.Dependents)
}

func TestAnExcerptIsThePartOfAPayloadAroundTheSoughtText(t *testing.T) {
	t.Parallel()
	payload := strings.Repeat("a", 2000) + "needle" + strings.Repeat("z", 2000)
	require.Equal(t, payload[1500:3006], string(listing.Excerpt([]byte(payload), "needle")))
	require.Equal(t, payload[:1500], string(listing.Excerpt([]byte(payload), "")))
	require.Equal(t, "short", string(listing.Excerpt([]byte("short"), "or")))
}
