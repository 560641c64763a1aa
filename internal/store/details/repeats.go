package details

import (
	"context"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A wait that has timed out stays so in each later run. A retry does not renew it, because an operator may have handled
// the timeout by hand. So the preview of a retry names the edit that does.

// A Timeout is a wait whose timeout was the last thing that a dead letter stored.
type Timeout struct {
	Job       int64
	Wait      string
	Signalled bool // a signal that would end the wait has arrived since
}

// timeoutsSQL leaves out a job that has failed in a step, which may be its reaction to the timeout. It also leaves out
// a call that did not wait, and the later waits of a name, because an edit would also forget the earlier ones. It relies
// on the primary keys.
const timeoutsSQL = `
select j.id, w.name, exists (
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
and coalesce(jsonb_path_query_array(j.history, '$[*] ? (@.outcome != "edited")') -> -1 ->> 'step', '') = ''
order by signalled desc, j.id`

// Timeouts returns the timeouts of those of the jobs that are dead letters. The signalled ones come first.
func Timeouts(ctx context.Context, pool pg.Pool, ids []int64) (list []Timeout, err error) {
	var t Timeout
	rows := pg.Each(func() { list = append(list, t) }, &t.Job, &t.Wait, &t.Signalled)
	err = pool.Read(ctx, pg.Statement{SQL: timeoutsSQL, Args: []any{ids}, Rows: rows})
	return list, err
}
