package behaviour_test

// Locked rows in the model. An operation must follow the replacements that were committed before it, even if another transaction
// has locked their job for a part of it.

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// A modelTracer has a pool of the operator, and lets a step act between the transactions of a call.
type modelTracer struct {
	pool   *pgxpool.Pool
	before func(sql string) // if not nil, is called with the statements of each transaction. It must not fail the test.
}

func newModelTracer(t *testing.T, operator *pgxpool.Pool) *modelTracer {
	tracer := new(modelTracer)
	config := operator.Config()
	harness.ExecMode(config)
	config.ConnConfig.Tracer = harness.RoundTracer(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
		var sql strings.Builder
		for _, q := range round {
			sql.WriteString(q.SQL)
		}
		if tracer.before != nil {
			tracer.before(sql.String())
		}
	})
	var err error
	tracer.pool, err = pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(tracer.pool.Close)
	return tracer
}

// lock locks the row of a job, if it exists.
func (m *model) lock(id int64) (release func()) {
	tx, err := m.pool.Begin(m.t.Context())
	require.NoError(m.rt, err)
	release = sync.OnceFunc(func() { _ = tx.Rollback(context.Background()) })
	m.rt.Cleanup(release)
	_, err = tx.Exec(m.t.Context(), `select from rebase.jobs where id = $1 for no key update`, id)
	require.NoError(m.rt, err)
	return release
}

// disturb may replace the pending job of the task's key, and lock it. The lock ends when a call of the returned queue waits for it, or
// after the call has tried to apply the replacement without waiting. The caller calls done after its operation.
func (m *model) disturb(rt *rapid.T, task string) (q *rebase.Queue, done func()) {
	j := m.holder(task, "a")
	if j == nil || j.running() || rapid.Bool().Draw(rt, "undisturbed") {
		return m.q, func() { m.tracer.before = nil }
	}
	m.replaceOf(rt, task, rapid.Bool().Draw(rt, "replace"))
	m.applyTo(j)
	release, tried := m.lock(j.id), false
	m.tracer.before = func(sql string) {
		waits := strings.Contains(sql, "for no key update") && !strings.Contains(sql, "skip locked")
		if waits || tried {
			release()
		}
		tried = strings.Contains(sql, ".apply_replacements(")
	}
	return m.traced, func() {
		m.tracer.before = nil
		release()
		require.NoError(rt, m.workers[0].TakeOver()) // the operation may not have selected the job
	}
}
