package passes_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// endings contains the ways in which a job of the task "child" can end.
var endings = map[string]func(ctx context.Context, r *harness.Rig, id int64) error{
	"success": handled(harness.Succeed),
	"dead":    handled(fail),
	"CompleteTx": func(ctx context.Context, r *harness.Rig, id int64) error {
		return handled(func(ctx context.Context, job *rebase.Job) error {
			return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error { return job.CompleteTx(ctx, tx) })
		})(ctx, r, id)
	},
	"Cancel": func(ctx context.Context, r *harness.Rig, id int64) error { return r.Q.Cancel(ctx, id, "") },
	"Delete": func(ctx context.Context, r *harness.Rig, id int64) error { return r.Q.Delete(ctx, id) },
	"CancelAll": func(ctx context.Context, r *harness.Rig, id int64) error {
		return second(r.Q.CancelAll(ctx, rebase.Filter{IDs: rebase.IDs(id)}, ""))
	},
	"DeleteAll": func(ctx context.Context, r *harness.Rig, id int64) error {
		return second(r.Q.DeleteAll(ctx, rebase.Filter{IDs: rebase.IDs(id)}))
	},
	"CancelTx": func(ctx context.Context, r *harness.Rig, id int64) error {
		return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error { return r.Q.CancelTx(ctx, tx, id, "") })
	},
	"operator": func(ctx context.Context, r *harness.Rig, id int64) error { return operator(r).Q.Cancel(ctx, id, "") },
	"SQL update": func(ctx context.Context, r *harness.Rig, id int64) error {
		return second(r.Pool.Exec(ctx, `update rebase.jobs set status = 'succeeded', finished_at = now() where id = $1`, id))
	},
	"SQL delete": func(ctx context.Context, r *harness.Rig, id int64) error {
		return second(r.Pool.Exec(ctx, `delete from rebase.jobs where id = $1`, id))
	},
	"reaper": func(ctx context.Context, r *harness.Rig, id int64) error {
		reaper := r.Sleeper(nil, "other")
		defer reaper.Reaps()
		return second(r.Pool.Exec(ctx, `
			with j as (update rebase.jobs set status = 'running', fence = 7, attempts = 3, crashes = 2, started_at = now(),
				locked_by = 'gone', locked_until = now() - interval '1 h' where id = $1)
			insert into rebase.claims (token, locked_until, lease, worker, ids) values (7, now() - interval '1 h', '3 s', 'gone', array[$1])`, id))
	},
}

func handled(h rebase.Handler) func(context.Context, *harness.Rig, int64) error {
	return func(_ context.Context, r *harness.Rig, _ int64) error {
		r.Handle("child", &rebase.WorkerOptions{PollInterval: harness.NoPolls}, h)
		return nil
	}
}

// The child ends through another queue, which shares only the database with the parent's worker.
//
// A rare limit of guarantee 13: after a change without triggers, a parent waits until a worker has found and repaired
// it.
//
// Not promised: a retried job whose children were all added with Parent may run before they have ended, so its handler
// must call AwaitChildren.
func TestAParentStartsWithoutAPollHoweverItsLastChildEnds(t *testing.T) {
	t.Parallel()
	for name, end := range endings {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "success", "dead", "Cancel")
			t.Parallel()
			r := harness.NewRig(t)
			parent, children := family(r, "child")
			s, ear := r.Sleeper(nil, "parent"), r.Ear()
			require.NoError(t, end(t.Context(), r.Another(nil), children[0]))
			s.Starts(parent)
			require.Contains(t, ear.Heard(), "parent")
		})
	}
}

func TestAQueueThatNeverNotifiesEndsChildrenWithoutANotification(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"success", "dead", "CompleteTx", "Cancel", "Delete", "CancelAll", "DeleteAll", "CancelTx", "reaper"} {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "success")
			t.Parallel()
			r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Notify: rebase.Never})
			parent, children := family(r, "child")
			r.Sleeper(nil, "parent")
			ear := r.Ear()
			require.NoError(t, endings[name](t.Context(), r, children[0]))
			if name == "CancelTx" {
				r.Q.Wake()
			}
			r.UntilWithoutHeartbeats(func() bool { return !parked(r, parent) }, "the parent is released")
			require.Empty(t, ear.Heard())
		})
	}
}

// The transaction ends the child before the worker sleeps, so it sends no notification.
func TestAParentStartsAfterATransactionThatWasOpenWhenItsWorkerFellAsleep(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	parent, children := family(r, "child")
	tx := r.Begin(pgx.TxOptions{})
	require.NoError(t, r.Q.CancelTx(t.Context(), tx, children[0], ""))
	s := r.Drowsy(&rebase.WorkerOptions{PollInterval: harness.NoPolls}, "parent")
	s.AwaitsStragglers()
	require.NoError(t, tx.Commit(t.Context()))
	s.Starts(parent)
}

// No other worker is notified of the child's end, so the shutdown must wait for a pass.
func TestAWorkerThatStopsReleasesTheParentOfItsLastJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	for range 5 { // a shutdown that does not wait may still be slower than the pass
		parent, _ := family(r, "child")
		ctx, stop := context.WithCancel(t.Context())
		w := r.Worker(&rebase.WorkerOptions{ShutdownTimeout: time.Hour})
		w.Register("child", func(context.Context, *rebase.Job) error { stop(); return nil }, nil)
		require.NoError(t, w.Run(ctx))
		stop()
		require.False(t, parked(r, parent))
	}
}

// passCounter counts the passes, and the statements that only search for nudges.
type passCounter struct{ atomic.Int64 }

func (p *passCounter) TraceBatchQuery(_ context.Context, _ *pgx.Conn, d pgx.TraceBatchQueryData) {
	if strings.Contains(d.SQL, "rebase.pass") || strings.Contains(d.SQL, "rebase.first_nudge") && !strings.Contains(d.SQL, "rebase.replacements") {
		p.Add(1)
	}
}
func (*passCounter) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}
func (*passCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}
func (*passCounter) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}
func (*passCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (p *passCounter) trace(c *pgxpool.Config) { c.ConnConfig.Tracer = p }

func TestPlainJobsCauseNoNudgeAndNoPass(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	var p passCounter
	r := harness.NewRigOn(t, pgtest.NewWith(t, p.trace))
	s := r.Sleeper(nil, "plain")
	for range 5 {
		id := r.Enqueue("plain", nil)
		r.Ends(id, rebase.StatusSucceeded)
		require.NoError(t, r.Q.Retry(t.Context(), id))
		r.Ends(id, rebase.StatusSucceeded)
		require.NoError(t, r.Q.Delete(t.Context(), id))
	}
	require.NoError(t, s.Stop())
	require.EqualValues(t, 2, p.Load(), "the pass at the start, and its query for further nudges")
	require.False(t, harness.Ask[bool](r, `select is_called from rebase.nudges_id_seq`))
}

// BenchmarkLastChild reports the time from the call of Cancel until one of 8 workers starts the parent, and their passes.
func BenchmarkLastChild(b *testing.B) {
	var p passCounter
	r := harness.NewRigOn(b, pgtest.NewWith(b, p.trace))
	began := make(chan time.Time)
	for range 8 {
		r.Another(nil).Handle("parent", nil, func(context.Context, *rebase.Job) error { began <- time.Now(); return nil })
	}
	var late []time.Duration
	for b.Loop() {
		_, children := family(r, "child")
		harness.Pause(100 * time.Millisecond)
		start := time.Now()
		require.NoError(b, r.Q.Cancel(b.Context(), children[0], ""))
		late = append(late, harness.Await(b, began).Sub(start))
	}
	slices.Sort(late)
	b.ReportMetric(late[len(late)/2].Seconds()*1000, "median-ms")
	b.ReportMetric(late[len(late)-1].Seconds()*1000, "longest-ms")
	b.ReportMetric(float64(p.Load())/float64(len(late)), "passes/op")
}
