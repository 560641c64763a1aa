package passes_test

// Each part of the mechanism has a fixed interleaving that depends on it. The test runs it twice: on the schema as it is, and on a schema
// without that part. No worker sleeps here, so no poll can hide a missing nudge.

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

var parts = []struct {
	name   string
	remove func(*harness.Rig)
	holds  func(*harness.Rig) bool
}{
	{"the turn", rewrite("release", "then -c.id end", "then c.place end"), lateJobWaits},
	{"the guard", execute(`drop trigger z_rebase_unparked on rebase.jobs`), hurriedJobWaits},
	{"a new nudge for a locked job", rewrite("pass", "if later <> '{}' then", "if false then"), lockedJobIsReleasedLater},
	{"the nudge of a job that begins to wait", rewrite("condition_set", "values (new.id)", "select new.id where new.awaits is null"), earlySignalEndsTheWait},
	{"the mark on an awaited job", rewrite("mark", "set detailed = true", "set detailed = j.detailed"), plainJobCausesANudge},
	{"the sequence of a deleted job", rewrite("advance_sequences", "where c.sequence is not null", "where c.sequence is not null and j.status is not null"), deletedJobPassesTheTurn},
	{"the lock of a pass", rewrite("pass", "not pg_try_advisory_xact_lock(7239, 0)", "false"), overlappingPassesRelease},
}

func TestEachPartOfTheMechanismIsNeededAndWorks(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, part := range parts {
		t.Run(part.name, func(t *testing.T) {
			t.Parallel()
			require.True(t, part.holds(harness.NewRig(t)))
			broken := harness.NewRig(t)
			part.remove(broken)
			require.False(t, part.holds(broken), "the interleaving does not depend on this part")
		})
	}
}

func execute(sql string) func(*harness.Rig) { return func(r *harness.Rig) { r.Exec(sql) } }

// rewrite replaces words in a function of the schema.
func rewrite(function, words, with string) func(*harness.Rig) {
	return func(r *harness.Rig) {
		text := harness.Ask[string](r, `select pg_get_functiondef($1::text::regproc)`, "rebase."+function)
		require.Contains(r.T, text, words)
		r.Exec(strings.Replace(text, words, with, 1))
	}
}

// settle runs more passes than any of the interleavings needs.
func settle(r *harness.Rig) {
	for range 3 {
		pass(r, 100)()
	}
}

func succeed(r *harness.Rig, id int64) {
	r.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() where id = $1`, id)
}

func lateJobWaits(r *harness.Rig) bool {
	tx := r.Begin(pgx.TxOptions{})
	late, first := enqueueTx(r, tx, "a", in("s")), r.Enqueue("a", in("s"))
	settle(r)
	require.NoError(r.T, tx.Commit(r.T.Context()))
	settle(r)
	return parked(r, late) && !parked(r, first)
}

// A user's own statement tries to make parked jobs due.
func hurriedJobWaits(r *harness.Rig) bool {
	ids := r.EnqueueMany("a", 2, in("s"))
	dependent := r.Enqueue("a", after(ids[0]))
	settle(r)
	r.Exec(`update rebase.jobs set run_at = now() where status = 'pending' and run_at > now()`)
	return parked(r, ids[1]) && parked(r, dependent)
}

func lockedJobIsReleasedLater(r *harness.Rig) bool {
	ids := r.EnqueueMany("a", 2, in("s"))
	settle(r)
	release := r.Hold(ids[1])
	succeed(r, ids[0])
	settle(r)
	release()
	settle(r)
	return !parked(r, ids[1])
}

// A pass takes the nudge of the signal after the handler has found no signal, and before its job is parked.
func earlySignalEndsTheWait(r *harness.Rig) bool {
	id := r.Enqueue("a", nil)
	r.Once("a", nil, func(ctx context.Context, job *rebase.Job) error {
		const approved rebase.Signal[int] = "approved"
		_, _, err := approved.Await(ctx, job, 0)
		if err != nil {
			require.NoError(r.T, approved.Send(ctx, r.Elsewhere(rebase.Never), id, 1))
			r.Until(func() bool { settle(r); return harness.Ask[bool](r, `select not exists (table rebase.nudges)`) }, "the nudge is gone")
		}
		return err
	})
	return r.Status(id) == rebase.StatusSucceeded
}

// Without the mark, each pass puts the dependent job off, so the workers never rest.
func plainJobCausesANudge(r *harness.Rig) bool {
	plain := r.Enqueue("a", nil)
	next := r.Enqueue("a", after(plain))
	settle(r)
	rests := harness.Ask[bool](r, `select not exists (table rebase.nudges)`)
	succeed(r, plain)
	settle(r)
	return rests && !parked(r, next)
}

func deletedJobPassesTheTurn(r *harness.Rig) bool {
	ids := r.EnqueueMany("a", 2, in("s"))
	settle(r)
	require.NoError(r.T, r.Q.Delete(r.T.Context(), ids[0]))
	settle(r)
	return !parked(r, ids[1])
}

// Each pass takes the nudge of one of the two jobs before the last, and does not see that the other has left the sequence.
func overlappingPassesRelease(r *harness.Rig) bool {
	ids := r.EnqueueMany("a", 3, in("s"))
	settle(r)
	cancel(r, ids[:2]...)
	commit := pass(r, 1)
	pass(r, 1)()
	commit()
	settle(r)
	return !parked(r, ids[2])
}
