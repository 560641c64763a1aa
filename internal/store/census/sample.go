package census

import (
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// The sample divides the table into stretches of equal length, and reads one page of each. A flood fills neighbouring
// pages, so this is far more precise than TABLESAMPLE, which picks each page independently.
//
// The length is a power of two, and a hash picks the page. So all calls read the same pages until the table has
// doubled: the pages stay in memory, and the estimate does not jitter. A small table is read completely.

const mostPages = 4096

// A sample does not change after it has been read.
type sample struct {
	at       time.Time
	stride   int                         // the length of a stretch, in pages
	found    map[string]map[string]tally // by kind and task
	complete bool                        // it has just read each page of the table
}

// A tally describes the jobs of one kind and task in a sample.
type tally struct{ jobs, pages int }

func newSample() *sample {
	return &sample{at: time.Now(), found: map[string]map[string]tally{"ready": {}, "later": {}, "parked": {}}}
}

// sampleSQL reads at most $1 pages. The limit leaves the scan of a range of ctids as the only good plan. No page has
// 300 jobs, but without that number the planner would prepare a large hash table for each page, which doubles the time.
// The outer join returns the stride even if no page has such a job.
const sampleSQL = `
select s.stride, coalesce(x.kind, ''), coalesce(x.task, ''), coalesce(sum(x.jobs), 0)::int, count(*)::int
from (select pg_relation_size('rebase.jobs') / current_setting('block_size')::int as pages offset 0) t
cross join lateral (select (2 ^ ceil(log(2, greatest(t.pages::numeric / $1::int, 1))))::bigint as stride offset 0) s
cross join lateral generate_series(0, greatest(t.pages - 1, 0) / s.stride) i
cross join lateral (select i * s.stride + (hashint8(i) & (s.stride - 1)) as n) page
left join lateral (
  select j.task, j.kind, count(*) as jobs
  from (
    select p.task, case
      when p.run_at <= statement_timestamp() then 'ready'
      when p.run_at < ` + schema.Parked + ` then 'later'
      else 'parked' end as kind
    from rebase.jobs p
    where p.ctid > ('(' || page.n || ',0)')::tid and p.ctid < ('(' || page.n + 1 || ',0)')::tid
    and p.status = 'pending'
    limit 300
  ) j
  group by j.task, j.kind
) x on true
group by s.stride, x.kind, x.task`

func (s *sample) read(pages int) pg.Statement {
	var kind, task string
	var t tally
	return pg.Statement{SQL: sampleSQL, Args: []any{pages}, Rows: pg.Each(func() {
		s.complete = s.stride == 1
		if kind != "" {
			s.found[kind][task] = t
		}
	}, &s.stride, &kind, &task, &t.jobs, &t.pages)}
}

// outdated returns the sample for a later census, in which none of its numbers is exact.
func (s *sample) outdated() *sample {
	old := *s
	old.complete = false
	return &old
}

// number returns the number of jobs in the table for which a tally stands.
func (s *sample) number(t tally) Number {
	if s.stride == 1 { // without pages, a number that is not exact is counted again
		return Number{Jobs: t.jobs, Exact: s.complete}
	}
	return Number{Jobs: t.jobs * s.stride, pages: t.pages}
}

// estimate returns the numbers of a kind, with estimates for those that are not exact yet.
func (s *sample) estimate(kind string, counted Numbers) Numbers {
	list := Numbers{}
	for task, n := range counted {
		list[task] = n.improvedBy(s.number(s.found[kind][task]))
	}
	return list
}
