package listing

import (
	"context"
	"slices"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A worker cancels a job if one of the jobs of its After, or the parent that has started it, is cancelled or deleted.
// Previews read the same edges, to name these jobs.

// dependentsSQL returns at most $2 pending jobs that still need the success of the jobs $1. It relies on
// dependencies_awaited.
const dependentsSQL = `
select e.job
from unnest($1::bigint[]) i (id)
cross join lateral (select p.job from rebase.dependencies p where p.awaited = i.id and p.outcome is null offset 0) e
where (select j.status = 'pending' from rebase.jobs j where j.id = e.job)
limit $2`

// startedSQL returns at most $2 unfinished children that end with the jobs $1. It relies on details_started.
const startedSQL = `
select d.id
from unnest($1::bigint[]) i (id)
cross join lateral (select p.id from rebase.details p where p.parent = i.id and not p.ended and p.started offset 0) d
where (select j.finished_at is null from rebase.jobs j where j.id = d.id)
limit $2`

// doomed returns the other jobs that a worker cancels, directly or indirectly, if the given jobs are cancelled or
// deleted. sql is one of the two statements. The result is sorted. If capped, there may be more.
func doomed(ctx context.Context, pool pg.Pool, sql string, ids []int64) (dependents []int64, capped bool, err error) {
	seen := SetOf(ids)
	for open, statements := slices.Clone(ids), len(ids)/stretch+maxGenerations; len(open) > 0; statements-- {
		if len(dependents) >= stretch || statements == 0 {
			capped = true
			break
		}
		n := min(len(open), stretch)
		limit := len(ids) + len(dependents) + stretch
		found, err := readIDs(ctx, pool, sql, open[:n], limit)
		if err != nil {
			return nil, false, err
		}
		open = open[n:]
		capped = capped || len(found) == limit
		for _, id := range found {
			if !seen.Has(id) {
				seen.Add(id)
				open = append(open, id)
				dependents = append(dependents, id)
			}
		}
	}
	slices.Sort(dependents)
	return dependents, capped, nil
}

// maxGenerations is the length of a chain that doomed follows. Each job of it costs a statement.
const maxGenerations = 100
