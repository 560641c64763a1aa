package repository_test

// These tests run the recipes of docs/guides/workflows.md for children and Select.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

const Ship rebase.Workflow[string, string] = "ship"

func shipAll(ctx context.Context, job *rebase.Job, parcels []string) (receipts []string, err error) {
	children := make([]rebase.Child[string], len(parcels))
	for i, parcel := range parcels {
		children[i], err = Ship.Start(ctx, job, "ship "+parcel, parcel, nil)
		if err != nil {
			return nil, err
		}
	}
	for _, child := range children {
		receipt, failed, err := child.Await(ctx, job)
		if err != nil {
			return nil, err // also if the job must wait
		}
		if failed != nil {
			return nil, failed
		}
		receipts = append(receipts, receipt)
	}
	return receipts, nil
}

const (
	Withdrawn rebase.Signal[string] = "withdrawn"
	Moved     rebase.Signal[string] = "moved"
)

func deliver(ctx context.Context, job *rebase.Job, parcel string) (string, error) {
	shipment, err := Ship.Start(ctx, job, "ship", parcel, nil)
	for round := 1; err == nil; round++ {
		var address string
		var first rebase.Case
		first, err = job.Select(ctx, "event", 7*24*time.Hour, shipment, Moved.Into(&address), Withdrawn)
		if err != nil {
			break // also if the job must wait
		}
		switch first {
		case shipment:
			receipt, failed, err := shipment.Await(ctx, job)
			if failed != nil {
				return "", failed
			}
			return receipt, err
		case Moved:
			_, err = rebase.Step(ctx, job, fmt.Sprint("redirect ", round), func(ctx context.Context) (any, error) {
				return nil, redirect(ctx, parcel, address)
			})
		case Withdrawn, nil: // nil is the timeout
			err = rebase.ErrCancelled
		}
	}
	return "", err
}

// redirect refuses an empty address.
func redirect(_ context.Context, _, address string) error {
	if address == "" {
		return rebase.Permanent(errors.New("the address is empty"))
	}
	return nil
}

func cancelLosers(ctx context.Context, queue *rebase.Queue, job *rebase.Job) (int, error) {
	return rebase.Step(ctx, job, "cancel the losers", func(ctx context.Context) (int, error) {
		return queue.CancelAll(ctx, rebase.Filter{Parent: job.ID}, "another child was first")
	})
}

func TestTheDocumentedChildrenAreTheTestedOnes(t *testing.T) {
	inRoot(t)
	t.Parallel()
	const guide = "docs/guides/workflows.md"
	blocks, _ := split(guide, documents(t)[guide])
	source, err := os.ReadFile("internal/test/docs/repository/docs_children_test.go")
	require.NoError(t, err)
	i := slices.IndexFunc(blocks, func(b block) bool { return strings.Contains(b.text, "func shipAll") })
	require.NotEqual(t, -1, i)
	require.Contains(t, string(source), blocks[i].text)
}

const (
	shipOrder    rebase.Workflow[[]string, []string] = "ship-order"
	deliverOrder rebase.Workflow[string, string]     = "deliver-order"
)

// A carrier ships parcels. The parcel "slow" needs a month, and the parcel "broken" fails in its first run.
type carrier struct {
	*harness.Rig
	worker *rebase.Worker
}

func newCarrier(t *testing.T) carrier {
	r := harness.NewRig(t)
	c := carrier{r, r.Worker(nil)}
	shipOrder.Handle(c.worker, shipAll, nil)
	deliverOrder.Handle(c.worker, deliver, nil)
	Ship.Handle(c.worker, func(ctx context.Context, job *rebase.Job, parcel string) (string, error) {
		switch {
		case parcel == "slow":
			return "", job.Sleep(ctx, "on its way", 30*24*time.Hour)
		case parcel == "broken" && job.Runs == 1:
			return "", rebase.Permanent(harness.ErrBoom)
		}
		return "receipt for " + parcel, nil
	}, nil)
	return c
}

// work runs the due jobs, and returns the job with the id.
func (c carrier) work(id int64) *rebase.Job {
	_, err := c.worker.RunOnce(c.T.Context())
	require.NoError(c.T, err)
	return c.Job(id)
}

func TestOneRedriveRepairsTheDocumentedParentOfParallelChildren(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	c := newCarrier(t)
	id := harness.One(t)(shipOrder.Enqueue(t.Context(), c.Q, []string{"a", "broken", "b"}, nil))
	require.Equal(t, rebase.StatusFailed, c.work(id).Status)

	n, err := c.Q.Redrive(t.Context(), rebase.Filter{Family: id}, 0)
	require.NoError(t, err)
	require.Equal(t, 2, n)
	receipts, err := shipOrder.Result(c.work(id))
	require.NoError(t, err)
	require.Equal(t, []string{"receipt for a", "receipt for broken", "receipt for b"}, receipts)
	require.Equal(t, 3, c.Count(`task = 'ship'`))
}

func TestTheDocumentedDeliveryEndsWithItsShipmentAWithdrawalOrItsTimeout(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	c := newCarrier(t)
	start := func(parcel string) int64 {
		return harness.One(t)(deliverOrder.Enqueue(t.Context(), c.Q, parcel, nil))
	}
	shipped, failed, withdrawn, late := start("a"), start("broken"), start("slow"), start("slow")
	require.JSONEq(t, `"receipt for a"`, string(c.work(shipped).Result))
	require.Equal(t, rebase.StatusFailed, c.Status(failed))

	for _, address := range []string{"Bath", "York"} {
		require.NoError(t, Moved.Send(t.Context(), c.Q, withdrawn, address))
		require.Equal(t, rebase.StatusPending, c.work(withdrawn).Status)
	}
	_, redirected, err := rebase.StoredStep[any](t.Context(), c.Q, withdrawn, "redirect 2")
	require.NoError(t, err)
	require.True(t, redirected)
	require.NoError(t, Withdrawn.Send(t.Context(), c.Q, withdrawn, "ordered twice"))
	require.Equal(t, rebase.StatusCancelled, c.work(withdrawn).Status)
	require.Equal(t, 1, c.Count(`task = 'ship' and status = 'cancelled'`))

	rebasetest.Advance(t, c.Pool, 7*24*time.Hour)
	require.Equal(t, rebase.StatusCancelled, c.work(late).Status)
	require.Equal(t, 2, c.Count(`task = 'ship' and status = 'cancelled'`))
}

func TestTheChildrenOfAMarkedParentContinue(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	c := newCarrier(t)
	id := harness.One(t)(deliverOrder.Enqueue(t.Context(), c.Q, "slow", nil))
	c.work(id)
	require.NoError(t, c.Q.MarkSucceeded(t.Context(), id, "by hand"))
	require.Nil(t, c.work(id).Result)
	require.Equal(t, 1, c.Count(`task = 'ship' and status = 'pending'`))
}

func TestTheDocumentedStepCancelsOnlyTheLosersOfARace(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	c := newCarrier(t)
	const race rebase.Workflow[int, int] = "race"
	race.Handle(c.worker, func(ctx context.Context, job *rebase.Job, _ int) (int, error) {
		slow, err1 := Ship.Start(ctx, job, "post", "slow", nil)
		quick, err2 := Ship.Start(ctx, job, "courier", "a", nil)
		_, err3 := job.Select(ctx, "race", 0, slow, quick)
		if err := errors.Join(err1, err2, err3); err != nil {
			return 0, err
		}
		return cancelLosers(ctx, c.Q, job)
	}, nil)
	other := harness.One(t)(deliverOrder.Enqueue(t.Context(), c.Q, "slow", nil))
	require.JSONEq(t, `1`, string(c.work(harness.One(t)(race.Enqueue(t.Context(), c.Q, 0, nil))).Result))
	require.Equal(t, 1, c.Count(`status = 'cancelled'`))
	require.Equal(t, rebase.StatusPending, c.Status(other))
}
