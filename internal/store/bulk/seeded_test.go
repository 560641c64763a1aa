package bulk_test

// Every bulk operation with every filter, while workers run. The seed determines the operation and the first field of the filter, so the
// seeds 1 to 85 have all combinations. The test decides itself which jobs the filter selects.
//
//	REBASE_CHECK=1 REBASE_BULK_SEEDS=1-100 go test ./internal/store/bulk -run BreaksNoOrder

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

const bulkReason = "in bulk"

// A bulkCall is an operation. The first of its statuses is the most frequent one.
type bulkCall struct {
	name     string
	statuses []rebase.Status
	do       func(context.Context, *rebase.Queue, rebase.Filter) (int, error)
}

func (b bulkCall) ends() bool    { return b.name == "cancel" || b.name == "delete" }
func (b bulkCall) reopens() bool { return strings.HasPrefix(b.name, "redrive") }

// made reports whether the operation has made the change. RunNow changes no status.
func (b bulkCall) made(c *crowdChange) bool {
	finished := c.Old == rebase.StatusFailed || c.Old == rebase.StatusCancelled
	reopened := finished && c.New == rebase.StatusPending
	cancelled := c.New == rebase.StatusCancelled && c.Error == bulkReason
	return reopened || cancelled || c.New == statusDeleted
}

func redriveAll(ctx context.Context, q *rebase.Queue, f rebase.Filter) (int, error) {
	return q.Redrive(ctx, f, 0)
}

var bulkCalls = []bulkCall{
	{"cancel", []rebase.Status{rebase.StatusPending, rebase.StatusRunning},
		func(ctx context.Context, q *rebase.Queue, f rebase.Filter) (int, error) {
			return q.CancelAll(ctx, f, bulkReason)
		}},
	{"delete", []rebase.Status{rebase.StatusPending, rebase.StatusFailed, rebase.StatusSucceeded, rebase.StatusCancelled},
		func(ctx context.Context, q *rebase.Queue, f rebase.Filter) (int, error) { return q.DeleteAll(ctx, f) }},
	{"run now", []rebase.Status{rebase.StatusPending},
		func(ctx context.Context, q *rebase.Queue, f rebase.Filter) (int, error) { return q.RunNow(ctx, f) }},
	{"redrive dead letters", []rebase.Status{rebase.StatusFailed}, redriveAll},
	{"redrive cancelled jobs", []rebase.Status{rebase.StatusCancelled}, redriveAll},
}

var bulkFields = []string{
	"Lane", "Task", "Sequence", "Family", "Parent", "IDs", "Meta", "PayloadContains", "EventKey", "IdempotencyKey", "ErrorContains",
	"Status", "Unfinished", "Created", "Finished", "Newest", "Cursor", "Payload", "indexed Payload",
}

// Guarantees 13, 15 and 16.
func TestABulkOperationChangesTheSelectedJobsAndBreaksNoOrder(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	var first, last int
	seeds := cmp.Or(os.Getenv("REBASE_BULK_SEEDS"), "1-5")
	n, _ := fmt.Sscanf(seeds, "%d-%d", &first, &last)
	require.True(t, n > 0 && first > 0, "REBASE_BULK_SEEDS: %q is not a number or a range", seeds)
	for seed := first; seed <= max(first, last); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			c := &crowd{Rig: harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Logger: harness.Quiet()}), rand: rand.New(rand.NewPCG(uint64(seed), 0))}
			c.play(bulkCalls[(seed-1)%len(bulkCalls)], bulkFields[(seed-1)/len(bulkCalls)%len(bulkFields)])
		})
	}
}

func (c *crowd) play(call bulkCall, field string) {
	c.common = oneOf(c, 1, 0.97, 0.85)
	c.dying = call.statuses[0] == rebase.StatusFailed
	large, needed := map[string]string{"Sequence": "sequence", "Family": "family", "Parent": "family"}[field]
	if !needed {
		large = oneOf(c, "", "", "", "sequence", "family", "after")
	}
	c.fill(700+c.rand.IntN(500), large)
	c.startWorkers()
	c.rest()
	if call.statuses[0] == rebase.StatusCancelled {
		c.Exec(`select rebase.cancel(id, 'boom') from rebase.jobs where finished_at is null`)
		c.rest()
	}
	c.Exec(auditSQL)

	m := newCrowdModel(c, call)
	f := m.drawFilter(field)
	c.T.Logf("%s by %s: %d of %d jobs, limit %d", call.name, field, len(m.selected), len(m.jobs), f.Limit)
	n, err := call.do(c.T.Context(), m.operator(), f)
	require.NoError(c.T, err)
	m.unlock()
	c.rest()
	for _, change := range rowsOf[crowdChange](c, `select id, old, new, error from changes order by n`) {
		m.apply(change)
	}
	m.requireNoneMissed(n, f.Limit)
	m.requireNoneStranded()
}

// A crowdModel follows the changes since the operation began.
type crowdModel struct {
	*crowd
	call     bulkCall
	jobs     []*crowdJob // as before the operation
	byID     map[int64]*crowdJob
	selected map[int64]bool
	unlock   func()

	status    map[int64]rebase.Status
	touched   map[int64]bool // by any change
	changed   map[int64]bool // by the operation
	ended     map[int64]bool // at any time
	succeeded map[int64]bool // at any time
}

func newCrowdModel(c *crowd, call bulkCall) *crowdModel {
	m := &crowdModel{
		crowd: c, call: call, jobs: rowsOf[crowdJob](c, crowdSQL), byID: map[int64]*crowdJob{}, selected: map[int64]bool{}, unlock: func() {},
		status: map[int64]rebase.Status{}, touched: map[int64]bool{}, changed: map[int64]bool{}, ended: map[int64]bool{}, succeeded: map[int64]bool{},
	}
	for _, j := range m.jobs {
		m.byID[j.ID] = j
		m.setStatus(j.ID, j.Status)
		if slices.Contains(call.statuses, j.Status) {
			m.selected[j.ID] = true
		}
	}
	return m
}

func (m *crowdModel) setStatus(id int64, s rebase.Status) {
	m.status[id] = s
	m.ended[id] = m.ended[id] || !m.unfinished(id)
	m.succeeded[id] = m.succeeded[id] || s == rebase.StatusSucceeded
}

func (m *crowdModel) unfinished(id int64) bool {
	return m.status[id] == rebase.StatusPending || m.status[id] == rebase.StatusRunning
}

// drawFilter returns a filter with the field, and narrows m.selected to its jobs.
func (m *crowdModel) drawFilter(field string) (f rebase.Filter) {
	if m.call.reopens() {
		f.Status = m.call.statuses[0]
	}
	if m.chance(0.25) {
		m.narrow(&f, oneOf(m.crowd, "Task", "Lane", "Meta", "Status"))
	}
	m.narrow(&f, field)
	f.Limit = oneOf(m.crowd, 0, 0, 0, 1+m.rand.IntN(50), 400+m.rand.IntN(300))
	return f
}

func (m *crowdModel) narrow(f *rebase.Filter, field string) {
	keep := func(match func(*crowdJob) bool) {
		maps.DeleteFunc(m.selected, func(id int64, _ bool) bool { return !match(m.byID[id]) })
	}
	finishes := m.call.reopens() || m.call.name == "delete"
	switch {
	case field == "Task":
		f.Task = "a"
		keep(func(j *crowdJob) bool { return j.Task == "a" })
	case field == "Sequence":
		f.Sequence = "large"
		keep(func(j *crowdJob) bool { return j.Sequence == "large" })
	case field == "Family":
		f.Family = m.big
		keep(func(j *crowdJob) bool {
			for j.Parent != 0 {
				j = m.byID[j.Parent]
			}
			return j.ID == m.big
		})
	case field == "Parent":
		f.Parent = m.big
		keep(func(j *crowdJob) bool { return j.Parent == m.big })
	case field == "IDs":
		for _, i := range m.rand.Perm(len(m.jobs))[:int(m.common*float64(len(m.jobs)))] {
			f.IDs = rebase.IDs(append(f.IDs.Slice(), m.jobs[i].ID)...)
		}
		keep(func(j *crowdJob) bool { return slices.Contains(f.IDs.Slice(), j.ID) })
	case field == "Meta":
		f.Meta = map[string]string{"m": "x"}
		keep(func(j *crowdJob) bool { return j.Meta == "x" })
	case field == "PayloadContains":
		f.PayloadContains = "needle"
		keep(func(j *crowdJob) bool { return j.Payload.Tag == "needle" })
	case strings.HasSuffix(field, "Payload"):
		if field == "indexed Payload" {
			m.Exec(`create index on rebase.jobs using gin (payload jsonb_path_ops)`)
		}
		f.Payload = map[string]string{"Tag": "needle"}
		keep(func(j *crowdJob) bool { return j.Payload.Tag == "needle" })
	case field == "EventKey":
		f.EventKey = "x"
		keep(func(j *crowdJob) bool { return strings.HasSuffix(j.Key, ":x") })
	case field == "IdempotencyKey":
		i := slices.IndexFunc(m.jobs, func(j *crowdJob) bool { return m.selected[j.ID] && j.Key != "" })
		f.IdempotencyKey = m.jobs[max(i, 0)].Key
		keep(func(j *crowdJob) bool { return j.Key == f.IdempotencyKey })
	case field == "ErrorContains":
		m.Exec(`update rebase.jobs set last_error = case when lane = 'x' then 'boom' end`)
		f.ErrorContains = "boom"
		keep(func(j *crowdJob) bool { return j.Lane == "x" })
	case field == "Status":
		f.Status = cmp.Or(f.Status, oneOf(m.crowd, m.call.statuses[0], oneOf(m.crowd, m.call.statuses...)))
		keep(func(j *crowdJob) bool { return j.Status == f.Status })
	case field == "Unfinished" && !m.call.reopens() && cmp.Or(f.Status, rebase.StatusPending) == rebase.StatusPending:
		f.Unfinished = true
		keep(func(j *crowdJob) bool { return j.FinishedAt == nil })
	case field == "Created":
		f.CreatedAfter = m.jobs[m.rand.IntN(100)].CreatedAt
		f.CreatedBefore = m.jobs[len(m.jobs)-1-m.rand.IntN(100)].CreatedAt
		keep(func(j *crowdJob) bool {
			return !j.CreatedAt.Before(f.CreatedAfter) && j.CreatedAt.Before(f.CreatedBefore)
		})
	case field == "Finished" && finishes && f.Status != rebase.StatusPending:
		f.FinishedAfter = harness.Ask[time.Time](m.Rig, `select percentile_disc(0.1) within group (order by finished_at) from rebase.jobs`)
		f.FinishedBefore = harness.Ask[time.Time](m.Rig, `select now()`)
		keep(func(j *crowdJob) bool { return j.FinishedAt != nil && !j.FinishedAt.Before(f.FinishedAfter) })
	case field == "Newest":
		f.Newest = true
		m.narrow(f, "Lane")
	case field == "Cursor":
		m.narrow(f, "Status")
		passed := *f
		passed.Limit = 1 + m.rand.IntN(100)
		for j, err := range m.Q.Jobs(m.T.Context(), passed) {
			require.NoError(m.T, err)
			f.Cursor = j.Cursor()
			delete(m.selected, j.ID)
		}
	default: // also for fields that select no job of this operation
		f.Lane = "x"
		keep(func(j *crowdJob) bool { return j.Lane == "x" })
	}
}

// operator returns a queue with the operator's role. In most seeds, it runs passes before each transaction, as a fast worker would. In some,
// a selected job is locked until the operation returns to it.
func (m *crowdModel) operator() *rebase.Queue {
	var locked int64
	if ids := slices.Sorted(maps.Keys(m.selected)); len(ids) > 0 && m.chance(0.5) {
		locked = oneOf(m.crowd, ids...)
		m.unlock = m.Hold(locked)
	}
	passes := m.chance(0.7)
	tries := 0
	asOperator := harness.NewRigOn(m.T, harness.PoolAs(m.T, m.Pool, "operator"))
	return asOperator.TracingRounds(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
		if !strings.Contains(round[2].SQL, otherschema.Schema.SQL("set_config('rebase.locked'")) {
			return
		}
		if passes {
			m.pass()
			m.Until(func() bool { return m.Count(`status = 'pending' and run_at <= now() and id <> $1`, locked) == 0 }, "the due jobs are claimed")
		}
		if slices.Contains(round[2].Arguments[0].([]int64), locked) {
			if tries++; tries == 2 {
				m.unlock()
			}
		}
	}).Q
}

// outstanding reports whether Redrive has yet to reopen the job.
func (m *crowdModel) outstanding(id int64) bool {
	return m.call.reopens() && m.selected[id] && !m.changed[id]
}

func (m *crowdModel) apply(c *crowdChange) {
	j := m.byID[c.ID]
	switch {
	case j == nil: // a handler has enqueued it
		return
	case m.call.made(c):
		require.True(m.T, m.selected[c.ID] || m.touched[c.ID], "the operation has changed job %d, which it has not selected", c.ID)
		m.changed[c.ID] = true
	case c.New == rebase.StatusRunning:
		require.False(m.T, m.call.ends() && m.selected[c.ID], "the selected job %d has started", c.ID)
		if other := m.obstacle(j); other != 0 {
			require.Failf(m.T, "wrong order", "job %d has started before job %d, which is %s", c.ID, other, m.status[other])
		}
	case c.New == rebase.StatusCancelled && m.call.reopens():
		lost := func(id int64) bool { return m.status[id] == rebase.StatusCancelled && !m.outstanding(id) }
		require.True(m.T, slices.ContainsFunc(j.After, lost), "job %d was reopened too early, and cancelled again", c.ID)
	}
	// A deletion cancels a job with a key first.
	m.touched[c.ID] = m.touched[c.ID] || c.New != rebase.StatusCancelled || strings.HasPrefix(c.Error, "it waited")
	m.setStatus(c.ID, c.New)
}

// obstacle returns a job for which j must wait, or 0.
func (m *crowdModel) obstacle(j *crowdJob) int64 {
	for _, id := range j.After {
		met := m.succeeded[id] || j.Payload.AnyOutcome && m.ended[id]
		if !met {
			return id
		}
	}
	forced := m.call.name == "run now" && m.selected[j.ID]
	waitsForChildren := !forced && j.Payload.Does != "spawns"
	for _, o := range m.jobs {
		open := m.unfinished(o.ID) || m.outstanding(o.ID)
		if o.Parent == j.ID && waitsForChildren && open {
			return o.ID
		}
		hasPlace := !o.Left || m.changed[o.ID]
		blocks := m.status[o.ID] == rebase.StatusFailed && hasPlace && !j.Payload.AnyOutcome
		earlier := j.Sequence != "" && o.Sequence == j.Sequence && o.ID < j.ID && !j.HasTurn
		if earlier && (open || blocks) {
			return o.ID
		}
	}
	return 0
}

// requireNoneMissed checks the jobs that the operation has changed, and their number n. Jobs that began to match the filter during
// the operation may be among them.
func (m *crowdModel) requireNoneMissed(n, limit int) {
	done := m.changed
	if m.call.name == "run now" {
		maps.DeleteFunc(m.selected, func(id int64, _ bool) bool { return !m.byID[id].Delayed || m.byID[id].Payload.Does == "spawns" })
		done = m.touched
	} else {
		require.Len(m.T, done, n, "the number that the operation has returned")
	}
	if limit > 0 && n >= limit {
		require.Equal(m.T, limit, n)
		return
	}
	for id := range m.selected {
		require.True(m.T, done[id], "the operation has missed job %d", id)
	}
}

// requireNoneStranded requires a reason for each job that is parked at the end.
func (m *crowdModel) requireNoneStranded() {
	clear(m.selected)
	now := rowsOf[crowdJob](m.crowd, crowdSQL)
	for _, j := range now {
		if j.Status != rebase.StatusPending || !j.Parked {
			continue
		}
		inTheWay := func(o *crowdJob) bool {
			open := o.FinishedAt == nil
			ahead := j.Sequence != "" && o.Sequence == j.Sequence && !o.Left && (o.HasTurn || o.ID < j.ID)
			blocks := open || o.Status == rebase.StatusFailed
			awaited := ahead || slices.Contains(j.After, o.ID)
			return o.ID != j.ID && (awaited && blocks || o.Parent == j.ID && open)
		}
		require.True(m.T, slices.ContainsFunc(now, inTheWay), "job %d is parked without a reason", j.ID)
	}
}
