package rebasetest

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// In wraps tx so that this package finds a queue whose schema is not "rebase". The functions that take a worker do not
// need it. Your own statements in the transaction are not affected.
//
//	tx = rebasetest.In(queue, tx)
//	rebasetest.RequireEnqueued(t, tx, SendWelcome)
//
// If tx is nil, the result works only with [Advance], which then uses the queue's pool.
func In(queue *rebase.Queue, tx pgx.Tx) pgx.Tx {
	pool, _ := bridge.Queue(queue)
	return inQueue{tx, pool}
}

// An inQueue is a transaction that knows its queue. In the zero value, the schema is "rebase".
type inQueue struct {
	pgx.Tx
	pool pg.Pool
}

// Begin returns a savepoint that also knows the queue.
func (in inQueue) Begin(ctx context.Context) (pgx.Tx, error) {
	tx, err := in.Tx.Begin(ctx)
	if err != nil {
		return nil, err
	}
	return inQueue{tx, in.pool}, nil
}

// own returns the Tx for the statements of this package.
func own(tx pgx.Tx) pg.Tx {
	in, _ := tx.(inQueue)
	return in.pool.Join(tx)
}

// ownOf is own for the queue of a worker.
func ownOf(tx pgx.Tx, w *rebase.Worker) pg.Tx {
	if w == nil { // the caller reports that
		return own(tx)
	}
	pool, _ := bridge.Queue(bridge.QueueOf(w))
	return pool.Join(tx)
}

// means is the way in which a test chooses a schema.
const means = "Options.Schema and rebasetest.In"

func survey(t TB, db schema.Beginner, s pg.Schema) schema.Survey {
	// an interrupted statement would end the connection
	return schema.TakeSurvey(context.WithoutCancel(t.Context()), db, s)
}

// whichQueue returns the last line for a failure that the wrong queue can cause, or "" if that is unlikely.
func whichQueue(t TB, db schema.Beginner, chosen pg.Schema) string {
	s := survey(t, db, chosen)
	if s.Presence == schema.Used && len(s.Others) == 0 {
		return ""
	}
	return "\n\t" + s.Sentence(means)
}

// warnWithoutIn logs a warning if a call that succeeds has probably used the wrong queue. It does not fail the test,
// which may assert that the default queue stays empty.
func warnWithoutIn(t TB, db schema.Beginner) {
	t.Helper()
	if _, chosen := db.(inQueue); chosen {
		return
	}
	s := survey(t, db, pg.Schema{})
	if s.Presence == schema.Used || len(s.Others) == 0 {
		return
	}
	if l, ok := t.(interface{ Logf(string, ...any) }); ok {
		l.Logf("rebasetest: warning: %s", s.Sentence(means))
		return
	}
	slog.Warn("rebasetest: the test may use the wrong queue", "reason", s.Sentence(means))
}
