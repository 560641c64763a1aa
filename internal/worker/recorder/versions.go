package recorder

import (
	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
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

// passOnSQL shortens the delay of the jobs $1, which have stopped for lack of the Versions $3, if a live worker has that
// Version. Their fences are minus the tokens $2. It relies on the primary key.
//
// Any worker may claim such a job, so each try has the same chance, and a backoff would only make the unlucky jobs late.
// With one fitting worker of ten, a job needs ten tries on average, and one in 30,000 needs the hundred that it gets in
// its first minute. But the fitting worker may be full or stuck, so the delay grows to a thirtieth of the time since the
// first try. The jitter keeps the tries from following the polls of one worker.
//
// These tries would soon displace all other entries of the history. So each replaces the entry of the try before it, and
// the member "since" keeps the end of the first one.
var passOnSQL = `
update rebase.jobs j
set run_at = now() + least(greatest((now() - x.since) / 30, interval '0.2 s') * (0.5 + random()), interval '5 min'),
  history = jsonb_set(case when x.repeats then j.history - -2 else j.history end, '{-1,since}', to_jsonb(x.since))
from (
  select p.ctid, p.repeats, case when p.repeats then (p.previous ->> 'since')::timestamptz else now() end as since
  from rows from (unnest($1::bigint[]), unnest($2::bigint[]), unnest($3::int[])) as u (id, fence, needed)
  cross join lateral (
    select s.ctid, s.history -> -2 as previous,
      s.history -> -2 ? 'since' and s.history -> -2 -> 'run' = to_jsonb(s.runs - 1) as repeats
    from rebase.jobs s
    where s.id = u.id and s.fence = -u.fence and s.status = 'pending'
    and s.history -> -1 ->> 'outcome' = '` + string(history.Stopped) + `' and not s.history -> -1 ? 'since'
    and exists (select from rebase.workers w where ` + schema.Serving("s.task") + ` and ` + schema.Version("s.task") + ` >= u.needed)
    limit 1
    for no key update skip locked
  ) p
) x
where j.ctid = x.ctid`

// passOn returns the statement for those of the attempts that need a higher Version.
func passOn(list []*dispatch.Attempt) []pg.Statement {
	var stopped []*dispatch.Attempt
	var needed []int
	for _, a := range list {
		if v := a.Outcome.Versions; v.TooLow() {
			stopped = append(stopped, a)
			needed = append(needed, v.Needed)
		}
	}
	if stopped == nil {
		return nil
	}
	ids, fences := fencesOf(stopped)
	return []pg.Statement{{SQL: passOnSQL, Args: []any{ids, fences, needed}}}
}
