package sick_test

// Guarantee 4: a failure is free if the database would refuse any job, and uses an attempt if it stops only this job's work.
// These states show what a worker does with a judgement. A state that only adds another error belongs into table.go.

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/faults/sick"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A cost is what a state of the database does to the attempts of a job.
type cost int

const (
	free     cost = iota // the run fails, and uses no attempt
	delayed              // the run waits until the state has ended, and succeeds
	once                 // one attempt is lost, and the second succeeds
	counted              // each run uses an attempt, so the job is a dead letter after three
	timesOut             // the same, and the job hangs in each run
)

type sickState struct {
	name    string
	cost    cost
	prepare func(*patient)               // precedes the worker's start
	begin   func(*patient) (heal func()) // when the jobs are about to do their work
	failure string                       // a part of the jobs' error
	cause   string                       // a part of the one warning about the database, if the worker's own connections work
	// stopsWorker means that the worker can record nothing until the state has ended.
	stopsWorker bool
}

const (
	rotate      = `alter role :db password 'new'`
	rotateBack  = `alter role :db password 'old'`
	lockEffects = `lock table effects`
	shortWait   = "set query_wait_timeout = '0.3'"
	longWait    = "set query_wait_timeout = 120"
)

func changing(sql, cure string) func(*patient) func() {
	return func(p *patient) func() { return p.reconnectAfter(sql, cure) }
}

func running(sql string) func(*patient) { return func(p *patient) { p.runs(sql) } }

func locking(sql string) func(*patient) func() {
	return func(p *patient) func() { return p.holding(p.Pool, sql) }
}

// apart lets only the handlers use PgBouncer.
func apart(commands ...string) func(*patient) {
	return func(p *patient) { p.handlers = p.pooled(commands...) }
}

func together(commands ...string) func(*patient) {
	return func(p *patient) { p.queue = p.pooled(commands...) }
}

// takeServers takes the pooler's connections to the server.
func takeServers(p *patient) (release func()) {
	other := p.connect(p.pooler.URL, harness.ExecMode)
	releases := []func(){p.holding(other, `select`), p.holding(other, `select`)}
	return func() {
		for _, release := range releases {
			release()
		}
		other.Close() // in session mode, an idle client keeps its connection
	}
}

// finishLogins returns when the pooler has all its connections to the server, so that no login is under way.
func finishLogins(p *patient) {
	release := takeServers(p)
	release()
}

func exhausting(p *patient) func() {
	release := takeServers(p)
	p.command(shortWait)
	return func() {
		p.command(longWait)
		release()
	}
}

// failingLogins lets the pooler's own logins fail.
func failingLogins(p *patient) func() {
	require.NoError(p.T, p.handlers.Ping(p.T.Context()))
	p.onServer(rotate)
	p.command(shortWait, "reconnect")
	return func() {
		p.onServer(rotateBack)
		p.command(longWait)
	}
}

func refusingClients(p *patient) func() {
	p.command("set max_client_conn = 1")
	p.handlers.Reset()
	return func() { p.command("set max_client_conn = 100") }
}

func pausing(p *patient) func() {
	finishLogins(p) // PgBouncer counts a login that a pause interrupts as failed, and then refuses clients
	p.command("pause")
	return func() { p.command("resume") }
}

func send(ctx context.Context, conn *pgx.Conn, sql string) error {
	_, err := conn.Exec(ctx, sql)
	return err
}

// stalePlans gives the handlers one connection for each job, whose prepared statement does not fit after a change of the table.
func stalePlans(p *patient) func() {
	conns := make(chan *pgx.Conn, len(callers))
	query := func(ctx context.Context, conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, `select * from accounts`)
		rows.Close()
		return rows.Err()
	}
	for range callers {
		conn, err := pgx.Connect(p.T.Context(), p.url(p.name))
		require.NoError(p.T, err)
		p.T.Cleanup(func() { _ = conn.Close(context.Background()) })
		require.NoError(p.T, query(p.T.Context(), conn))
		conns <- conn
	}
	p.Exec(`alter table accounts add column note text`)
	var first sync.WaitGroup
	first.Add(len(callers))
	var failed sync.Map
	p.work = func(ctx context.Context) error {
		conn := <-conns
		defer func() { conns <- conn }()
		if _, again := failed.LoadOrStore(conn, true); !again {
			first.Done()
			first.Wait() // each job has a connection of its own
		}
		return query(ctx, conn)
	}
	return nil
}

var sickStates = []sickState{
	// The database would refuse any job.
	{name: "a rotated password", begin: changing(rotate, rotateBack), failure: "28P01", cause: "connecting fails"},
	{name: "a rotated password, and BeforeConnect sets the user", begin: changing(rotate, rotateBack), failure: "28P01", cause: "connecting fails",
		prepare: func(p *patient) {
			p.queue = p.connect(p.url("unset"), func(c *pgxpool.Config) {
				c.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
					c.User = p.name
					return nil
				}
			})
		}},
	{name: "a closed pgxpool", failure: "closed pool", cause: "closed its pool", prepare: func(p *patient) {
		p.handlers = p.connect(p.url(p.name), nil)
		p.handlers.Close()
	}},
	{name: "a read-only database", failure: "25006", cause: "read-only",
		begin: changing(`alter database :db set default_transaction_read_only = on`, `alter database :db reset all`)},
	{name: "the handler's session is terminated", failure: "57P01", cause: "ended a session", prepare: running(`select pg_terminate_backend(pg_backend_pid())`)},

	// PgBouncer would refuse any job.
	{name: "PgBouncer has no server connection", prepare: together(), begin: exhausting, stopsWorker: true},
	{name: "PgBouncer has no server connection, in session mode", failure: "query_wait_timeout", cause: "no free connection",
		prepare: together("set pool_mode = 'session'", "set default_pool_size = 4"), begin: func(p *patient) func() {
			p.queue.Reset()
			return exhausting(p)
		}},
	{name: "PgBouncer cannot log in", prepare: together(), begin: failingLogins, stopsWorker: true},
	{name: "PgBouncer has too many clients", prepare: together(), begin: refusingClients, failure: "max_client_conn", cause: "no free connection"},

	// The jobs only wait.
	{name: "PgBouncer is paused", cost: delayed, prepare: together(), begin: pausing},
	{name: "a lock without a time limit", cost: delayed, begin: locking(lockEffects)},
	{name: "the synchronous standby is absent", cost: delayed,
		prepare: running(`set local synchronous_commit = on; insert into effects values (1)`), begin: func(p *patient) func() {
			const waiting = ` from pg_stat_activity where datname = current_database() and wait_event = 'SyncRep'`
			return func() {
				p.Until(func() bool { return harness.Ask[int](p.Rig, `select count(*)`+waiting) == len(callers) }, "the commits wait")
				p.Exec(`select pg_cancel_backend(pid)` + waiting)
			}
		}},
	{name: "a cached plan does not fit", cost: once, begin: stalePlans},

	// The error does not show that any other job would fail.
	{name: "PgBouncer is paused, apart, and the handler has a deadline", cost: counted, begin: pausing, failure: "deadline exceeded",
		prepare: func(p *patient) {
			apart()(p)
			p.work = func(ctx context.Context) error {
				ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
				defer cancel()
				return p.exec(ctx, `select`)
			}
		}},
	{name: "BeforeConnect fails", cost: counted, failure: "no token", prepare: func(p *patient) {
		p.handlers = p.connect(p.url(p.name), func(c *pgxpool.Config) {
			c.BeforeConnect = func(context.Context, *pgx.ConnConfig) error { return errors.New("no token") }
		})
	}},
	{name: "another server and user refuse the connection", cost: counted, failure: "28P01", prepare: func(p *patient) {
		p.handlers = p.connect(p.url("stranger"), func(c *pgxpool.Config) {
			c.ConnConfig.Host = "warehouse"
			c.ConnConfig.LookupFunc = func(context.Context, string) ([]string, error) { return []string{"127.0.0.1"}, nil }
		})
	}},
	{name: "the job's query is slow", cost: counted, prepare: running(`set local statement_timeout = 10; select pg_sleep(60)`), failure: "57014"},

	// The jobs hang, and idle connections are closed meanwhile. Heartbeats keep the connection for results in use.
	{name: "the server closes idle sessions", cost: timesOut,
		prepare: func(p *patient) { p.onServer(`alter role :db set idle_session_timeout = '2s'`) },
		begin: func(p *patient) func() {
			p.RenewUntil(p.worker, func() bool {
				return harness.Ask[int](p.Rig, `select count(*) from pg_stat_activity where usename = $1`, p.name) <= 1
			}, "only the results are connected")
			return nil
		}},
	{name: "PgBouncer closes idle clients", cost: timesOut, prepare: together(), begin: func(p *patient) func() {
		p.command("set client_idle_timeout = 3")
		p.RenewUntil(p.worker, func() bool { return p.command("show clients") <= 2 }, "only the console and the results are connected")
		p.command("set client_idle_timeout = 0")
		return nil
	}},
	{name: "a proxy closes idle connections", cost: timesOut, begin: func(p *patient) func() {
		p.closeIdle(p.afterHeartbeat())
		return nil
	}},
	{name: "a script ends idle sessions", cost: timesOut, begin: func(p *patient) func() {
		p.Exec(`select pg_terminate_backend(pid, 30000) from pg_stat_activity where usename = $1 and state_change < $2`, p.name, p.afterHeartbeat())
		return nil
	}},
}

func TestAFailureIsFreeOnlyIfTheDatabaseWouldRefuseAnyJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	w := newWard(t)
	sick.Run(t, w.server, sick.Pgx)
	sick.Run(t, w.server, sick.Stdlib)
	for _, s := range sickStates {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			p := w.admit(t)
			switch s.cost {
			case free:
				p.options.Backoff = harness.At(time.Hour)
			case timesOut:
				p.work = func(ctx context.Context) error { return harness.UntilDone(ctx, nil) }
			}
			if s.prepare != nil {
				s.prepare(p)
			}
			p.start()
			heal := func() {}
			if s.begin != nil {
				if f := s.begin(p); f != nil {
					heal = sync.OnceFunc(f)
				}
			}
			close(p.sick)
			defer heal()
			s.require(p, heal)
		})
	}
}

func (s sickState) require(p *patient, heal func()) {
	const warning = "handlers cannot use the database"
	all := func(where string) {
		p.Until(func() bool {
			return p.Count(`status = 'running' or status = 'pending' and run_at < now() + interval '1 minute'`) == 0
		}, "the runs end")
		require.Equal(p.T, len(callers), p.Count(where+` and strpos(coalesce(last_error, ''), $1) > 0`, s.failure),
			harness.List[string](p.Rig, `select concat_ws(' ', task, status, attempts, runs, last_error) from rebase.jobs`))
	}
	switch s.cost {
	case free:
		if s.stopsWorker {
			p.Until(func() bool { return int(p.returned.Load()) == len(callers) }, "the handlers fail")
			heal()
		}
		all(`status = 'pending' and attempts = 0 and setbacks = 1`)
		require.Zero(p.T, harness.Ask[int](p.Rig, `select count(*) from rebase.steps`), "no try is used")
		if s.cause != "" {
			require.Len(p.T, p.log.Matching(warning), 1)
			require.Len(p.T, p.log.Matching("WARN", warning, s.cause), 1)
		}
		return
	case delayed:
		heal()
		all(`status = 'succeeded' and runs = 1`)
	case once:
		all(`status = 'succeeded' and runs = 2 and attempts = case task when 'try' then 1 else 2 end`)
	case counted:
		all(`status = 'failed' and runs = 3`)
	case timesOut:
		for run := 1; run <= 3; run++ {
			p.untilBegun(run)
			harness.TimeOut(p.worker)
		}
		p.Until(func() bool { return p.Count(`status = 'failed' or setbacks > 0`) == len(callers) }, "the third runs end")
		require.Equal(p.T, len(callers), p.Count(`status = 'failed' and runs = 3`))
	}
	require.Empty(p.T, p.log.Matching(warning))
}
