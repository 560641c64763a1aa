package compat

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The previous release has filled and used a database. Today's code migrates it, works alongside that release, is rolled
// back, and works again. Nothing is lost, and no manual step is needed.
func TestADatabaseOfThePreviousReleaseCanBeUpgradedRolledBackAndUpgradedAgain(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	fill, last, current := build(t, previous, "fill"), build(t, previous, "worker"), build(t, today, "worker")
	r := harness.NewRigOn(t, pgtest.Empty(t))
	pool, q := r.Pool, r.Q
	run(t, fill, pool)
	requireFinished := remember(r, `(select * from rebase.jobs where finished_at is not null)`, 40)
	requireSchedules := remember(r, `rebase.schedules`, 2)

	// Upgrade. The previous release is still working.
	kill := start(t, last, pool, "job")
	require.NoError(t, q.Migrate(t.Context()))
	store := migratedStore(r)
	stop := start(t, current, pool, "job")
	until(t, pool, "count(*) filter (where task = 'job' and status = 'succeeded') >= 60")

	// Roll back.
	stop()
	enqueue(t, q, "job", 20, 20)
	until(t, pool, "count(*) filter (where task = 'job' and status = 'succeeded') >= 80")
	kill()

	// Upgrade again.
	enqueue(t, q, "job", 20, 20)
	start(t, current, pool, "job")
	until(t, pool, "count(*) filter (where task = 'job' and status = 'succeeded') = 120")

	requireFinished()
	requireSchedules()
	requireEndpoint(t, store, "customer")
}

// Such a worker would ignore what a later schema stores, so it must not run any job.
func TestAWorkerOfAnOlderReleaseRefusesTheSchema(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	release := releases[0]
	if harness.Long() {
		release = schema31 // the newest one that the column min_reader excludes
	}
	program := build(t, release, "worker")
	r := harness.NewRig(t)
	enqueue(t, r.Q, "job", 1, 0)
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, program)
	cmd.Env = append(os.Environ(), "DATABASE_URL="+pgtest.URL(t, r.Pool), "TASK=job")
	_, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.CombinedOutput()
	require.Error(t, err)
	needed := harness.Ask[int](r, `select max(min_reader) from rebase.migrations`)
	require.Contains(t, string(out), fmt.Sprint("a binary that knows version ", needed))
	require.Zero(t, r.Count(`runs > 0`))
}
