package details

import (
	"context"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A wait that has timed out stays so in each later run. A retry does not renew it, because an operator may have handled
// the timeout by hand. So the preview of a retry names the edit that does. A retry also keeps some failures; see
// schema/tries.sql.

// A Repeat is a stored outcome that has ended a dead letter, and that a retry keeps: the timeout of its last wait, or the
// failure of a Try on which it has acted, for example with a refund.
type Repeat struct {
	Job       int64
	Name      string // of the wait or the step
	Timeout   bool
	Signalled bool // a signal that would end the wait has arrived since
}

// timeoutsSQL leaves out a job that has failed in a step, which may be its reaction to the timeout. It also leaves out
// a call that did not wait, and the later waits of a name, because an edit would also forget the earlier ones. It relies
// on the primary keys.
const timeoutsSQL = `
select j.id, w.name, true, exists (
  select from rebase.steps s
  where s.job = j.id and s.kind = 'signal' and s.name = any(coalesce(w.signals, array[w.name]))) as signalled
from unnest($1::bigint[]) i (id)
cross join lateral (select p.id, p.status, p.detailed, p.history from rebase.jobs p where p.id = i.id limit 1) j
cross join lateral (
  select e.kind, e.name, e.n, e.at, e.deadline, e.sleeps, e.signals, e.value
  from rebase.steps e
  where j.status = 'failed' and j.detailed and e.job = j.id and e.kind in ('step', 'try', 'wait')
  order by e.at desc
  limit 1) w
where case when w.kind = 'wait' and not w.sleeps and w.n = 0 and w.deadline > w.at then w.value::text = '[]' end
and coalesce(jsonb_path_query_array(j.history, '$[*] ? (@.outcome != "edited")') -> -1 ->> 'step', '') = ''`

// keptSQL takes a failure only if the job has ended with its text, and not in another step. Package family judges the
// outcomes of children. It relies on the primary keys.
const keptSQL = `
select j.id, e.name, false, false
from unnest($1::bigint[]) i (id)
cross join lateral (select p.id, p.status, p.detailed, p.history, p.last_error from rebase.jobs p where p.id = i.id limit 1) j
cross join lateral (
  select t.name from rebase.steps t
  where j.status = 'failed' and j.detailed and t.job = j.id and t.kind = 'try' and t.kept and not starts_with(t.name, '` + ResultStep + `')
  and position(nullif(t.error, '') in j.last_error) > 0
  and coalesce(jsonb_path_query_array(j.history, '$[*] ? (@.outcome != "edited")') -> -1 ->> 'step', '') in ('', t.name)
  limit 1) e`

const repeatsSQL = timeoutsSQL + `
union all` + keptSQL + `
order by 4 desc, 1`

// Repeats returns those of the jobs that are such dead letters. The signalled ones come first.
func Repeats(ctx context.Context, pool pg.Pool, ids []int64) (list []Repeat, err error) {
	var r Repeat
	rows := pg.Each(func() { list = append(list, r) }, &r.Job, &r.Name, &r.Timeout, &r.Signalled)
	err = pool.Read(ctx, pg.Statement{SQL: repeatsSQL, Args: []any{ids}, Rows: rows})
	return list, err
}
