package repository_test

// These tests run the recipes of the guides, and compare the output that the guides show with that of a real queue.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestTheDocumentedEventsAreThoseOfAFailingJob(t *testing.T) {
	inRoot(t)
	t.Parallel()
	lines := make(chan string, 3)
	r := harness.Observed(t, func(ev rebase.Event) {
		if ev.Kind == rebase.EventFailed || ev.Kind == rebase.EventDead {
			lines <- fmt.Sprintf("%s: %s, job %d, attempt %d: %v\n", ev.Kind, ev.Task, ev.ID, ev.Attempt, ev.Err)
		}
	})
	r.Enqueue("send-invoice", nil)
	r.Handle("send-invoice", nil, func(context.Context, *rebase.Job) error { return errors.New("connection refused") })
	texts := documents(t)
	for range 3 {
		require.Contains(t, texts["docs/guides/handlers.md"], harness.Await(t, lines))
	}
}

func TestTheDocumentedDuplicateIsThatOfASecondEnqueue(t *testing.T) {
	inRoot(t)
	t.Parallel()
	r := harness.NewRig(t)
	var out strings.Builder
	opts := &rebase.EnqueueOptions{IdempotencyKey: "user-17", UniqueFor: time.Hour}
	for range 2 {
		enqueued, err := r.Q.Enqueue(t.Context(), "export", 17, opts)
		fmt.Fprintf(&out, "%+v %v\n", enqueued, err)
	}
	require.Equal(t, 1, r.Once("export", nil, harness.Succeed))
	require.True(t, r.Offer("export", opts).Duplicate, "a click after the job's end")
	require.Contains(t, documents(t)["docs/guides/enqueueing.md"], out.String())
}

func TestTheDocumentedErrorIsThatOfAPoolInsteadOfATransaction(t *testing.T) {
	inRoot(t)
	t.Parallel()
	r := harness.NewRig(t)
	db := stdlib.OpenDBFromPool(r.Pool)
	defer db.Close()
	_, err := r.Q.EnqueueTx(t.Context(), rebase.SQL(db), "send-welcome", "ada@example.org", nil)
	const reason = "*sql.DB is not in a transaction"
	require.ErrorContains(t, err, reason)
	require.Contains(t, documents(t)["docs/guides/enqueueing.md"], reason)
}

// docs/guides/from-river-or-gue.md: as in River, the handler's result counts after its own time limit.
func TestAHandlerWithItsOwnTimeLimitDecidesItsOutcome(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	skips, fails := r.Enqueue("scrape", nil), r.Enqueue("scrape", &rebase.EnqueueOptions{MaxAttempts: 1})
	r.Once("scrape", nil, func(ctx context.Context, job *rebase.Job) error {
		ctx, cancel := context.WithTimeout(ctx, time.Millisecond)
		defer cancel()
		<-ctx.Done()
		if job.ID == skips {
			return nil
		}
		return ctx.Err()
	})
	require.Equal(t, rebase.StatusSucceeded, r.Status(skips))
	require.Equal(t, rebase.StatusFailed, r.Status(fails))
}
