package rebasetest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

// A test that forgets In must learn that it has read another queue.

const otherQueues = `; other queues in this database: "app_jobs"; choose one with Options.Schema and rebasetest.In`

// newNamedBench returns a bench whose queue is in the schema app_jobs, and has a job in the transaction.
func newNamedBench(t *testing.T, pool *pgxpool.Pool) *bench {
	b := newBenchOn(t, pool)
	b.queue = rebase.New(pool, &rebase.Options{Schema: "app_jobs", Logger: pgtest.Logger(t)})
	require.NoError(t, b.queue.Migrate(t.Context()))
	b.mail("ada", nil)
	return b
}

// A listener is a test that records its log.
type listener struct {
	*testing.T
	lines []string
}

func (l *listener) Logf(format string, args ...any) {
	l.lines = append(l.lines, fmt.Sprintf(format, args...))
}

func TestAFailureNamesTheSchemaAndTheOtherQueues(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	missing, unused := newNamedBench(t, pgtest.Empty(t)), newNamedBench(t, pgtest.New(t))
	job := &rebase.Job{ID: 1, Task: string(sendMail)}
	for b, note := range map[*bench]string{
		missing: `the schema "rebase" has no queue`,
		unused:  `the queue in the schema "rebase" has never been used`,
	} {
		w := rebase.NewWorker(rebase.New(b.pool, nil), nil)
		sendMail.Handle(w, fine, nil)
		for name, f := range map[string]func(rebasetest.TB){
			"RequireEnqueued": func(tb rebasetest.TB) { rebasetest.RequireEnqueued(tb, b.tx, sendMail) },
			"SkipWait":        func(tb rebasetest.TB) { rebasetest.SkipWait(tb, b.tx, job) },
			"WorkOne":         func(tb rebasetest.TB) { rebasetest.WorkOne(tb, b.tx, w, sendMail) },
			"WorkJob":         func(tb rebasetest.TB) { rebasetest.WorkJob(tb, b.tx, w, job) },
			"Finish":          func(tb rebasetest.TB) { rebasetest.Finish(tb, b.tx, w, sendMail, job.ID) },
		} {
			b.exec("savepoint before")
			require.Contains(t, b.failure(f), note+otherQueues, name)
			b.exec("rollback to before")
		}
	}
	require.Contains(t, missing.failure(func(tb rebasetest.TB) { rebasetest.Advance(tb, missing.pool, time.Hour) }), otherQueues)
	require.Contains(t, missing.failure(func(tb rebasetest.TB) { rebasetest.RequireNotEnqueued(tb, missing.tx, sendMail) }), otherQueues)
}

func TestAnUnusedDefaultQueueAlongsideAnotherOneIsReportedWithoutAFailure(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	b := newNamedBench(t, pgtest.New(t))
	unnamed := rebase.New(b.pool, nil)
	for name, f := range map[string]func(rebasetest.TB){
		"RequireNotEnqueued": func(tb rebasetest.TB) { rebasetest.RequireNotEnqueued(tb, b.tx, sendMail) },
		"Enqueued":           func(tb rebasetest.TB) { rebasetest.Enqueued(tb, b.tx, sendMail) },
		"Payloads":           func(tb rebasetest.TB) { rebasetest.Payloads(tb, b.tx, sendMail) },
		"Advance":            func(tb rebasetest.TB) { rebasetest.Advance(tb, b.tx, time.Hour) },
		"Advance on a pool":  func(tb rebasetest.TB) { rebasetest.Advance(tb, b.pool, time.Hour) },
	} {
		l := &listener{T: t}
		b.exec("savepoint before")
		f(l)
		b.exec("rollback to before")
		require.Equal(t, []string{`rebasetest: warning: the queue in the schema "rebase" has never been used` + otherQueues}, l.lines, name)
	}

	l := &listener{T: t}
	rebasetest.RequireNotEnqueued(l, rebasetest.In(unnamed, b.tx), sendMail)
	require.Empty(t, l.lines, "the test has chosen the queue")

	b.exec("savepoint before; select rebase.enqueue('resize', '1'); rollback to before")
	rebasetest.RequireNotEnqueued(l, b.tx, sendMail)
	require.Empty(t, l.lines, "a test that was rolled back has used the queue")

	rebasetest.RequireNotEnqueued(l, newBench(t).tx, sendMail)
	require.Empty(t, l.lines, "the database has only one queue")
}
