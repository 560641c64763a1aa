package bulk_test

// Redrive runs no dead letter whose payload or time is outdated, whatever an operator has deleted or confirmed.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// versions adds finished jobs with one key, and returns their ids.
func versions(r *harness.Rig, opts *rebase.EnqueueOptions, statuses ...rebase.Status) (ids []int64) {
	for _, status := range statuses {
		id := r.Enqueue("price", opts)
		r.Ended(id, status)
		ids = append(ids, id)
	}
	return ids
}

func allIDs(r *harness.Rig, where string) []int64 {
	return harness.List[int64](r, `select id from rebase.jobs where `+where+` order by id`)
}

func TestDeleteAllKeepsOneSuccessForADeadLetterThatStays(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	const ok, failed = rebase.StatusSucceeded, rebase.StatusFailed
	a := versions(r, harness.Keyed("a"), ok, failed, ok, ok)
	b := versions(r, harness.Keyed("b"), ok, failed)
	versions(r, harness.Keyed("c"), ok)

	n, err := r.Q.DeleteAll(t.Context(), rebase.Filter{Task: "price", Status: ok})
	require.NoError(t, err)
	require.Equal(t, 4, n)
	require.Equal(t, []int64{a[1], a[3], b[1]}, allIDs(r, `true`))
	require.Len(t, r.Log.Matching("WARN", "DeleteAll has left", "older dead letter 2"), 1)

	_, err = r.Q.Redrive(t.Context(), rebase.Filter{}, 0)
	require.NoError(t, err)
	require.Equal(t, []int64{b[1]}, allIDs(r, `status = 'pending'`))
	require.NoError(t, r.Q.Delete(t.Context(), a[3]))
}

func TestDeleteAllErasesASuccessTogetherWithItsDeadLetter(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	versions(r, &rebase.EnqueueOptions{IdempotencyKey: "a", Lane: "ada"}, rebase.StatusFailed, rebase.StatusSucceeded, rebase.StatusSucceeded)
	n, err := r.Q.DeleteAll(t.Context(), rebase.Filter{Lane: "ada"})
	require.NoError(t, err)
	require.Equal(t, 3, n)
	require.Empty(t, r.Log.Matching("WARN"))
}

func TestAKeptSuccessDoesNotUseUpTheLimitOfDeleteAll(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	kept := versions(r, harness.Keyed("a"), rebase.StatusFailed, rebase.StatusSucceeded, rebase.StatusSucceeded)
	versions(r, nil, rebase.StatusSucceeded)
	n, err := r.Q.DeleteAll(t.Context(), rebase.Filter{Status: rebase.StatusSucceeded, Limit: 2})
	require.NoError(t, err)
	require.Equal(t, 2, n)
	require.Equal(t, []int64{kept[0], kept[2]}, allIDs(r, `true`))
}

func TestASecondRedriveDoesNotOverwriteThePayloadOfAReplace(t *testing.T) {
	t.Parallel()
	for name, ctx := range map[string]context.Context{"in Go": t.Context(), "confirmed": listing.Confirmed(t.Context())} {
		r := harness.NewRig(t)
		setPrice := func(price int) int64 {
			return harness.One(t)(r.Q.Enqueue(ctx, "price", price, &rebase.EnqueueOptions{IdempotencyKey: "a", Replace: true}))
		}
		var prices []string
		work := func() {
			r.Once("price", nil, func(_ context.Context, job *rebase.Job) error {
				prices = append(prices, string(job.Payload))
				return nil
			})
		}
		r.Ended(setPrice(100), rebase.StatusFailed)
		r.Ended(setPrice(200), rebase.StatusFailed)
		require.NoError(t, second(r.Q.Redrive(ctx, rebase.Filter{}, 0)))
		require.NoError(t, second(r.Q.Enqueue(ctx, "price", 300, &rebase.EnqueueOptions{IdempotencyKey: "a", Replace: true})))
		work()
		require.NoError(t, second(r.Q.Redrive(ctx, rebase.Filter{}, 0)))
		work()
		require.Equal(t, []string{"300"}, prices, name)
	}
}

func TestRedriveTakesTheNewestJobOfAKeyButTheOldestOfASequence(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{0, 2} {
		r := harness.NewRig(t)
		const failed = rebase.StatusFailed
		plain := versions(r, harness.Keyed("a"), failed, failed, failed)
		ordered := versions(r, &rebase.EnqueueOptions{IdempotencyKey: "b", Sequence: "s", AnyOutcome: true}, failed, failed)
		require.NoError(t, second(r.Q.Redrive(t.Context(), rebase.Filter{}, limit)))
		require.Equal(t, []int64{plain[2], ordered[0]}, allIDs(r, `status = 'pending'`))
	}
}

// A success of the newer child would keep the older one from running, and its parent would fail after each redrive.
func TestRedrivesRepairEachFamilyWhoseChildrenHaveOneKey(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	const report rebase.Workflow[int, int] = "report"
	failure := rebase.Permanent(harness.ErrBoom)
	work := func() {
		w := r.Worker(nil)
		report.Handle(w, func(context.Context, *rebase.Job, int) (int, error) { return 1, failure }, nil)
		w.Register("parent", func(ctx context.Context, job *rebase.Job) error {
			return second(report.Call(ctx, job, "report", 7, harness.Keyed("7")))
		}, nil)
		require.NoError(t, second(w.RunOnce(t.Context())))
	}
	for range 2 {
		r.Enqueue("parent", nil)
		work()
	}
	require.Equal(t, 4, r.Count(`status = 'failed'`))

	failure = nil
	for range 2 {
		require.NoError(t, second(r.Q.Redrive(t.Context(), rebase.Filter{}, 0)))
		work()
	}
	require.Equal(t, 4, r.Count(`status = 'succeeded'`))
}

func TestRedriveLeavesExpiredDeadLettersAndKeepsTheExpiryOfTheOthers(t *testing.T) {
	t.Parallel()
	for name, ctx := range map[string]context.Context{"in Go": t.Context(), "confirmed": listing.Confirmed(t.Context())} {
		r := harness.NewRig(t)
		code := func(key string, status rebase.Status) int64 {
			return versions(r, &rebase.EnqueueOptions{IdempotencyKey: key, ExpiresIn: time.Hour}, status)[0]
		}
		living, expiredWithItsKey := code("a", rebase.StatusFailed), code("a", rebase.StatusFailed)
		expired, cancelled := code("", rebase.StatusFailed), code("", rebase.StatusCancelled)
		r.Exec(`update rebase.jobs set expires_at = now() where id <> $1`, living)
		r.Exec(`delete from rebase.expiry_reminders`)
		expiry := r.Job(living).ExpiresAt

		require.NoError(t, second(r.Q.Redrive(ctx, rebase.Filter{IDs: rebase.IDs(living, expiredWithItsKey, expired)}, 0)))
		require.Equal(t, []int64{living}, allIDs(r, `status = 'pending'`), name)
		require.Equal(t, expiry, r.Job(living).ExpiresAt)
		require.Equal(t, []int64{living}, harness.List[int64](r, `select job from rebase.expiry_reminders`))
		require.Len(t, r.Log.Matching("WARN", "it has expired"), 2)

		require.NoError(t, r.Q.Retry(ctx, expired))
		require.NoError(t, second(r.Q.Redrive(ctx, rebase.Filter{Status: rebase.StatusCancelled}, 0)))
		require.Equal(t, []int64{expired, cancelled}, allIDs(r, `status = 'pending' and expires_at is null`))
	}
}
