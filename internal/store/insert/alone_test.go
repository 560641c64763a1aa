package insert_test

// An enqueue in the caller's pgx.Batch. A job exists if and only if its transaction committed, and a batch that has not
// succeeded reports nothing.

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/wire"
)

var queryModes = []pgx.QueryExecMode{
	pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
	pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
}

// A shop has a table of its own, and records the events of its queue.
type shop struct {
	*harness.Rig
	events chan rebase.Event
}

const orderSQL = `insert into orders (id) values ($1::int)`

// newShop returns a shop that has the order 0. A second row with an id fails only at the commit.
func newShop(t *testing.T, mode pgx.QueryExecMode) shop {
	events := make(chan rebase.Event, 1000)
	pool := pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode })
	r := harness.NewRigWith(t, pool, &rebase.Options{OnEvent: func(e rebase.Event) { events <- e }})
	r.Exec(`create table orders (id int primary key deferrable initially deferred check (id >= 0))`)
	r.Exec(orderSQL, 0)
	return shop{r, events}
}

func inEachMode(t *testing.T, test func(*testing.T, shop)) {
	for _, mode := range queryModes {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			test(t, newShop(t, mode))
		})
	}
}

// reported returns the events since the last call. They arrive in order, so the event of a marker ends the list.
func (s shop) reported() (events []rebase.Event) {
	s.Enqueue("marker", nil)
	for {
		e := harness.Await(s.T, s.events)
		if e.Task == "marker" {
			return events
		}
		events = append(events, e)
	}
}

func (s shop) orders() int {
	return harness.Ask[int](s.Rig, `select count(*) from orders where id > 0`)
}

func add(r *harness.Rig, b *pgx.Batch, item rebase.Item) *rebase.Enqueued {
	r.T.Helper()
	done, err := r.Q.EnqueueInBatch(r.T.Context(), b, item)
	require.NoError(r.T, err)
	return done
}

func send(r *harness.Rig, b *pgx.Batch) error { return r.Pool.SendBatch(r.T.Context(), b).Close() }

// sendAlone enqueues the item with a batch of its own.
func sendAlone(r *harness.Rig, item rebase.Item) rebase.Enqueued {
	r.T.Helper()
	b := new(pgx.Batch)
	done := add(r, b, item)
	require.Equal(r.T, 1, b.Len())
	require.NoError(r.T, send(r, b))
	return *done
}

// statementShapes have the options for each statement that a batch can get.
func statementShapes() map[string]options {
	all := map[string]options{}
	for name, o := range map[string]options{
		"default": {}, "lane": {Lane: "a"}, "delay": {Delay: time.Hour}, "sequence": {Sequence: "s"},
		"key": {IdempotencyKey: "k"}, "key in a sequence": {IdempotencyKey: "k", Sequence: "s"},
		"replace": {IdempotencyKey: "k", Replace: true}, "debounce": {IdempotencyKey: "k", Debounce: time.Hour},
		"unique": {IdempotencyKey: "k", UniqueFor: time.Hour},
	} {
		all[name] = o
		o.ExpiresIn = time.Hour
		all[name+" that expires"] = o
	}
	return all
}

// requireEachShape enqueues each shape twice as the producer, and checks the jobs as the owner.
func requireEachShape(t *testing.T, producer, owner *harness.Rig) {
	for task, o := range statementShapes() {
		item := rebase.Item{Task: task, Payload: `'"\{,}`, Options: &o}
		job := owner.Job(sendAlone(producer, item).ID)
		require.Equal(t, task, job.Task)
		require.JSONEq(t, `"'\"\\{,}"`, string(job.Payload), task)
		require.Equal(t, o.ExpiresIn == 0, job.ExpiresAt == nil, task)

		second := sendAlone(producer, item)
		if o.IdempotencyKey != "" {
			require.Equal(t, rebase.Enqueued{Duplicate: true}, second, task)
		} else {
			require.Greater(t, second.ID, job.ID, task)
		}
	}
	replacements := owner.Q.Schema() + ".replacements"
	require.Equal(t, 4, harness.Ask[int](owner, `select count(*) from `+replacements))
}

func TestABatchTakesEachKindOfJobInEachQueryMode(t *testing.T) {
	t.Parallel()
	inEachMode(t, func(t *testing.T, s shop) { requireEachShape(t, s.Rig, s.Rig) })
}

func TestAProducerWithTheDocumentedGrantsEnqueuesInABatch(t *testing.T) {
	t.Parallel()
	owner := harness.NewRig(t)
	requireEachShape(t, harness.NewRigOn(t, harness.PoolAs(t, owner.Pool, "producer")), owner)
}

func TestABatchEnqueuesInTheSchemaOfItsQueue(t *testing.T) {
	t.Parallel()
	r := harness.NewRigWith(t, pgtest.Empty(t), &rebase.Options{Schema: "billing"})
	require.NoError(t, r.Q.Migrate(t.Context()))
	requireEachShape(t, r, r)

	b := new(pgx.Batch)
	_, err := rebase.New(r.Pool, &rebase.Options{Schema: "Billing"}).EnqueueInBatch(t.Context(), b, rebase.Item{Task: "t"})
	require.Contains(t, r.RequireSchemaError(err).Reason, `Options.Schema "Billing"`)
	require.Zero(t, b.Len())
}

func TestABatchEnqueuesBehindATransactionPooler(t *testing.T) {
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		t.Run(mode.String(), func(t *testing.T) {
			t.Parallel()
			near := newShop(t, mode)
			config, err := pgxpool.ParseConfig(pgtest.Pooler(t, near.Pool).URL)
			require.NoError(t, err)
			config.ConnConfig.DefaultQueryExecMode = mode
			pool, err := pgxpool.NewWithConfig(t.Context(), config)
			require.NoError(t, err)
			t.Cleanup(pool.Close)
			far := harness.NewRigOn(t, pool)

			b := new(pgx.Batch)
			done := add(far, b, rebase.Item{Task: "t"})
			b.Queue(orderSQL, 0)
			harness.RequireState(t, send(far, b), "23505")
			require.Zero(t, *done)
			require.Zero(t, near.Jobs())

			requireEachShape(t, far, near.Rig)
		})
	}
}

func TestABatchStoresItsRowsAndJobsOnAPoolAConnectionAndATransaction(t *testing.T) {
	t.Parallel()
	inEachMode(t, func(t *testing.T, s shop) {
		ctx := t.Context()
		conn, err := pgx.ConnectConfig(ctx, s.Pool.Config().ConnConfig)
		require.NoError(t, err)
		defer conn.Close(ctx)
		order := 0
		for name, send := range map[string]func(*pgx.Batch) error{
			"pool":       func(b *pgx.Batch) error { return s.Pool.SendBatch(ctx, b).Close() },
			"connection": func(b *pgx.Batch) error { return conn.SendBatch(ctx, b).Close() },
			"transaction": func(b *pgx.Batch) error {
				return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return tx.SendBatch(ctx, b).Close() })
			},
		} {
			order++
			var calls []string
			b := new(pgx.Batch)
			first := add(s.Rig, b, rebase.Task[int](name).Item(1, harness.Keyed("k")))
			b.Queue(orderSQL, order).Exec(func(pgconn.CommandTag) error { calls = append(calls, "order"); return nil })
			duplicate := add(s.Rig, b, rebase.Task[int](name).Item(2, harness.Keyed("k")))
			last := add(s.Rig, b, rebase.Task[int](name).Item(3, &options{Lane: "a"}))
			b.Queue(`select 1`).Exec(func(pgconn.CommandTag) error { calls = append(calls, "select"); return nil })
			require.NoError(t, send(b), name)

			require.Equal(t, []string{"order", "select"}, calls, "the caller's callbacks run once, and in order")
			require.Equal(t, order, s.orders())
			require.Equal(t, rebase.Enqueued{Duplicate: true}, *duplicate)
			require.Equal(t, []int64{first.ID, last.ID}, harness.List[int64](s.Rig, `select id from rebase.jobs where task = $1 order by payload`, name))
			require.Equal(t, []rebase.Event{
				{Kind: rebase.EventEnqueued, ID: first.ID, Task: name, Uncommitted: true},
				{Kind: rebase.EventEnqueued, ID: last.ID, Task: name, Lane: "a", Uncommitted: true},
			}, s.reported())
		}
	})
}

func TestABatchThatFailsOrIsNeverSentReportsNoJobAndWakesNoWorker(t *testing.T) {
	t.Parallel()
	inEachMode(t, func(t *testing.T, s shop) {
		sleeper := s.Listen("t")
		for name, c := range map[string]struct{ before, after, state string }{
			"an earlier statement": {`insert into orders values (-1)`, `select 1`, "23514"},
			"a later statement":    {`select 1`, `insert into orders values (-1)`, "23514"},
			"the commit":           {`insert into orders values (0)`, `select 1`, "23505"},
			"a missing table":      {`insert into missing values (1)`, `select 1`, "42P01"},
			"never sent":           {`select 1`, `select 1`, ""},
		} {
			b := new(pgx.Batch)
			b.Queue(orderSQL, 1)
			b.Queue(c.before)
			first := add(s.Rig, b, rebase.Item{Task: "t"})
			second := add(s.Rig, b, item(*harness.ForAnHour("k")))
			b.Queue(c.after)
			if c.state != "" {
				err := send(s.Rig, b)
				harness.RequireState(t, err, c.state)
				require.NotContains(t, err.Error(), "rebase", "the fault is not that of the queue")
			}
			require.Zero(t, *first, name)
			require.Zero(t, *second, name)
			require.Zero(t, s.Count(`task = 't'`), name)
			require.Zero(t, s.orders(), name)
			require.Empty(t, s.reported(), name)
			require.NotContains(t, s.Heard(sleeper), "t:t", name)
		}

		require.False(t, sendAlone(s.Rig, item(*harness.ForAnHour("k"))).Duplicate)
		require.Contains(t, s.Heard(sleeper), "t:t")
	})
}

// As with EnqueueTx, the queue does not see the end of the transaction.
func TestTheJobOfABatchEndsWithTheTransactionAroundIt(t *testing.T) {
	t.Parallel()
	s := newShop(t, pgx.QueryExecModeCacheStatement)
	sleeper := s.Listen("t")
	b := new(pgx.Batch)
	b.BeginTx(pgx.TxOptions{})
	done := add(s.Rig, b, rebase.Item{Task: "t"})
	results := s.Pool.SendBatch(t.Context(), b)
	require.NoError(t, results.Close())
	require.NoError(t, results.Tx().QueryRow(t.Context(), `select from rebase.jobs where id = $1`, done.ID).Scan())
	require.NoError(t, results.Tx().Rollback(t.Context()))

	require.Zero(t, s.Jobs())
	require.Equal(t, []rebase.Event{{Kind: rebase.EventEnqueued, ID: done.ID, Task: "t", Uncommitted: true}}, s.reported())
	require.NotContains(t, s.Heard(sleeper), "t:t")
}

func TestTheCallerCanReadItsOwnResultsOfABatch(t *testing.T) {
	t.Parallel()
	inEachMode(t, func(t *testing.T, s shop) {
		b := new(pgx.Batch)
		b.Queue(orderSQL+` returning id`, 7)
		done := add(s.Rig, b, rebase.Item{Task: "t"})
		results := s.Pool.SendBatch(t.Context(), b)
		var id int
		require.NoError(t, errors.Join(results.QueryRow().Scan(&id), results.Close(), results.Close()))
		require.Equal(t, 7, id)
		require.Equal(t, "t", s.Job(done.ID).Task)
		require.Len(t, s.reported(), 1)

		b = new(pgx.Batch)
		add(s.Rig, b, rebase.Item{Task: "t"})
		b.Queue(`select 1`).Exec(func(pgconn.CommandTag) error { return harness.ErrBoom })
		require.Equal(t, harness.ErrBoom, send(s.Rig, b))
	})
}

// pgx forbids this, but in these modes it works, and so a loop that retries a transaction may do it.
func TestABatchThatIsSentAgainHasTheResultsOfItsLastSending(t *testing.T) {
	t.Parallel()
	s := newShop(t, pgx.QueryExecModeExec)
	b := new(pgx.Batch)
	keyed := add(s.Rig, b, item(*harness.Keyed("k")))
	expiring := add(s.Rig, b, item(options{ExpiresIn: time.Hour}))
	b.Queue(orderSQL, 0)
	harness.RequireState(t, send(s.Rig, b), "23505")

	s.Exec(`delete from orders`)
	s.Enqueue("t", harness.Keyed("k"))
	require.NoError(t, send(s.Rig, b))
	require.Equal(t, rebase.Enqueued{Duplicate: true}, *keyed)
	require.NotNil(t, s.Job(expiring.ID).ExpiresAt)
}

func TestARefusedItemLeavesTheBatchUnchanged(t *testing.T) {
	t.Parallel()
	q := rebase.New(nil, nil)
	for field, item := range map[string]rebase.Item{
		"task":       {},
		"payload":    rebase.Task[struct{ Cause error }]("t").Item(struct{ Cause error }{fmt.Errorf("a %w", harness.ErrBoom)}, nil),
		"lane":       item(options{Lane: strings.Repeat("a", 256)}),
		"expires_in": item(options{ExpiresIn: -time.Hour}),
		"children":   item(options{Children: []rebase.Item{{Task: "c"}}}),
		"parent":     item(options{Parent: 7}),
		"after":      item(options{After: []int64{7}}),
		"unique_for": item(options{IdempotencyKey: "k", UniqueFor: time.Hour, Sequence: "s"}),
	} {
		b := new(pgx.Batch)
		done, err := q.EnqueueInBatch(t.Context(), b, item)
		var refusal *rebase.PayloadError
		require.ErrorAs(t, err, &refusal, field)
		require.Equal(t, field, refusal.Field)
		require.Nil(t, done, field)
		require.Zero(t, b.Len(), field)
	}
	_, err := q.EnqueueInBatch(t.Context(), nil, rebase.Item{Task: "t"})
	require.EqualError(t, err, `rebase: enqueue: task "t": batch: it is nil; pass new(pgx.Batch)`)
}

func TestAWriteAndItsJobNeedOneRoundTripAndNoPoolOfTheQueue(t *testing.T) {
	t.Parallel()
	var sent wire.Counter
	r := harness.NewRigOn(t, pgtest.NewWith(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = &sent }))
	r.Exec(`create table orders (id int)`)
	producer := harness.NewRigWith(t, nil, &rebase.Options{
		Meta: func(context.Context) map[string]string { return map[string]string{"tenant": "a"} },
	})
	sent.Trips.Store(0)
	b := new(pgx.Batch)
	b.Queue(orderSQL, 1)
	done := add(producer, b, item(options{Meta: map[string]string{"own": "b"}}))
	require.NoError(t, send(r, b))
	require.EqualValues(t, 1, sent.Trips.Load())
	require.Equal(t, map[string]string{"tenant": "a", "own": "b"}, r.Job(done.ID).Meta)
}

func TestABatchWakesAnIdleWorker(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	elsewhere := harness.NewRigOn(t, r.Pool)
	s := r.Sleeper(nil, "t")
	for _, o := range []options{{}, *harness.Replaced("a"), *harness.ForAnHour("b"), {ExpiresIn: time.Hour}} {
		s.Sleeps()
		s.Starts(sendAlone(elsewhere, item(o)).ID)
	}
}

func TestABatchWakesAWorkerOfItsQueueWithoutANotification(t *testing.T) {
	t.Parallel()
	r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Notify: rebase.Never})
	s := r.Sleeper(nil, "t")
	s.Starts(sendAlone(r, rebase.Item{Task: "t"}).ID)
}
