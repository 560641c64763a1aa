package journal_test

// Guarantee 22: which jobs are checked; see rebase.is_checked. The tests imitate the rows of schema version 31, and
// internal/test/interop/compat lets its release write them.

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const (
	beforeMigration = `update rebase.steps set marked = false;`
	byOldWorker     = `update rebase.steps set marked = null;`
	hasStopped      = `insert into rebase.details (id, stopped_at) select id, now() from rebase.jobs;`
)

func hasVersion(v string) string {
	return `insert into rebase.steps (job, kind, name, value) select id, 'code', '', '` + v + `' from rebase.jobs;`
}

func TestAJobIsCheckedIfItsWaitsAreMarkedOrItHasStoppedOrHadAVersion(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, c := range map[string]struct {
		rows    string
		checked bool
	}{
		"a new job":                   {`select`, true},
		"an older job":                {beforeMigration, false},
		"an older job with version 0": {hasVersion("0") + beforeMigration, false},
		"an older job with a Version": {hasVersion("1") + beforeMigration, true},
		"advanced by an old worker": {
			hasVersion("1") + beforeMigration + `update rebase.steps set marked = null where name = 'approved'`, false,
		},
		"only a step by an old worker": {`update rebase.steps set marked = null where kind = 'step'`, true},
		"stopped before the migration": {beforeMigration + hasStopped, true},
		"stopped during the deploy":    {byOldWorker + hasStopped, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.continues(inOrder(func(ctx context.Context, job *rebase.Job) error { return job.Sleep(ctx, "pause", 0) }, r.flow), "ask")
			r.Exec(c.rows)
			for range 2 {
				r.runNow()
				w := r.Worker(nil)
				w.Register(task, r.changed(), &rebase.TaskOptions{Version: 1})
				require.NoError(t, second(w.RunOnce(t.Context())))
				require.Equal(t, c.checked, isStopped(r.Job(r.id)))
			}
		})
	}
}

func TestEachKindOfWaitIsMarkedUnlessTheJobIsUnchecked(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, rows := range map[string]string{"checked": `select`, "unchecked": byOldWorker} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			h := inOrder(r.await, func(ctx context.Context, job *rebase.Job) error {
				if _, err := job.Patched(ctx, "p"); err != nil {
					return err
				}
				return second(job.Select(ctx, "first", -1, approved))
			}, r.awaiting(0, 1), returnsBoom)
			marks := func(want ...string) {
				t.Helper()
				if rows == byOldWorker {
					want = nil
				}
				require.ElementsMatch(t, want, harness.List[string](r.Rig, `select kind || ' ' || name from rebase.steps where marked`))
			}
			r.continues(h)
			r.Exec(rows)
			r.continues(h)
			marks("wait approved")
			r.send(1)
			r.send(2)
			r.continues(h, 1)
			earlier := []string{"wait approved", "step patched: p", "wait first"}
			marks(append(earlier, "wait result of child 0")...)
			r.runChildren(func(ctx context.Context, job *rebase.Job, n int) (int, error) {
				if n == 1 {
					return failsForGood(ctx, job, n)
				}
				return n, nil
			})
			r.continues(h, 1, 0, false, 0, true)
			marks(append(earlier, "step result of child 0", "try result of child 1")...)
		})
	}
}

func TestAnUnmarkedPatchOrOutcomeOfAChildLeavesItsJobUnchecked(t *testing.T) {
	r := newRig(t)
	for _, c := range []struct {
		kind, name string
		checked    bool
	}{
		{"step", "patched: p", false}, {"step", "result of child", false}, {"try", "result of child", false},
		{"step", "charge", true}, {"try", "charge", true},
	} {
		r.Exec(`delete from rebase.steps`)
		r.Exec(`insert into rebase.steps (job, kind, name, value, tries) values ($1, $2, $3, 'true', 1)`, r.id, c.kind, c.name)
		require.Equal(t, c.checked, harness.Ask[bool](r.Rig, `select rebase.is_checked($1)`, r.id), "%s %s", c.kind, c.name)
	}
}

func TestAnUncheckedJobStopsAtAValueThatDoesNotFitAndStaysUnchecked(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, details := range map[string]string{
		"without details": `delete from rebase.details`,
		"with details":    `insert into rebase.details (id) select id from rebase.jobs on conflict do nothing`,
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.continues(r.flow, "ask")
			r.Exec(beforeMigration + details)
			job := r.runDue(func(ctx context.Context, job *rebase.Job) error {
				if _, err := rebase.Step(ctx, job, "ask", returning("text")); err != nil {
					return r.step(ctx, job, "refund")
				}
				return nil
			})
			require.True(t, isStopped(job))
			require.Contains(t, job.LastError, `step "ask": decode the stored value`)
			r.continues(r.changed(), "check")
		})
	}
}

func TestAnUncheckedJobGetsTheFailureOfATryThatHasBecomeAStep(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.continues(sleeping("pause"))
	r.Exec(beforeMigration)
	r.runNow()
	r.run(r.saga(rebase.Permanent(harness.ErrBoom), works), failed, "withdraw", "deposit", "refund")
	r.retry()
	require.Equal(t, `step "deposit" failed in try 1: boom`, r.run(r.stepping("deposit"), failed).LastError)
}
