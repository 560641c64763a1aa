package behaviour_test

import (
	"context"
	"encoding/json"
	"math/big"
	"net/url"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// storeEverywhere stores v as each kind of value, and returns the errors. They must leave the transaction usable.
func storeEverywhere[T any](r *harness.Rig, v T) map[string]error {
	t, ctx := r.T, r.T.Context()
	id := r.Enqueue("import", nil)
	errs := map[string]error{}
	require.NoError(t, pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
		_, errs["payload"] = r.Q.EnqueueTx(ctx, tx, "other", v, nil)
		_, errs["child"] = r.Q.EnqueueTx(ctx, tx, "other", nil, harness.Above(rebase.Item{Task: "other", Payload: v}))
		_, errs["event"] = rebase.Topic[T]("paid").PublishTx(ctx, r.Q, tx, v, nil)
		return nil
	}))
	errs["signal"] = rebase.Signal[T]("approved").Send(ctx, r.Q, id, v)
	errs["schedule"] = r.Q.SetSchedule(ctx, rebase.Schedule{ID: "nightly", Task: "backup", Every: 24 * time.Hour, Payload: v})
	errs["edit"] = r.Q.Edit(ctx, id, rebase.Edit{Payload: v})
	r.Once("import", nil, func(ctx context.Context, job *rebase.Job) error {
		errs["checkpoint"] = job.Save(ctx, v)
		errs["result"] = job.SetResult(v)
		_, errs["Start"] = rebase.Workflow[T, int]("other").Start(ctx, job, "start", v, nil)
		return nil
	})
	require.Len(t, errs, 9)
	return errs
}

func TestAValueThatJSONEmptiesIsRefused(t *testing.T) {
	t.Parallel()
	type cursor struct{ offset int }
	r := harness.NewRig(t)
	for place, err := range storeEverywhere(r, cursor{7}) {
		require.ErrorContains(t, err, "$.offset is unexported", place)
		if place == "schedule" {
			require.ErrorAs(t, err, new(*rebase.ScheduleError))
		} else {
			require.ErrorAs(t, err, new(*rebase.PayloadError), place)
		}
	}
	require.Zero(t, r.Count("task = 'other'"))
	require.Panics(t, func() {
		r.Worker(nil).Schedule(rebase.Schedule{ID: "declared", Task: "export", Every: time.Hour, Payload: cursor{7}})
	})
}

func TestHarmlessValuesAreStoredEverywhere(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	type cursor struct {
		Page   int
		cached int
	}
	type options struct {
		Force bool `json:",omitempty"`
	}
	r := harness.NewRig(t)
	for _, v := range []any{cursor{Page: 1, cached: 7}, options{}, struct{}{}, time.Time{}, url.URL{}, big.NewInt(1)} {
		for place, err := range storeEverywhere(r, v) {
			require.NoError(t, err, "%T as %s", v, place)
		}
	}
}

func TestALargeIntegerInAnAnyArrivesAsItWasSent(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	sent := map[string]any{"user": int64(1790000000000000001), "count": 3}
	id := harness.One(t)(r.Q.Enqueue(t.Context(), "import", sent, nil))
	require.NoError(t, rebase.Signal[any]("approved").Send(t.Context(), r.Q, id, sent))
	arrived := make(chan any, 2)
	w := r.Worker(nil)
	rebase.Handle(w, "import", func(ctx context.Context, job *rebase.Job, payload map[string]any) error {
		signal, _, err := rebase.Signal[any]("approved").Await(ctx, job, time.Hour)
		arrived <- payload
		arrived <- signal
		return err
	}, nil)
	r.Start(w)
	for range 2 {
		require.Equal(t, map[string]any{"user": json.Number("1790000000000000001"), "count": 3.0}, harness.Await(t, arrived))
	}
}

// A filter can be the payload of a job that deletes other jobs.
func TestAnEmptyListOfIDsStillSelectsNothingAfterJSON(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("mail", nil)
	raw, err := json.Marshal(rebase.Filter{Task: "mail", IDs: rebase.IDs()})
	require.NoError(t, err)
	var f rebase.Filter
	require.NoError(t, json.Unmarshal(raw, &f))
	require.Empty(t, r.Listed(f))
}
