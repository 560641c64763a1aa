package behaviour_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

const lossWarning = "JSON does not preserve a value"

// storeEverywhere stores v twice as each kind of value.
func storeEverywhere[T any](r *harness.Rig, v T) {
	t, ctx := r.T, r.T.Context()
	for range 2 {
		id := harness.One(t)(r.Q.Enqueue(ctx, "import", v, nil))
		require.NoError(t, rebase.Signal[T]("approved").Send(ctx, r.Q, id, v))
		require.NoError(t, pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
			_, err := rebase.Topic[T]("paid").PublishTx(ctx, r.Q, tx, v, nil)
			return err
		}))
		require.NoError(t, r.Q.SetSchedule(ctx, rebase.Schedule{ID: "nightly", Task: "backup", Every: 24 * time.Hour, Payload: v}))
	}
	r.Once("import", nil, func(ctx context.Context, job *rebase.Job) error {
		if err := job.Save(ctx, v); err != nil {
			return err
		}
		return job.SetResult(v)
	})
	require.Equal(t, 2, r.Count("task = 'import' and status = 'succeeded'"), "no call is refused")
}

func TestEachValueThatJSONEmptiesCausesOneWarning(t *testing.T) {
	t.Parallel()
	type cursor struct{ offset int }
	r := harness.NewRig(t)
	storeEverywhere(r, cursor{7})
	owners := map[string]string{"payload": "task=import", "checkpoint": "task=import", "result": "task=import",
		"signal": "signal=approved", "event": "topic=paid", "schedule": "task=backup"}
	for value, owner := range owners {
		require.Len(t, r.Log.Matching("WARN", lossWarning, "value="+value, owner, "behaviour_test.cursor", "$.offset"), 1, value)
	}
	require.Len(t, r.Log.Matching(lossWarning), len(owners))

	r.Worker(nil).Schedule(rebase.Schedule{ID: "declared", Task: "export", Every: time.Hour, Payload: cursor{7}})
	require.Len(t, r.Log.Matching(lossWarning, "value=schedule", "task=export"), 1)
}

func TestPrivateFieldsBesideExportedOnesCauseNoWarning(t *testing.T) {
	t.Parallel()
	type cursor struct {
		Page   int
		cached int
	}
	r := harness.NewRig(t)
	storeEverywhere(r, cursor{Page: 1, cached: 7})
	require.Empty(t, r.Log.Matching(lossWarning))
}
