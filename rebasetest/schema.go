package rebasetest

import (
	"context"
	"errors"
	"log/slog"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/pg/sqltx"
	"github.com/rebasejobs/rebase/internal/schema"
)

// In wraps db so that this package finds a queue whose schema is not "rebase". The functions that take a worker do not
// need it.
//
//	rebasetest.RequireEnqueued(t, rebasetest.In(queue, pool), SendWelcome)
//
// If db is a transaction, the result can replace it, and your own statements are not affected. If db is a pool, pass
// the result only to this package. If db is nil, In uses the queue's pool.
func In(queue *rebase.Queue, db DB) pgx.Tx {
	pool, _ := bridge.Queue(queue)
	if in, ok := db.(inQueue); ok {
		db = in.db
	}
	if db == nil {
		db = pool.Pool
	}
	tx, ok := db.(pgx.Tx)
	if !ok {
		tx = sqltx.Failing(errors.New("rebasetest: In has got a pool, so its result is not a transaction"))
	}
	return inQueue{tx, db, pool}
}

// An inQueue is a DB that knows its queue.
type inQueue struct {
	pgx.Tx
	db    DB
	queue pg.Pool
}

// Begin returns a transaction or a savepoint that also knows the queue.
func (in inQueue) Begin(ctx context.Context) (pgx.Tx, error) {
	tx, err := in.db.Begin(ctx)
	if err != nil {
		return nil, err
	}
	return inQueue{tx, tx, in.queue}, nil
}

// means is the way in which a test chooses a schema.
const means = "Options.Schema and rebasetest.In"

func survey(t TB, db database) schema.Survey {
	// an interrupted statement would end the connection
	return schema.TakeSurvey(context.WithoutCancel(t.Context()), db, db.queue.Schema)
}

// whichQueue returns the last line for a failure that the wrong queue can cause, or "" if that is unlikely.
func whichQueue(t TB, db database) string {
	s := survey(t, db)
	if s.Presence == schema.Used && len(s.Others) == 0 {
		return ""
	}
	return "\n\t" + s.Sentence(means)
}

// warnWithoutIn logs a warning if a call that succeeds has probably used the wrong queue. It does not fail the test,
// which may assert that the default queue stays empty.
func warnWithoutIn(t TB, db database) {
	t.Helper()
	if db.chosen {
		return
	}
	s := survey(t, db)
	if s.Presence == schema.Used || len(s.Others) == 0 {
		return
	}
	if l, ok := t.(interface{ Logf(string, ...any) }); ok {
		l.Logf("rebasetest: warning: %s", s.Sentence(means))
		return
	}
	slog.Warn("rebasetest: the test may use the wrong queue", "reason", s.Sentence(means))
}
