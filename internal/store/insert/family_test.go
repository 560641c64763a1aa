package insert_test

// Families: their keys, their order, and the order of their locks.

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/wire"
)

// node returns a job of the task. It has a key if the name is in upper case.
func node(task string, children ...rebase.Item) rebase.Item {
	o := &rebase.EnqueueOptions{Children: children}
	if task == strings.ToUpper(task) {
		o.IdempotencyKey = "k"
	}
	return rebase.Item{Task: task, Options: o}
}

func TestATakenKeyDropsAFamilyOrRefusesTheCallIfItIsThatOfAChild(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	db := stdlib.OpenDBFromPool(r.Pool)
	defer db.Close()
	type items = []rebase.Item
	const refused = "an error, and no job"
	for name, c := range map[string]struct {
		items items
		want  string // the new jobs by id, as parent/task, with * if the job waits; the key of X is taken
	}{
		"siblings keep their order": {items{node("p", node("c"), node("b", node("d")), node("A"))}, "p* p/c p/b* p/A b/d"},
		"free keys":                 {items{node("P", node("A", node("b")))}, "P* P/A* A/b"},
		"the root":                  {items{node("X", node("a", node("b"))), node("c")}, "c"},
		"the root, above keys":      {items{node("X", node("A"), node("b", node("Z")))}, ""},
		"the middle":                {items{node("p", node("X", node("A")), node("b"))}, refused},
		"the only child":            {items{node("p", node("X"))}, refused},
		"the only child of a key":   {items{node("P", node("X"))}, refused},
		"a family twice":            {items{node("P", node("a")), node("P", node("B"))}, "P* P/a"},
		"a shared child":            {items{node("p", node("A")), node("q", node("A"))}, refused},
		"a dropped job has no key":  {items{node("X", node("A")), node("q", node("A"))}, "q* q/A"},
		"the key of the parent":     {items{node("P", node("P"))}, refused},
	} {
		for _, send := range []func() ([]rebase.Enqueued, error){
			func() ([]rebase.Enqueued, error) { return r.Q.EnqueueMany(t.Context(), c.items) },
			func() ([]rebase.Enqueued, error) {
				tx, err := db.BeginTx(t.Context(), nil)
				require.NoError(t, err)
				done, err := r.Q.EnqueueManyTx(t.Context(), rebase.SQL(tx), c.items)
				require.NoError(t, tx.Commit(), name)
				return done, err
			},
		} {
			r.Exec(`delete from rebase.jobs`)
			taken := enqueue(r, node("X"))[0].ID
			done, err := send()
			if c.want == refused {
				require.ErrorContains(t, err, "idempotency key", name)
				require.Zero(t, r.Count(`id > $1`, taken), name)
				continue
			}
			require.NoError(t, err, name)
			require.Equal(t, c.want, harness.Ask[string](r, `
				select coalesce(string_agg(concat(p.task || '/', j.task, case when j.run_at = `+schema.Parked+` then '*' end), ' ' order by j.id), '')
				from rebase.jobs j left join rebase.details d using (id) left join rebase.jobs p on p.id = d.parent
				where j.id > $1`, taken), name)
			require.Len(t, done, len(c.items), name)
			for i, d := range done {
				require.Equal(t, c.items[i].Task, r.Job(d.ID).Task, name)
				require.Equal(t, d.ID == taken || i > 0 && d.ID == done[0].ID, d.Duplicate, name)
			}
		}
	}
}

func TestAFamilyWithUniqueForRunsOnce(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	family := node("P", node("a"), node("a"))
	family.Options.UniqueFor = time.Hour
	require.False(t, enqueue(r, family)[0].Duplicate)
	require.Zero(t, r.Once("P", nil, harness.Succeed))
	require.Equal(t, 2, r.Once("a", nil, harness.Succeed))
	require.Equal(t, 1, r.Once("P", nil, harness.Succeed))
	require.True(t, enqueue(r, family)[0].Duplicate)
	require.Equal(t, 3, r.Count(`true`))
}

func TestReplaceDoesNotStartAParentBeforeItsChildren(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := enqueue(r, node("P", node("a")))[0].ID
	enqueue(r, rebase.Item{Task: "P", Payload: 2, Options: &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true}})
	require.Zero(t, r.Once("P", nil, harness.Succeed))
	require.Equal(t, 1, r.Once("a", nil, harness.Succeed))
	require.Equal(t, 1, r.Once("P", nil, harness.Succeed))
	require.JSONEq(t, "2", string(r.Job(id).Payload))
}

// A rival takes a first key, and a second one while the call waits for it. The call must not hold the second key by then.
func TestAllCallsTakeTheirKeysInOneOrder(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	parent := r.Enqueue("p", nil)
	a, b, adopted, unique := node("A"), node("B"), node("B"), node("Z")
	adopted.Options.Parent, unique.Options.UniqueFor = parent, time.Hour
	for name, c := range map[string]struct {
		first    rebase.Item
		hasChild bool // whose parent is new, and whose key the rival takes
		call     func() error
	}{
		"a child":   {a, true, func() error { return enqueueTx(r, a, node("p", b)) }},
		"a parent":  {a, false, func() error { return enqueueTx(r, node("B", a)) }},
		"Parent":    {a, false, func() error { return enqueueTx(r, a, adopted) }},
		"UniqueFor": {unique, true, func() error { return enqueueTx(r, node("p", b), unique) }},
		"unique_for": {unique, false, func() error {
			_, err := r.Pool.Exec(t.Context(), `select rebase.enqueue_many('[{"task": "B", "idempotency_key": "k"},
				{"task": "Z", "idempotency_key": "k", "unique_for": "1 h"}]')`)
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r.Exec(`delete from rebase.jobs where key_hash is not null; delete from rebase.keys`)
			done := make(chan error, 1)
			err := pgx.BeginFunc(t.Context(), r.Pool, func(rival pgx.Tx) error {
				_, err := r.Q.EnqueueManyTx(t.Context(), rival, []rebase.Item{c.first})
				require.NoError(t, err)
				go func() { done <- c.call() }()
				r.Until(func() bool {
					return len(done) > 0 || harness.Ask[bool](r, `select count(*) > 0 from pg_stat_activity
						where datname = current_database() and wait_event = 'transactionid'`)
				}, "the call waits")
				_, err = r.Q.EnqueueManyTx(t.Context(), rival, []rebase.Item{b})
				return err
			})
			require.NoError(t, err)
			if err := harness.Await(t, done); c.hasChild {
				require.ErrorAs(t, err, new(*rebase.KeyTakenError))
			} else {
				require.NoError(t, err)
			}
			require.Equal(t, 2, r.Count(`key_hash is not null`))
		})
	}
}

func TestTheDeepestFamilyNeedsAsManyStatementsAsAFlatOne(t *testing.T) {
	t.Parallel()
	var sent wire.Counter
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = &sent }))
	sent.Trips.Store(0)
	enqueue(r, tree(1, 1, node("a")))
	flat := sent.Trips.Swap(0)
	enqueue(r, tree(1000, 1, node("a")))
	require.Equal(t, flat, sent.Trips.Load())
	require.Equal(t, 1003, r.Count(`true`))
}

func TestTheErrorOfADeepChildIsShort(t *testing.T) {
	t.Parallel()
	items := []rebase.Item{node("a"), tree(1000, 1, rebase.Item{})}
	_, err := rebase.New(nil, nil).EnqueueMany(t.Context(), items)
	require.Less(t, len(err.Error()), 200)
	require.ErrorContains(t, err, "child of item 1, at level 1000")
}
