package rebasetest_test

// A transaction never loses its dead row versions, so a statement that reads or rewrites earlier work makes a test
// quadratic. These tests count that work in the statistics of the transaction.

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

// A cost is the work of a transaction in the queue's tables and indexes.
type cost struct {
	Buffers int
	Written int // row versions
	Locks   int // on transaction ids: one for each savepoint that is still open, and has written
}

const costSQL = `
select sum(pg_stat_get_xact_blocks_fetched(c.oid))::int,
  sum(pg_stat_get_xact_tuples_inserted(c.oid) + pg_stat_get_xact_tuples_updated(c.oid))::int,
  (select count(*) from pg_locks l where l.pid = pg_backend_pid() and l.locktype = 'transactionid')
from pg_class c
where c.relnamespace = 'rebase'::regnamespace`

func (b *bench) costOf(f func()) cost {
	read := func() cost {
		rows, _ := b.tx.Query(b.Context(), costSQL) // CollectExactlyOneRow returns the error
		c, err := pgx.CollectExactlyOneRow(rows, pgx.RowToStructByPos[cost])
		require.NoError(b, err)
		return c
	}
	before := read()
	f()
	after := read()
	return cost{after.Buffers - before.Buffers, after.Written - before.Written, after.Locks}
}

func (b *bench) costOfJobs(jobs int) cost {
	for range jobs {
		b.mail("ada", nil)
	}
	return b.costOf(func() { rebasetest.WorkAll(b, b.tx, b.worker(fine, nil)) })
}

func (b *bench) costOfSleeps(sleeps int) cost {
	w := b.worker(func(ctx context.Context, job *rebase.Job, _ mail) error {
		for i := range sleeps {
			if err := job.Sleep(ctx, fmt.Sprint("nap ", i), time.Hour); err != nil {
				return err
			}
		}
		return nil
	}, nil)
	id := b.mail("ada", nil)
	return b.costOf(func() {
		require.Equal(b, rebase.StatusSucceeded, rebasetest.Finish(b, b.tx, w, sendMail, id).Status)
	})
}

func TestWorkAllReadsAsMuchForEachJobWhateverTheirNumber(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	few, many := newBench(t).costOfJobs(30), newBench(t).costOfJobs(300)
	t.Log(few, many)
	require.LessOrEqual(t, many.Buffers, 12*few.Buffers)
	require.Equal(t, 1, many.Locks, "savepoints stay open, and slow each check of a row's visibility")
}

func TestFinishWritesAsMuchForEachSleepWhateverTheirNumber(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	few, many := newBench(t).costOfSleeps(5), newBench(t).costOfSleeps(50)
	t.Log(few, many)
	require.LessOrEqual(t, many.Written, 10*few.Written)
	require.Equal(t, 1, many.Locks)
}

func TestTheJobsThatHadEndedBeforeATestCostItNothing(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const ended = `
		insert into rebase.jobs (task, status, dead, finished_at, detailed)
		select 'send-mail', case when n % 10 = 0 then 'failed' else 'succeeded' end, n % 10 = 0, now() - interval '1 hour', true
		from generate_series(1, 10000) n;
		insert into rebase.steps (job, kind, name, value) select id, 'step', 'send', '1' from rebase.jobs;`
	run := func(b *bench) cost {
		return b.costOf(func() {
			b.costOfSleeps(3)
			b.costOfJobs(3)
			b.mail("ada", &rebase.EnqueueOptions{Delay: time.Hour})
			rebasetest.Advance(t, rebasetest.In(b.queue, b.tx), time.Hour)
			rebasetest.WorkOne(t, b.tx, b.worker(fine, nil), sendMail)
		})
	}
	alone := run(newBench(t))
	for _, statistics := range []string{"", "analyze rebase.jobs, rebase.steps"} {
		pool := pgtest.New(t)
		_, err := pool.Exec(t.Context(), ended+statistics)
		require.NoError(t, err)
		beside := run(newBenchOn(t, pool))
		t.Log(alone, beside)
		require.Equal(t, alone.Written, beside.Written, statistics)
		require.Less(t, beside.Buffers, 2*alone.Buffers, "only the indexes are a level deeper; %s", statistics)
	}
}
