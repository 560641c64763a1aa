package sick

// The surroundings of table.go. Each row has its own role, and its own PgBouncer if it needs one. Most rows share a
// database, because a new one costs more than the rest of a row.

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgbouncer"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/outage"
)

// Server starts a server that asks all roles except the superuser for a password. Its synchronous standby is absent,
// which affects only sessions that ask for it.
func Server(t *testing.T) *pgserver.Server {
	server := pgtest.Server(t, pgserver.Config{Settings: map[string]string{
		"synchronous_standby_names": "absent", "shared_buffers": "32MB", "deadlock_timeout": "20ms",
	}})
	admin := newPool(t, server.URL("postgres"))
	_, err := admin.Exec(t.Context(), `do $$ begin execute format($f$copy (values ('local all all trust'),
		('host all postgres 127.0.0.1/32 trust'), ('host all all 127.0.0.1/32 password')) to %L$f$, current_setting('hba_file')); end $$`)
	require.NoError(t, err)
	admin.Close()
	require.NoError(t, server.Restart("fast"))
	return server
}

// Run adds the table to t, as parallel subtests. The server must come from Server.
func Run(t *testing.T, server *pgserver.Server, d Driver) {
	admin := newPool(t, server.URL("postgres"))
	for _, row := range table {
		for _, via := range []route{direct, pooled} {
			if cmp.Or(row.only, via) != via {
				continue
			}
			t.Run(fmt.Sprintf("%s, %s: %s", d.name, via, row.name), func(t *testing.T) {
				t.Parallel()
				ctx, cancel := context.WithTimeout(context.Background(), 2*harness.Patience)
				t.Cleanup(cancel)
				s := &scene{t: t, ctx: ctx, driver: d, server: server, admin: harness.NewRigOn(t, admin)}
				s.prepare(row, via)
				s.check(row)
			})
		}
	}
}

// A scene is the surroundings of one row, for one driver and one route.
type scene struct {
	t      *testing.T
	ctx    context.Context
	driver Driver
	server *pgserver.Server
	admin  *harness.Rig

	name   string          // of the role; it replaces :name in statements
	url    string          // the handlers' address
	link   *faultnet.Proxy // in front of the server
	pooler *pgbouncer.Pooler
	judge  *outage.Judge
}

var scenes atomic.Int32

func (s *scene) prepare(row row, via route) {
	s.name = fmt.Sprint("scene", scenes.Add(1))
	s.administer(`create role :name login password 'old' in role postgres`)
	database := "postgres"
	if row.ownDatabase {
		database = s.name
		s.administer(`create database :name`)
	}
	if row.before != "" {
		s.administer(row.before)
	}
	link, err := faultnet.Listen(fmt.Sprint("127.0.0.1:", s.server.Port()))
	require.NoError(s.t, err)
	s.t.Cleanup(link.Close)
	s.link = link
	s.url = s.link.URL(strings.Replace(s.server.URL(database), "postgres@", s.name+":old@", 1))
	if via == pooled {
		s.pooler = pgtest.Pooler(s.t, newPool(s.t, s.url))
		s.url = s.pooler.URL
	}
	s.judge = &outage.Judge{Pool: newPool(s.t, s.url)}
}

func (s *scene) check(row row) {
	err := row.fail(s)
	require.Error(s.t, err)
	require.NoError(s.t, s.ctx.Err())
	want := row.want
	if s.driver == LibPQ {
		want = cmp.Or(row.libPQ, want)
	}
	got := s.judge.Refusal(s.ctx, fmt.Errorf("charge: %w", err))
	if got == outage.NoRefusal {
		got = used
		if s.judge.MayBeCut(err) {
			got = doubtful
		}
	}
	require.Regexp(s.t, want.text, fmt.Sprint(err, " ", pg.SQLState(err)))
	require.Equal(s.t, want.verdict, got, "%v", err)
}

func (s *scene) expand(statement string) string {
	return strings.ReplaceAll(statement, ":name", s.name)
}

// administer runs statements as the superuser.
func (s *scene) administer(statements string) { s.admin.Exec(s.expand(statements)) }

func (s *scene) command(commands ...string) {
	for _, command := range commands {
		_, err := s.pooler.Command(s.ctx, command)
		require.NoError(s.t, err)
	}
}

// connect returns the error of a new connection.
func (s *scene) connect() error {
	_, err := s.driver.open(s.ctx, s.t, s.url).acquire()
	return err
}

// session returns a new session that has run the statements.
func (s *scene) session(statements ...string) session {
	send, err := s.driver.open(s.ctx, s.t, s.url).acquire()
	require.NoError(s.t, err)
	for _, statement := range statements {
		require.NoError(s.t, send(s.expand(statement)))
	}
	return send
}

// interrupt calls f while the server runs a query, and returns the query's error.
func (s *scene) interrupt(f func()) error {
	send := s.session()
	result := make(chan error, 1)
	go func() { result <- send(`select pg_sleep($1)`, 60) }()
	s.untilSessions(1, `wait_event = 'PgSleep'`)
	f()
	return <-result
}

func (s *scene) untilSessions(n int, where string) {
	s.admin.Until(func() bool {
		return harness.Ask[int](s.admin, `select count(*) from pg_stat_activity where usename = $1 and `+where, s.name) == n
	}, "the role has %d sessions where %s", n, where)
}
