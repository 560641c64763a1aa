package costs_test

// The verdict and the previews of a retry after an outage that has killed very many children.

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// deadFamiliesSQL adds $1 dead children with ids above two million, and dead parents with ids above one million. Each
// parent has $2 children, and the steps of at most 400 of them.
const deadFamiliesSQL = `
with children as (
  select 2000000 + i as id, 1000001 + (i - 1) / $2::int as parent, (i - 1) % $2::int as n from generate_series(1, $1::int) i
), members as (
  select id, 'ship' as task from children union all select distinct parent, 'order' from children
), jobs as (
  insert into rebase.jobs (id, task, status, dead, detailed, attempts, runs, finished_at, last_error)
  select id, task, 'failed', true, true, 1, 1, now() - interval '1 min' - id % 1000000 * interval '1 ms', task || ' is down' from members
), details as (
  insert into rebase.details (id, parent, started, ended) select id, parent, true, true from children
)
insert into rebase.steps (job, kind, name, at, value, size, error)
select parent, 'step', 'parcel ' || n, now() - interval '1 hour', to_json(id), 7, null from children where n < 400
union all
select parent, 'try', 'result of parcel ' || n, now(), null, null, 'job ' || id || ' failed for good' from children where n < 400`

// otherTask is the cost of a list and a count of few dead letters, if the queue's size is that of the others.
var otherTask = linear("searches the dead letters twice", cost{buffers: 100, rows: 2000})

var familyRows = []row{
	command("health").grows(verdict...),
	page("/").grows(with(head, verdict...)...),
	command("retry 1000001 --dry-run").grows(relatives),
	command("retry 2000001 --dry-run").grows(relatives),
	command("redrive --task ship --limit 10 --dry-run").grows(relatives, deadLetters),
	page("/confirm?do=retry&id=2000001").grows(with(head, relatives)...),
	page("/confirm?do=redrive&of=task%3Dship").grows(with(head, redrivePreview, redriveKeys, relatives, deadLetters)...),
	page("/confirm?do=redrive&of=task%3Dorder").grows(with(head, redrivePreview, redriveKeys, relatives, otherTask)...),
}

func TestTheVerdictAndThePreviewsHaveCapsAmongDeadChildren(t *testing.T) {
	pgtest.InLong(t)
	pgtest.Alone(t)
	const size = 100_000
	for name, siblings := range map[string]int{"one child of each parent": 1, "one parent": size} {
		t.Run(name, func(t *testing.T) {
			few, many := withDeadChildren(t, size/10, siblings), withDeadChildren(t, size, siblings)
			for _, r := range familyRows {
				t.Run(r.name, func(t *testing.T) {
					small, large := few.measure(t, r.run), many.measure(t, r.run)
					printf("%-58s %7d %7d %7d %7d %8d %8d\n", r.name, small.buffers, large.buffers, small.rows, large.rows, small.bytes, large.bytes)
					limit := r.allowed(small, size)
					require.True(t, large.within(limit), "the cost grows from %+v to %+v, but may be at most %+v", small, large, limit)
				})
			}
			many.T = t
			_, verdict := many.rebase("health", "--timeout", "10m")
			require.Contains(t, verdict, "rebase redrive --")
			_, preview := many.rebase("redrive", "--task", "ship", "--limit", "6000", "--dry-run", "--timeout", "10m")
			require.Contains(t, preview, "too many jobs to check them all")
		})
	}
}

func withDeadChildren(t *testing.T, children, siblings int) *queue {
	q := newQueue(t, 1000)
	q.Exec(deadFamiliesSQL, children, siblings)
	q.Exec(`delete from rebase.nudges`)
	q.Exec(`checkpoint`) // vacuum marks a page as visible to all only if the commit of its rows is on disk
	q.Exec(`vacuum analyze rebase.jobs, rebase.details, rebase.steps, rebase.nudges`)
	q.last = 3_000_000
	return q
}
