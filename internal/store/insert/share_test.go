package insert_test

// Guarantee 1. Concurrent calls of Enqueue share a statement, and nothing else changes for a caller.

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A crowd calls Enqueue on a pool of four connections, which it holds until release. The payload of each job is the
// number of its call.
type crowd struct {
	*harness.Rig
	pool    *pgxpool.Pool
	q       *rebase.Queue
	release func()
	begun   atomic.Int64
	calls   []chan answer
}

type answer struct {
	id  int64
	err error
}

const crowdConns = 4

func newCrowd(r *harness.Rig, configure func(*pgxpool.Config)) *crowd {
	far, _ := r.BehindWith(func(config *pgxpool.Config) {
		config.MaxConns = crowdConns
		if configure != nil {
			configure(config)
		}
	})
	c := &crowd{Rig: r, pool: far.Pool}
	c.q = c.queue(rebase.Options{})
	var held []*pgxpool.Conn
	for range crowdConns {
		conn, err := far.Pool.Acquire(r.T.Context())
		require.NoError(r.T, err)
		held = append(held, conn)
	}
	c.release = sync.OnceFunc(func() {
		for _, conn := range held {
			conn.Release()
		}
	})
	r.T.Cleanup(c.release)
	return c
}

// queue returns a queue that counts the calls that have begun.
func (c *crowd) queue(opts rebase.Options) *rebase.Queue {
	opts.Meta = func(context.Context) map[string]string {
		c.begun.Add(1)
		return nil
	}
	return rebase.New(c.pool, &opts)
}

// call begins n calls, and returns when they wait.
func (c *crowd) call(ctx context.Context, n int, opts func(call int) *rebase.EnqueueOptions) {
	for range n {
		i, done := len(c.calls), make(chan answer, 1)
		c.calls = append(c.calls, done)
		go func() {
			var o *rebase.EnqueueOptions
			if opts != nil {
				o = opts(i)
			}
			enqueued, err := c.q.Enqueue(context.WithValue(ctx, callKey{}, i), "t", i, o)
			done <- answer{enqueued.ID, err}
		}()
	}
	c.Until(func() bool { return int(c.begun.Load()) == len(c.calls) }, "the calls have begun")
}

type callKey struct{}

// answers lets the calls go on, and requires that each one without an error has got the id of its own job.
func (c *crowd) answers() (errs map[int]error) {
	c.release()
	errs = map[int]error{}
	var ids []int64
	var want []int
	for i, done := range c.calls {
		if a := harness.Await(c.T, done); a.err != nil {
			errs[i] = a.err
		} else {
			ids = append(ids, a.id)
			want = append(want, i)
		}
	}
	const payloads = `select j.payload::int from unnest($1::bigint[]) with ordinality i (id, n) join rebase.jobs j using (id) order by i.n`
	require.True(c.T, slices.Equal(want, harness.List[int](c.Rig, payloads, ids)))
	return errs
}

func (c *crowd) commits() int {
	return harness.Ask[int](c.Rig, `select count(distinct xmin::text) from rebase.jobs`)
}

func TestACrowdSharesCommitsAndEachJobKeepsItsOptions(t *testing.T) {
	t.Parallel()
	c := newCrowd(harness.NewRig(t), nil)
	c.call(t.Context(), 200, func(i int) *rebase.EnqueueOptions {
		return &rebase.EnqueueOptions{Lane: strconv.Itoa(i), Delay: time.Duration(i) * time.Hour, MaxAttempts: i + 1, Meta: map[string]string{"n": strconv.Itoa(i)}}
	})
	require.Empty(t, c.answers())
	require.Less(t, c.commits(), 100)
	require.Equal(t, 200, c.Count(`lane = payload::text and meta ->> 'n' = lane and max_attempts = payload::int + 1
		and run_at = created_at + payload::int * interval '1 hour'`))
}

func TestLargeJobsAndJobsWithKeysOrRelativesShareNoCommit(t *testing.T) {
	t.Parallel()
	c := newCrowd(harness.NewRig(t), nil)
	first := c.Enqueue("first", nil)
	kinds := []func(call int) *rebase.EnqueueOptions{
		func(call int) *rebase.EnqueueOptions { return harness.Keyed(strconv.Itoa(call)) },
		func(int) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{Sequence: "s"} },
		func(int) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{After: []int64{first}} },
		func(int) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{Parent: first} },
		func(int) *rebase.EnqueueOptions { return harness.Above(rebase.Item{Task: "child"}) },
		func(int) *rebase.EnqueueOptions {
			return &rebase.EnqueueOptions{Meta: map[string]string{"large": strings.Repeat("x", 16<<10-10)}}
		},
	}
	const each = 15 // more than go alone
	c.call(t.Context(), each*len(kinds), func(i int) *rebase.EnqueueOptions { return kinds[i%len(kinds)](i) })
	require.Empty(t, c.answers())
	require.Equal(t, len(c.calls), harness.Ask[int](c.Rig, `select count(distinct xmin::text) from rebase.jobs where task = 't'`))
	require.Equal(t, each, c.Count(`task = 'child'`))
}

// With Always, each commit notifies once. With the default, none would, because no worker sleeps.
func TestSharedAndSingleCommitsUseTheNotifyModeOfTheQueue(t *testing.T) {
	t.Parallel()
	c := newCrowd(harness.NewRig(t), nil)
	c.q = c.queue(rebase.Options{Notify: rebase.Always})
	ear := c.Ear()
	c.call(t.Context(), 40, nil)
	require.Empty(t, c.answers())
	require.Len(t, ear.Heard(), c.commits())
}

func TestARejectedJobFailsOnlyItsOwnCall(t *testing.T) {
	t.Parallel()
	c := newCrowd(harness.NewRig(t), nil)
	c.Exec(`alter table rebase.jobs add check (payload <> '30')`)
	c.call(t.Context(), 20, nil)
	c.call(t.Context(), 20, nil)
	errs := c.answers()
	require.Len(t, errs, 1)
	harness.RequireState(t, errs[30], "23514")
	require.Equal(t, 39, c.Count(`true`))
}

func TestACallThatEndsWhileItWaitsLeavesNoJobAndHarmsNoOther(t *testing.T) {
	t.Parallel()
	c := newCrowd(harness.NewRig(t), nil)
	impatient, cancel := context.WithCancel(t.Context())
	c.call(impatient, 20, nil) // one of these has begun the shared statement
	c.call(t.Context(), 20, nil)
	cancel()
	c.Until(func() bool {
		return !slices.ContainsFunc(c.calls[:20], func(done chan answer) bool { return len(done) == 0 })
	}, "the cancelled calls have returned")
	errs := c.answers()
	require.Len(t, errs, 20)
	for i := range 20 {
		require.ErrorIs(t, errs[i], context.Canceled)
	}
	require.Equal(t, 20, c.Count(`true`))
}

// awaitLongWaits returns when at least n statements wait for a table, and each has waited too long to be shared.
func awaitLongWaits(r *harness.Rig, n int) {
	const waitedSQL = `select count(*) >= $1 and max(query_start) < clock_timestamp() - interval '300 ms' is true
		from pg_stat_activity where datname = current_database() and wait_event = 'relation'`
	r.Until(func() bool { return harness.Ask[bool](r, waitedSQL, n) }, "the statements have waited for the table")
}

const alone = 8 // calls that do not share

// newLockedCrowd returns a crowd whose first calls wait for the table, so that further calls share. lock holds the table.
func newLockedCrowd(t *testing.T, mode pgx.QueryExecMode) (c *crowd, lock pgx.Tx) {
	c = newCrowd(harness.NewRig(t), func(c *pgxpool.Config) {
		c.MaxConns = 2 * alone
		c.ConnConfig.DefaultQueryExecMode = mode
	})
	c.release()
	lock = c.Begin(pgx.TxOptions{})
	_, err := lock.Exec(t.Context(), `lock rebase.jobs in share mode`)
	require.NoError(t, err)
	c.call(t.Context(), alone, nil)
	c.LockWaits(alone)
	return c, lock
}

// This tests the SQL that the simulated server of share_server_test.go imitates.
func TestAStatementThatHasWaitedForTheTableInsertsNoJobOfAnEndedCall(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, // waits while it prepares the statement
		pgx.QueryExecModeExec,           // waits in the statement's own transaction
		pgx.QueryExecModeSimpleProtocol,
	} {
		t.Run(mode.String(), func(t *testing.T) {
			c, lock := newLockedCrowd(t, mode)
			impatient, cancel := context.WithCancel(t.Context())
			for range 20 {
				c.call(impatient, 1, func(int) *rebase.EnqueueOptions { return &rebase.EnqueueOptions{Lane: "impatient"} })
				c.call(t.Context(), 1, nil)
			}
			awaitLongWaits(c.Rig, alone+1)
			cancel()
			c.Until(func() bool {
				return len(slices.DeleteFunc(slices.Clone(c.calls), func(done chan answer) bool { return len(done) == 0 })) == 20
			}, "the cancelled calls have returned")
			awaitLongWaits(c.Rig, alone)
			require.NoError(t, lock.Rollback(t.Context()))

			require.Len(t, c.answers(), 20)
			require.Equal(t, alone+20, c.Count(`lane = ''`))
			// The driver cancels a statement without a remaining call, and that request can arrive too late.
			require.Zero(t, c.Count(`lane = 'impatient' and xmin::text in (select xmin::text from rebase.jobs where lane = '')`))

			c.Exec(`truncate rebase.jobs`)
			c.calls = nil
			c.begun.Store(0)
			c.call(t.Context(), 200, nil)
			require.Empty(t, c.answers())
			require.Less(t, c.commits(), 200, "the wait was not taken for a trigger")
		})
	}
}

func TestAJobWhoseTriggerWaitsForALockStopsNoOtherCall(t *testing.T) {
	t.Parallel()
	const blocked = 30
	for name, trigger := range map[string]string{
		"before the insert": `create trigger hang before insert on rebase.jobs`,
		"at the commit":     `create constraint trigger hang after insert on rebase.jobs initially deferred`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCrowd(harness.NewRig(t), nil)
			c.Exec(`create function hang() returns trigger language plpgsql as $$ begin perform pg_advisory_xact_lock(1); return new; end $$;
				` + trigger + ` for each row when (new.payload = '` + strconv.Itoa(blocked) + `') execute function hang()`)
			lock, err := c.Pool.Begin(t.Context())
			require.NoError(t, err)
			defer lock.Rollback(context.Background())
			_, err = lock.Exec(t.Context(), `select pg_advisory_xact_lock(1)`)
			require.NoError(t, err)

			c.call(t.Context(), 20, nil)
			c.call(t.Context(), 20, nil)
			c.release()
			c.Until(func() bool { return c.Jobs() == 39 }, "the other jobs exist")
			require.Empty(t, c.calls[blocked])
			require.NoError(t, lock.Rollback(t.Context()))
			require.Empty(t, c.answers())
			require.Equal(t, 40, c.Jobs())
		})
	}
}

func TestATableWithAnInsertTriggerSharesNoCommit(t *testing.T) {
	t.Parallel()
	for event, shares := range map[string]bool{"insert": false, "update or delete": true} {
		t.Run(event, func(t *testing.T) {
			t.Parallel()
			c := newCrowd(harness.NewRig(t), nil)
			c.Exec(`create function audit() returns trigger language plpgsql as $$ begin return null; end $$;
				create trigger audit after ` + event + ` on rebase.jobs for each row execute function audit()`)
			c.call(t.Context(), 100, nil)
			require.Empty(t, c.answers())
			require.Equal(t, shares, c.commits() < 100)
		})
	}
}

// A shareTracer counts the shared statements.
type shareTracer struct{ shares atomic.Int64 }

func (s *shareTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	if isShared(data.SQL) {
		s.shares.Add(1)
	}
	return ctx
}

func (*shareTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// The schema rebase also exists, and has no trigger.
func TestAQueueInAnotherSchemaFindsTheTriggerOfItsOwnTable(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	tracer := new(shareTracer)
	c := newCrowd(harness.NewRig(t), func(c *pgxpool.Config) { c.ConnConfig.Tracer = tracer })
	opts := rebase.Options{Schema: "other"}
	require.NoError(t, rebase.New(c.Pool, &opts).Migrate(t.Context()))
	c.Exec(`create function audit() returns trigger language plpgsql as $$ begin return null; end $$;
		create trigger audit after insert on other.jobs for each row execute function audit()`)
	c.q = c.queue(opts)
	burst := func() {
		first := len(c.calls)
		c.call(t.Context(), 40, nil)
		c.release()
		for _, done := range c.calls[first:] {
			require.NoError(t, harness.Await(t, done).err)
		}
	}
	burst()
	require.NotZero(t, tracer.shares.Swap(0))
	burst()
	require.Zero(t, tracer.shares.Load())
	require.Equal(t, len(c.calls), harness.Ask[int](c.Rig, `select count(distinct xmin::text) from other.jobs`))
}

func TestAPoolWhoseHookReadsTheContextInsertsEachJobAsItsOwnTenant(t *testing.T) {
	t.Parallel()
	setTenant := func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		_, err := conn.Exec(ctx, `select set_config('app.tenant', $1, false)`, fmt.Sprint(ctx.Value(callKey{})))
		return err == nil, err
	}
	for name, hook := range map[string]func(*pgxpool.Config){
		"PrepareConn": func(c *pgxpool.Config) { c.PrepareConn = setTenant },
		"BeforeAcquire": func(c *pgxpool.Config) {
			//lint:ignore SA1019 applications still use it
			c.BeforeAcquire = func(ctx context.Context, conn *pgx.Conn) bool {
				ok, _ := setTenant(ctx, conn)
				return ok
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCrowd(harness.NewRig(t), hook)
			c.Exec(`alter table rebase.jobs add tenant text default current_setting('app.tenant', true)`)
			c.call(t.Context(), 40, nil)
			require.Empty(t, c.answers())
			require.Equal(t, 40, c.Count(`tenant = payload::text`))
		})
	}
}

func TestAPoolWithoutAConfigurationDoesNotStopNew(t *testing.T) {
	t.Parallel()
	require.NotPanics(t, func() { rebase.New(new(pgxpool.Pool), nil) })
}

// A callTracer counts the statements whose context belongs to no call.
type callTracer struct{ all, orphans atomic.Int64 }

func (c *callTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.all.Add(1)
	if ctx.Value(callKey{}) == nil {
		c.orphans.Add(1)
	}
	return ctx
}

func (*callTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestATracerGetsTheValuesOfOneOfTheCalls(t *testing.T) {
	t.Parallel()
	tracer := new(callTracer)
	c := newCrowd(harness.NewRig(t), func(c *pgxpool.Config) { c.ConnConfig.Tracer = tracer })
	c.call(t.Context(), 100, nil)
	require.Empty(t, c.answers())
	require.EqualValues(t, c.commits(), tracer.all.Load())
	require.Zero(t, tracer.orphans.Load())
}

func TestATriggerThatSkipsARowHarmsNoOtherCall(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		skipped func(call int) bool
		when    string
		opts    *rebase.EnqueueOptions
	}{
		"one job":             {func(call int) bool { return call == 30 }, `new.payload = '30'`, nil},
		"one job with a lane": {func(call int) bool { return call == 30 }, `new.payload = '30'`, &rebase.EnqueueOptions{Lane: "a"}},
		"all jobs":            {func(int) bool { return true }, `true`, nil},
	} {
		t.Run(name, func(t *testing.T) {
			crowd := newCrowd(harness.NewRig(t), nil)
			crowd.Exec(`create function skip() returns trigger language plpgsql as $$ begin return null; end $$;
				create trigger skip before insert on rebase.jobs for each row when (` + c.when + `) execute function skip()`)
			for range 2 {
				crowd.call(t.Context(), 20, func(int) *rebase.EnqueueOptions { return c.opts })
			}
			crowd.release()
			made := 0
			for i, done := range crowd.calls {
				a := harness.Await(t, done)
				require.NoError(t, a.err)
				require.Equal(t, c.skipped(i), a.id == 0)
				if a.id != 0 {
					made++
					require.Equal(t, strconv.Itoa(i), string(crowd.Job(a.id).Payload))
				}
			}
			require.Equal(t, made, crowd.Jobs())
		})
	}
}

// The calls that go alone have jobs of another task, so only a shared statement can wake the worker.
func TestASharedStatementWakesASleepingWorker(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	s := r.Sleeper(nil, "t")
	c := newCrowd(r, nil)
	var others sync.WaitGroup
	for range 20 {
		others.Go(func() { _, _ = c.q.Enqueue(t.Context(), "other", nil, nil) })
	}
	r.Until(func() bool { return c.begun.CompareAndSwap(20, 0) }, "the other calls have begun")
	c.call(t.Context(), 30, nil)
	require.Empty(t, c.answers())
	others.Wait()
	for range 30 {
		harness.AwaitWithoutHeartbeats(r, s.Began)
	}
}

func TestWaitingCallsNeedMemoryOnlyForThemselves(t *testing.T) {
	pgtest.InCheck(t) // not parallel, because it measures the whole process
	c := newCrowd(harness.NewRig(t), nil)
	used := func() (bytes, goroutines int) {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc), runtime.NumGoroutine()
	}
	const calls = 10_000
	bytesBefore, goroutinesBefore := used()
	c.call(t.Context(), calls, nil)
	bytes, goroutines := used()
	t.Logf("%d bytes of heap for each waiting call", (bytes-bytesBefore)/calls)
	require.Less(t, bytes-bytesBefore, calls*3000)
	require.Less(t, goroutines-goroutinesBefore, calls+100)
	require.Empty(t, c.answers())
	require.Less(t, c.commits(), 100)
}
