package sick_test

// The surroundings of the table in states_test.go: a service with a login of its own, on a server that asks for passwords.

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/faults/sick"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/otherschema"
	"github.com/rebasejobs/rebase/internal/test/pgbouncer"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A ward is a server on which each state gets a copy of the database "model".
type ward struct {
	*harness.Rig
	server *pgserver.Server
	beds   atomic.Int32
}

func newWard(t *testing.T) *ward {
	w := &ward{server: sick.Server(t)}
	w.Rig = connectRig(t, w.server.URL("postgres"))
	w.Exec(`create database model`)
	model := connectRig(t, w.server.URL("model"))
	require.NoError(t, model.Q.Migrate(t.Context()))
	model.Exec(`create table effects (n int); create table accounts as select generate_series(1, 2) as id, 0 as balance`)
	model.Pool.Close()
	return w
}

func connectRig(t *testing.T, url string) *harness.Rig {
	pool, err := otherschema.NewPool(t.Context(), url)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return harness.NewRigOn(t, pool)
}

// A patient is a database with a service. Its embedded rig is that of an administrator, whose sessions stay open.
type patient struct {
	*harness.Rig
	ward    *ward
	name    string // of the database, and of the service's role
	pooler  *pgbouncer.Pooler
	options rebase.WorkerOptions

	queue    *pgxpool.Pool
	handlers *pgxpool.Pool                   // by default, the queue's pool
	work     func(ctx context.Context) error // by default, an insert with that pool
	worker   *rebase.Worker
	log      *harness.Logbook

	sick            chan struct{} // the handlers wait until it is closed
	began, returned atomic.Int32
	mu              sync.Mutex
	conns           []*watchedConn // those of the queue's pool and of the worker
}

func (w *ward) admit(t *testing.T) *patient {
	p := &patient{ward: w, name: fmt.Sprint("shop", w.beds.Add(1)), sick: make(chan struct{})}
	p.onServer(`create database :db template model`)
	p.onServer(`create role :db login password 'old' in role postgres`)
	p.Rig = connectRig(t, w.server.URL(p.name)+"&pool_min_conns=2")
	p.options = rebase.WorkerOptions{Concurrency: len(callers), PollOnly: true, ShutdownTimeout: 5 * time.Second}
	p.queue = p.connect(p.url(p.name), func(c *pgxpool.Config) { c.ConnConfig.DialFunc = p.dial })
	p.work = func(ctx context.Context) error { return p.exec(ctx, `insert into effects values (1)`) }
	return p
}

// onServer runs statements as the superuser, in another database. :db is the patient's name.
func (p *patient) onServer(sql string) { p.ward.Exec(strings.ReplaceAll(sql, ":db", p.name)) }

func (p *patient) url(role string) string {
	return strings.Replace(p.ward.server.URL(p.name), "postgres@", role+":old@", 1)
}

func (p *patient) connect(url string, configure func(*pgxpool.Config)) *pgxpool.Pool {
	config, err := otherschema.ParseConfig(url)
	require.NoError(p.T, err)
	if configure != nil {
		configure(config)
	}
	pool, err := pgxpool.NewWithConfig(p.T.Context(), config)
	require.NoError(p.T, err)
	p.T.Cleanup(pool.Close)
	return pool
}

// pooled returns a pool whose connections go through PgBouncer, which has two connections to the server.
func (p *patient) pooled(commands ...string) *pgxpool.Pool {
	p.pooler = pgtest.Pooler(p.T, p.connect(p.url(p.name), nil))
	p.command(commands...)
	return p.connect(p.pooler.URL, harness.ExecMode)
}

// command returns the number of rows in the pooler's last reply.
func (p *patient) command(commands ...string) (rows int) {
	for _, command := range commands {
		var err error
		rows, err = p.pooler.Command(p.T.Context(), command)
		require.NoError(p.T, err)
	}
	return rows
}

func (p *patient) exec(ctx context.Context, sql string) error {
	_, err := p.handlers.Exec(ctx, sql, pgx.QueryExecModeSimpleProtocol)
	return err
}

// runs makes the handlers send the statements.
func (p *patient) runs(sql string) {
	p.work = func(ctx context.Context) error { return p.exec(ctx, sql) }
}

// reconnectAfter changes the server, and lets the pools meet that change, as they do when their connections have become
// old. The worker keeps its own connections.
func (p *patient) reconnectAfter(sql, cure string) (heal func()) {
	change := func(sql string) {
		p.onServer(sql)
		p.queue.Reset()
		p.handlers.Reset()
	}
	change(sql)
	return func() { change(cure) }
}

// holding runs the statements in a transaction of the pool, until the returned function is called.
func (p *patient) holding(pool *pgxpool.Pool, sql string) (release func()) {
	tx, err := pool.Begin(p.T.Context())
	require.NoError(p.T, err)
	release = func() { _ = tx.Rollback(context.Background()) } // the second call has no effect
	p.T.Cleanup(release)
	_, err = tx.Exec(p.T.Context(), sql)
	require.NoError(p.T, err)
	return release
}

// callers are the ways in which a job can do its work. One rule judges all of them.
var callers = map[string]func(ctx context.Context, job *rebase.Job, work func(context.Context) (any, error)) error{
	"handler": func(ctx context.Context, _ *rebase.Job, work func(context.Context) (any, error)) error {
		_, err := work(ctx)
		return err
	},
	"step": func(ctx context.Context, job *rebase.Job, work func(context.Context) (any, error)) error {
		_, err := rebase.Step(ctx, job, "work", work)
		return err
	},
	"try": func(ctx context.Context, job *rebase.Job, work func(context.Context) (any, error)) error {
		_, failed, err := rebase.Try(ctx, job, "work", work, nil)
		if failed != nil {
			return failed
		}
		return err
	},
}

// start returns when a job of each caller is about to do its work.
func (p *patient) start() {
	if p.handlers == nil {
		p.handlers = p.queue
	}
	service := harness.NewRigOn(p.T, p.queue)
	p.log = service.Log
	p.worker = service.Worker(&p.options)
	for task, call := range callers {
		p.Enqueue(task, nil)
		p.worker.Register(task, func(ctx context.Context, job *rebase.Job) error {
			defer p.returned.Add(1)
			return call(ctx, job, func(ctx context.Context) (any, error) {
				p.began.Add(1)
				select {
				case <-p.sick:
				case <-ctx.Done():
				}
				return nil, p.work(ctx)
			})
		}, nil)
	}
	service.Start(p.worker)
	p.untilBegun(1)
}

func (p *patient) untilBegun(runs int) {
	p.Until(func() bool { return int(p.began.Load()) >= runs*len(callers) }, "each job has begun run %d", runs)
}

// A watchedConn records when it was last used, as a proxy does that closes idle connections.
type watchedConn struct {
	*net.TCPConn
	used atomic.Pointer[time.Time]
}

func (c *watchedConn) Write(b []byte) (int, error) {
	c.used.Store(new(time.Now()))
	return c.TCPConn.Write(b)
}

func (p *patient) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	c := &watchedConn{TCPConn: conn.(*net.TCPConn)}
	c.used.Store(new(time.Now()))
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conns = append(p.conns, c)
	return c, nil
}

// closeIdle closes the connections that were not used since a time. The worker notices that when it uses them.
func (p *patient) closeIdle(since time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		if c.used.Load().Before(since) {
			_ = c.CloseWrite() // it may be closed
		}
	}
}

// afterHeartbeat returns a time after which the worker has used its connection for results, and no other.
func (p *patient) afterHeartbeat() time.Time {
	since := harness.Ask[time.Time](p.Rig, `select clock_timestamp()`)
	p.RenewUntil(p.worker, func() bool {
		return harness.Ask[bool](p.Rig, `select exists (select from rebase.workers where seen_at > $1)`, since)
	}, "the worker has sent a heartbeat")
	return since
}
