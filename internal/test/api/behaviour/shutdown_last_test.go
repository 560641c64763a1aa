package behaviour_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// A goodbyeTracer reports the deadline of the round in which a worker deletes its row.
type goodbyeTracer struct{ deadline chan time.Time }

func (g goodbyeTracer) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	isGoodbye := func(q *pgx.QueuedQuery) bool { return strings.Contains(q.SQL, "returning $2::jsonb as counters") }
	if deadline, ok := ctx.Deadline(); ok && slices.ContainsFunc(data.Batch.QueuedQueries, isGoodbye) {
		g.deadline <- deadline
	}
	return ctx
}

func (goodbyeTracer) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (goodbyeTracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}
func (goodbyeTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (goodbyeTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func TestTheLastWritesOfAShutdownOutlastAStall(t *testing.T) {
	t.Parallel()
	tracer := goodbyeTracer{make(chan time.Time, 1)}
	r, _ := harness.NewRig(t).BehindWith(func(c *pgxpool.Config) { c.ConnConfig.Tracer = tracer })
	w := r.Handle("x", &rebase.WorkerOptions{ShutdownTimeout: time.Hour}, harness.Succeed)
	r.Ends(r.Enqueue("x", nil), rebase.StatusSucceeded)
	asked := time.Now()
	require.NoError(t, w.Stop())
	require.WithinRange(t, harness.Await(t, tracer.deadline), asked.Add(2500*time.Millisecond), time.Now().Add(5*time.Second))
	require.Zero(t, harness.Ask[int](r, `select count(*) from rebase.workers`))
}
