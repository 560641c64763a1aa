package activity

import (
	"maps"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
)

// TaskOptions.StartWithin must also be known while no worker runs, so the worker's own row cannot hold it. A task that
// declares it has one more row in rebase.activity, with span 0, whose longest_wait is the allowed one. No ring contains
// this row, and no release prunes it.

// declareSQL stores the times $2 of the tasks $1, and deletes those that are 0. It changes no row that is already
// right.
const declareSQL = `
with declared as (
  select * from rows from (unnest($1::text[]), unnest($2::float8[])) u (task, seconds)
), withdrawn as (
  delete from rebase.activity a
  where a.span = 0 and a.task = any(array(select d.task from declared d where d.seconds = 0))
)
insert into rebase.activity (span, task, slot, start, runs, succeeded, retried, dead, waited, ran, longest_wait, longest_run)
select 0, d.task, 0, now(), 0, 0, 0, 0, 0, 0, d.seconds, 0
from declared d
where d.seconds > 0 and not exists (select from rebase.activity a where a.span = 0 and a.task = d.task and a.longest_wait = d.seconds)
on conflict (span, task, slot) do update
set start = excluded.start, longest_wait = excluded.longest_wait`

func declare(within map[string]time.Duration) pg.Statement {
	tasks := slices.Sorted(maps.Keys(within)) // all workers lock the rows in the same order
	var seconds []float64
	for _, task := range tasks {
		seconds = append(seconds, within[task].Seconds())
	}
	return pg.Statement{SQL: declareSQL, Args: []any{tasks, seconds}}
}

// withinSQL relies on the primary key.
const withinSQL = `select a.task, (least(a.longest_wait, 1e9) * 1000000)::bigint from rebase.activity a where a.span = 0`

// StartWithin returns the statement that reads the declared times into a map.
func StartWithin(into map[string]time.Duration) pg.Statement {
	var task string
	var us int64
	return pg.Statement{SQL: withinSQL, Rows: pg.Each(func() { into[task] = pg.Microseconds(&us) }, &task, &us)}
}
