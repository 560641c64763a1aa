package recorder

import (
	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// The statements that follow recordSQL for TaskOptions.Version. They are separate, so that other programs do not pay for
// them. The rows of their jobs are already locked, unless a result is sent a second time.

// unbegunSQL marks the new entries of those of the jobs $1 whose runs have ended before their version was stored, for
// example in a full pool. Their fences are minus the tokens $2, or 0 after a shutdown. It relies on the primary key.
const unbegunSQL = `
update rebase.jobs j
set history = jsonb_set(j.history, '{-1}', j.history -> -1 || ` + history.Unbegun + `)
where j.ctid = any(array(
  select x.ctid
  from rows from (unnest($1::bigint[]), unnest($2::bigint[])) as u (id, fence)
  cross join lateral (
    select p.ctid
    from rebase.jobs p
    where p.id = u.id and p.fence in (-u.fence, 0)
    and p.history -> -1 @> jsonb_build_object('run', p.runs, 'worker', $3::text)
    and rebase.job_version(p.id, true) is null
    limit 1
    for no key update skip locked
  ) x))`

// markUnbegun returns the statement for those of the attempts that have a Version, and may have ended before their
// handlers.
func (r *Recorder) markUnbegun(list []*dispatch.Attempt) []pg.Statement {
	var early []*dispatch.Attempt
	for _, a := range list {
		hasEntry := !a.Began().IsZero() && a.Outcome.Wait == nil
		knewVersion := a.Outcome.Kind == history.Succeeded || a.Outcome.Kind == history.Stopped
		if hasEntry && a.HasVersion() && !knewVersion {
			early = append(early, a)
		}
	}
	if early == nil {
		return nil
	}
	ids, fences := fencesOf(early)
	return []pg.Statement{{SQL: unbegunSQL, Args: []any{ids, fences, r.Worker}}}
}
