package listing

import (
	"cmp"
	"context"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/pg"
)

// depthSQL counts unfinished jobs in the order of their walks, by jobs_unfinished and jobs_reaped. It needs no stretch,
// because it reads hardly a job that it does not count. It names few columns, because a producer may not read the
// others.
const depthSQL = `
select j.status, count(*)
from (
  select j.status
  from (
    (select j.status from rebase.jobs j where j.finished_at is null and j.crashes = 0` + unfinishedSQL + ` order by ` + byRunTime + `)
    union all
    (select j.status from rebase.jobs j where j.finished_at is null and j.crashes <> 0` + unfinishedSQL + ` order by ` + byRunTime + `)
  ) j
  where @status::text in ('', j.status)
  limit @page
) j
group by j.status`

// tallySQL reduces a page to one row for each status. If the walk continues, the last row has its place.
func tallySQL(page string) string {
	const last = ` filter (where p.ends or p.n = @page)`
	return `
select p.matches, bool_or(true)` + last + `, max(p.id)` + last + `, max(p.task)` + last + `, max(p.lane)` + last + `,
  max(p.run_at)` + last + `, max(p.finished_at)` + last + `, max(p.created_at)` + last + `, p.status, count(*)
from (select *, row_number() over () as n from (` + page + `) p (matches, ends)) p
group by p.matches, p.status
order by max(p.n)`
}

type tally struct {
	status string
	jobs   int
}

func readTally(rows pgx.Rows, first int) (tally, error) {
	r := pg.NewRow(rows, first)
	t := tally{r.Text(nil), int(r.Int())}
	return t, r.Err
}

// Count adds the jobs that Read would list to the counts of their statuses. It stops at the limit, if that is positive.
func Count[S ~string](ctx context.Context, pool pg.Pool, f *Filter, from *Place, limit int, counts map[S]int) error {
	left := cmp.Or(max(limit, 0), math.MaxInt)
	waiting := f.Status == "pending" || f.Status == "" && f.Unfinished
	if waiting && from == nil && !f.Newest && f.onlyTaskAndLane() {
		var t tally
		st := pg.Number(depthSQL).With(f.args(nil, Place{}, left))
		st.Rows = pg.Each(func() { counts[S(t.status)] = t.jobs }, &t.status, &t.jobs)
		return pool.Read(ctx, st)
	}
	for row, err := range Read(ctx, pool, f, from, Reader[tally]{Size: stretch, Columns: `j.status`, Read: readTally, left: &left}) {
		if err != nil {
			return err
		}
		counts[S(row.Job.status)] += row.Job.jobs
		left -= row.Job.jobs
		if left == 0 {
			break
		}
	}
	return nil
}
