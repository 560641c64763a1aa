package schema

// Logical replication and some imports copy the jobs without their sequence. New jobs then get ids below those of the
// old ones, so they overtake them in a Sequence, and an enqueue fails when it meets an id that is taken.

import (
	"context"

	"github.com/rebasejobs/rebase/internal/pg"
)

const (
	// idsSQL reads the sequence after its snapshot, so a concurrent enqueue cannot be ahead of it. max reads one entry
	// of jobs_pkey. The last id needs only a worker's USAGE, but is null if the sequence has returned none since it was set.
	// From PostgreSQL 18 on, it is also null for a role without privileges, so such a role gets no highest id.
	idsSQL = `
select max(j.id), pg_sequence_last_value('rebase.jobs_id_seq'), has_sequence_privilege('rebase.jobs_id_seq', 'select')
from rebase.jobs j
where has_sequence_privilege('rebase.jobs_id_seq', 'select, usage')`

	// lastIDSQL also works in that case, but needs SELECT.
	lastIDSQL = `select s.last_value - (not s.is_called)::int from rebase.jobs_id_seq s`

	// advanceSQL uses nextval, so that it does not set back a sequence that was repaired in the meantime.
	advanceSQL = `SELECT setval('rebase.jobs_id_seq', greatest(max(id), nextval('rebase.jobs_id_seq'))) FROM rebase.jobs;`
)

// idProblems returns a Problem if the next job may get an id that is not above all others. It ignores errors, because
// a role need not be able to read the sequence, and the table may be locked.
func idProblems(ctx context.Context, pool pg.Pool) []Problem {
	var highest, last *int64
	var readable bool
	err := pool.Try(ctx, pg.Statement{SQL: idsSQL, Rows: pg.Scan(&highest, &last, &readable)})
	if err == nil && last == nil && readable {
		err = pool.Try(ctx, pg.Statement{SQL: lastIDSQL, Rows: pg.Scan(&last)})
	}
	p := Problem{Repair: pool.Schema.SQL(advanceSQL)}
	switch {
	case err != nil || highest == nil:
		return nil
	case last == nil:
		p.Text = pool.Schema.SQL("rebase.jobs has jobs, but the sequence rebase.jobs_id_seq has returned no id yet, so it may be behind the table")
	case *last < *highest:
		p.Text = pool.Schema.SQL("the sequence rebase.jobs_id_seq is behind the ids in rebase.jobs, so enqueues can fail and jobs can run out of order")
		p.StopsJobs = true
	default:
		return nil
	}
	return []Problem{p}
}
