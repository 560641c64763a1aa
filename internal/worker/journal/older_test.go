package journal_test

// A new binary runs before its migration. Each feature must then work on the first schema that has what it needs.

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func rigOnVersion(t *testing.T, version int) *rig {
	t.Parallel()
	h := harness.NewRigOn(t, pgtest.Empty(t))
	h.MigrateTo(version)
	return rigOn(h)
}

func TestStrictAndPatchedWorkOnVersion30(t *testing.T) {
	r := rigOnVersion(t, 30)
	r.continues(r.flow, "ask")
	r.stops(r.changed(), checkIsNew)
	require.Contains(t, r.Explain(r.id).String(), "has stopped because of Strict")
	r.continues(r.behindPatch("check", r.flow), false)
	require.Empty(t, r.Log.Matching("no effect"))
}

func TestAnEditOnVersion29ForgetsTheOutcomeOfAChildWithItsStart(t *testing.T) {
	r := rigOnVersion(t, 29)
	h := inOrder(r.awaiting(0), sleeping("pause"))
	r.run(h, pending)
	r.runChildren(doubles)
	r.run(h, pending, 0, false)
	r.Exec(`update rebase.steps set children = null where kind = 'step'`) // as a worker of that version stores it
	require.NoError(t, r.Q.Edit(t.Context(), r.id, rebase.Edit{ForgetSteps: []string{"child 0"}}))
	require.Equal(t, []string{"pause"}, harness.List[string](r.Rig, `select name from rebase.steps`))
}

// The worker reads the schema's features only once a minute.
func TestAWorkerThatHasStartedOnVersion30StopsAJobThatHasGotAVersionSince(t *testing.T) {
	r := rigOnVersion(t, 30)
	r.run(func(context.Context, *rebase.Job) error { return rebase.Snooze(time.Hour) }, pending)
	w := start(r.Rig, harness.Succeed)
	r.WaitForSleep(w.Worker)
	require.NoError(t, r.Q.Migrate(t.Context()))
	r.store(r.id, storedRow{kind: "code", value: "2"})
	r.Exec(`update rebase.jobs set detailed = true`)
	r.runNow()
	r.Until(func() bool { return r.Count(`status = 'succeeded' or last_error is not null`) == 1 }, "the job has run")
	require.Contains(t, r.Job(r.id).LastError, "the job needs Version 2")
}

func TestAWorkerThatHasStartedOnVersion30StoresAVersionAsSoonAsTheSchemaIsMigrated(t *testing.T) {
	r := rigOnVersion(t, 30)
	r.Exec(`update rebase.jobs set run_at = now() + interval '1 hour'`)
	w := newVersionedWorker(r.Rig, 2)
	r.Start(w.Worker)
	r.WaitForSleep(w.Worker)
	require.NoError(t, r.Q.Migrate(t.Context()))
	r.runNow()
	r.Until(func() bool { return r.Count(`status = 'succeeded' or last_error is not null`) == 1 }, "the job has run")
	require.Empty(t, r.Job(r.id).LastError)
	require.Equal(t, 2, harness.Await(t, w.got))
}

func TestAJobWithACheckpointRunsAgainOnASchemaWithoutSteps(t *testing.T) {
	r := rigOnVersion(t, 16)
	r.run(func(ctx context.Context, job *rebase.Job) error {
		return errors.Join(job.Save(ctx, 1), harness.ErrBoom)
	}, pending)
	require.Equal(t, 1, r.Count(`detailed`))
	r.Exec(`update rebase.jobs set run_at = now()`)
	r.run(harness.Succeed, succeeded)
}
