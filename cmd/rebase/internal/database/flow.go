package database

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
)

// The number of jobs that are enqueued and end per second, by task. The sums in rebase.activity are too coarse for
// this, and contain no enqueues. Each query therefore reads the rows with higher ids, and the rows that ended later,
// than those of the last query. Both use an index and have a limit, so the cost does not depend on the size of the
// table.
//
// Every row is counted once. A query therefore ignores the last half second, in which other transactions may still
// commit.

// flowCap is the maximum number of rows of a kind that a query reads.
const flowCap = 20_000

// flowWindow is the number of queries over which a rate is averaged.
const flowWindow = 10

// A sample is the result of one query.
type sample struct {
	seconds float64
	counts  map[string]map[string]float64 // by task and kind of event
	capped  bool
}

// A Flow counts the events of a queue. Its zero value begins with those of the last ten seconds.
type Flow struct {
	upto    time.Time // jobs that ended until then are counted
	mark    int64     // jobs up to this id are counted as enqueued
	samples []sample
}

const (
	flowNowSQL = `select now() - interval '500 ms'`

	// flowBeginSQL finds, among the newest jobs, the id after which jobs are less than ten seconds old, and whether all
	// of these jobs are. It relies on the primary key.
	flowBeginSQL = `
select coalesce(min(x.id) filter (where x.created_at > $1::timestamptz) - 1, max(x.id), 0),
  count(*) filter (where x.created_at > $1::timestamptz) >= $2
from (select p.id, p.created_at from rebase.jobs p order by p.id desc limit $2) x`

	// flowSQL relies on the primary key, jobs_finished_at and jobs_dead. Transactions do not commit in the order of
	// their ids, so counting ends with the highest id that is half a second old.
	flowSQL = `
with fresh as materialized (
  select p.id, p.task, p.created_at from rebase.jobs p
  where p.id > $1::bigint
  order by p.id
  limit $4::int
), edge as (
  select coalesce(max(f.id), $1::bigint) as id from fresh f where f.created_at <= $3::timestamptz
), ended as materialized (
  (select p.task, p.status from rebase.jobs p
  where p.finished_at is not null and not p.dead and p.finished_at > $2::timestamptz and p.finished_at <= $3::timestamptz
  order by p.finished_at
  limit $4::int)
  union all
  (select p.task, p.status from rebase.jobs p
  where p.dead and p.finished_at > $2::timestamptz and p.finished_at <= $3::timestamptz
  order by p.finished_at
  limit $4::int)
)
select 'enqueued', f.task, count(*)::int, edge.id
from fresh f, edge
where f.id <= edge.id
group by f.task, edge.id
union all
select e.status, e.task, count(*)::int, 0
from ended e
group by e.status, e.task`

	flowEndSQL = `select coalesce(max(p.id), 0) from rebase.jobs p`
)

// Count counts the events since the last call.
func (f *Flow) Count(ctx context.Context, d *DB) error {
	var upto time.Time
	if err := d.Pool.Read(ctx, pg.Statement{SQL: flowNowSQL, Rows: pg.Scan(&upto)}); err != nil {
		return err
	}
	s := sample{counts: map[string]map[string]float64{}}
	if f.upto.IsZero() {
		from := upto.Add(-10 * time.Second)
		if err := d.Pool.Read(ctx, pg.Statement{SQL: flowBeginSQL, Args: []any{from, flowCap}, Rows: pg.Scan(&f.mark, &s.capped)}); err != nil {
			return err
		}
		f.upto = from
	}
	if !upto.After(f.upto) {
		return nil // the clock was set back
	}
	s.seconds = upto.Sub(f.upto).Seconds()
	if err := f.countUntil(ctx, d.Pool, upto, &s); err != nil {
		return err
	}
	f.upto = upto
	f.samples = append(f.samples, s)
	if len(f.samples) > flowWindow {
		f.samples = f.samples[1:]
	}
	return nil
}

func (f *Flow) countUntil(ctx context.Context, pool pg.Pool, upto time.Time, s *sample) error {
	var kind, task string
	var n int
	var edge int64
	sums := map[string]int{}
	add := func() {
		sums[kind] += n
		f.mark = max(f.mark, edge)
		if kind == "cancelled" { // these jobs only use up the limit
			return
		}
		if s.counts[task] == nil {
			s.counts[task] = map[string]float64{}
		}
		s.counts[task][kind] += float64(n)
	}
	err := pool.Read(ctx, pg.Statement{SQL: flowSQL, Args: []any{f.mark, f.upto, upto, flowCap}, Rows: pg.Each(add, &kind, &task, &n, &edge)})
	if err == nil && sums["enqueued"] >= flowCap { // otherwise the next queries would count the remaining rows, too late
		err = pool.Read(ctx, pg.Statement{SQL: flowEndSQL, Rows: pg.Scan(&f.mark)})
	}
	s.capped = s.capped || max(sums["enqueued"], sums["succeeded"]+sums["cancelled"], sums["failed"]) >= flowCap
	return err
}

// Rates are the numbers of events per second: jobs that were enqueued, that succeeded, and that failed for good.
type Rates struct {
	Enqueued  float64 `json:"enqueued_per_second"`
	Succeeded float64 `json:"succeeded_per_second"`
	Failed    float64 `json:"failed_per_second"`
}

// Rates returns the means over the last calls of Count, by task. If atLeast, there were more events than a call counts.
func (f *Flow) Rates() (byTask map[string]Rates, atLeast bool) {
	byTask = map[string]Rates{}
	seconds := 0.0
	for _, s := range f.samples {
		seconds += s.seconds
	}
	for _, s := range f.samples {
		atLeast = atLeast || s.capped
		for task, n := range s.counts {
			r := byTask[task]
			r.Enqueued += n["enqueued"] / seconds
			r.Succeeded += n["succeeded"] / seconds
			r.Failed += n["failed"] / seconds
			byTask[task] = r
		}
	}
	return byTask, atLeast
}
