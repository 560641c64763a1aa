package compat

// Task.Cancelled and SendOrStartTx need only the schema, so they also work with the previous release.

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestThePreviousReleasePublishesCancellationsAndLosesNoSignalToAKey(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.subscriptions (topic, task) values ('cancelled:checkout', 'release')`)
	for _, key := range []string{"cancelled", "deleted", "cancels itself"} {
		r.Enqueue("checkout", harness.Keyed(key))
	}
	require.NoError(t, pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error {
		_, err := rebase.Signal[int]("letter").SendOrStartTx(t.Context(), r.Q, tx, rebase.Item{Task: "inbox", Options: harness.Keyed("k")}, 1)
		return err
	}))
	run(t, build(t, previous, "cancel"), r.Pool)

	var sources []int64
	for _, id := range harness.List[int64](r, `select id from rebase.jobs where task = 'release' order by id`) {
		sources = append(sources, r.Job(id).Source)
	}
	require.Equal(t, []int64{1, 3}, sources)
	r.Once("other", nil, harness.Succeed) // runs a pass
	require.Equal(t, 2, r.Count(`task = 'inbox'`))
}
