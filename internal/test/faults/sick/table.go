package sick

// The table of guarantee 4: the errors that handlers meet, and how each is judged.

import (
	"cmp"
	"fmt"
	"net"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/outage"
)

// A route is the way from the handlers to the server.
type route string

const (
	direct route = "direct"
	pooled route = "PgBouncer"
)

// The verdicts on errors that prove no refusal.
const (
	doubtful outage.Refusal = "free only if the worker's own connection also broke"
	used     outage.Refusal = "an attempt is used"
)

// A result is a verdict, with a regular expression for the error's text and SQLSTATE.
type result struct {
	verdict outage.Refusal
	text    string
}

// dropped is the result of each error that ends a session of lib/pq. If the driver has written to the closed socket, it
// can also get the reset.
var dropped = result{doubtful, "bad connection|connection reset|broken pipe"}

type row struct {
	name        string
	only        route // if empty, both
	ownDatabase bool
	before      string // the superuser's statements, which precede all connections
	fail        func(*scene) error
	want        result
	libPQ       result // if it differs
}

const newPassword = `alter role :name password 'new'`

var table = []row{
	// The server would refuse any job.
	{name: "nothing listens on the port", fail: closedPort, only: direct,
		want: result{outage.NoConnect, "refused"}, libPQ: result{doubtful, "dial tcp.*refused"}},
	{name: "the socket is missing", fail: missingSocket, only: direct,
		want: result{outage.NoConnect, "dial unix"}, libPQ: result{doubtful, "dial unix"}},
	{name: "a rotated password", before: newPassword, fail: (*scene).connect, only: direct,
		want: result{outage.NoConnect, "28P01"}, libPQ: result{used, "28P01"}},
	{name: "an expired password", before: `alter role :name valid until '2000-01-01'`, fail: (*scene).connect, only: direct,
		want: result{outage.NoConnect, "28P01"}, libPQ: result{used, "28P01"}},
	{name: "a rotated password of the handlers' own role", before: `create role :name_other login password 'new'`,
		fail: connectsWith(":old@", "_other:old@"), only: direct,
		want: result{outage.NoConnect, "28P01"}, libPQ: result{used, "28P01"}},
	{name: "no connections are allowed", ownDatabase: true, before: `alter database :name allow_connections false`,
		fail: (*scene).connect, only: direct,
		want: result{outage.NoConnect, "55000"}, libPQ: result{used, "55000"}},
	{name: "the connection limit", before: `alter role :name connection limit 0`, fail: (*scene).connect, only: direct,
		want: result{outage.NoConnection, "53300"}},
	{name: "a closed pool", fail: closedPool, only: direct, want: result{outage.ClosedPool, "closed"}},
	{name: "read-only sessions", before: `alter role :name set default_transaction_read_only = on`, fail: sends(`create table :name ()`),
		want: result{outage.ReadOnly, "25006"}},
	{name: "no space for a table", fail: raises("53100", `could not extend file "base/5/16384": No space left on device`),
		want: result{outage.NoSpace, "53100"}},
	{name: "the session is terminated", fail: sends(`select pg_terminate_backend(pg_backend_pid())`),
		want: result{outage.SessionEnded, "57P01"}, libPQ: dropped},
	{name: "the session was idle for too long", fail: idlesAfter(`set idle_session_timeout = 1`), only: direct,
		want: result{outage.SessionEnded, "57P05"}, libPQ: dropped},

	// PgBouncer would refuse any job.
	{name: "the connection to the server breaks", fail: cut, only: pooled,
		want: result{outage.SessionEnded, "server conn crashed"}, libPQ: dropped},
	{name: "an administrator kills the clients", only: pooled,
		fail: func(s *scene) error { return s.interrupt(func() { s.command("kill postgres") }) },
		want: result{outage.SessionEnded, "database removed"}, libPQ: dropped},
	{name: "no server connection within query_wait_timeout", fail: waitsUntil("query_wait_timeout"), only: pooled,
		want: result{outage.NoConnection, "query_wait_timeout"}, libPQ: dropped},
	{name: "no server connection within query_timeout", fail: waitsUntil("query_timeout"), only: pooled,
		want: result{outage.NoConnection, "query_timeout"}, libPQ: dropped},
	{name: "too many clients", fail: connectsAfter("set max_client_conn = 1"), only: pooled,
		want: result{outage.NoConnection, "max_client_conn"}},
	{name: "the database is disabled", fail: connectsAfter("disable postgres"), only: pooled,
		want: result{outage.NoConnect, "is disabled"}},
	{name: "a rotated password", fail: poolerLogsInAfter(func(s *scene) { s.administer(newPassword) }), only: pooled,
		want: result{outage.NoConnect, "server_login_retry|28P01"}, libPQ: dropped},
	{name: "the server is down", fail: poolerLogsInAfter(func(s *scene) { s.link.Refuse(true) }), only: pooled,
		want: result{outage.NoConnect, "server_login_retry"}, libPQ: dropped},

	// The error does not show that any other job would fail.
	{name: "the connection breaks", fail: cut, only: direct, want: result{doubtful, "EOF|reset|bad connection"}},
	{name: "another database refuses the connection", fail: connectsWith("/postgres?", "/missing?"), only: direct,
		want: result{doubtful, "3D000"}, libPQ: result{used, "3D000"}},
	{name: "the query exceeds query_timeout", only: pooled,
		fail: func(s *scene) error { return s.interrupt(func() { s.command("set query_timeout = '0.01'") }) },
		want: result{doubtful, "query timeout"}, libPQ: dropped},
	{name: "the transaction was idle for too long", fail: idlesAfter(`begin; set local idle_in_transaction_session_timeout = 1`), only: direct,
		want: result{used, "25P03"}, libPQ: dropped},
	{name: "a slow query", fail: sends(`set local statement_timeout = 10; select pg_sleep(60)`), want: result{used, "57014"}},
	{name: "a lock, with lock_timeout", fail: meetsLock("lock_timeout"), want: result{used, "55P03"}},
	{name: "a lock, with statement_timeout", fail: meetsLock("statement_timeout"), only: direct, want: result{used, "57014"}},
	{name: "a serialization failure", fail: conflicts, only: direct, want: result{used, "40001"}},
	{name: "a deadlock", fail: deadlocks, only: direct, want: result{used, "40P01"}},
	{name: "a write to a replica", fail: writesToReplica, want: result{doubtful, "25006"}}, // or to a former primary
	{name: "a temporary file fills the disk", only: direct, want: result{used, "53100"},
		fail: raises("53100", `could not write to file "base/pgsql_tmp/pgsql_tmp71.0": No space left on device`)},
	{name: "a query fills the shared memory", only: direct, want: result{used, "53100"},
		fail: raises("53100", `could not resize shared memory segment "/PostgreSQL.17" to 8388608 bytes: No space left on device`)},
	{name: "too many locks", fail: raises("53200", "out of shared memory"), only: direct, want: result{used, "53200"}},
}

func sends(statements string) func(*scene) error {
	return func(s *scene) error { return s.session()(s.expand(statements)) }
}

func raises(code, message string) func(*scene) error {
	return sends(fmt.Sprintf(`do $$ begin raise '%s' using errcode = '%s'; end $$`, message, code))
}

// connectsWith gives the handlers another address than the queue has.
func connectsWith(part, replacement string) func(*scene) error {
	return func(s *scene) error {
		s.url = strings.Replace(s.url, part, replacement, 1)
		return s.connect()
	}
}

func connectsAfter(command string) func(*scene) error {
	return func(s *scene) error {
		s.command(command)
		return s.connect()
	}
}

// closedPort uses the local port of an open connection, because another test could listen on a port that is free.
func closedPort(s *scene) error {
	conn, err := net.Dial("tcp", s.link.Addr())
	require.NoError(s.t, err)
	defer conn.Close()
	s.url = strings.Replace(s.url, s.link.Addr(), conn.LocalAddr().String(), 1)
	s.judge.Pool = newPool(s.t, s.url)
	return s.connect()
}

func missingSocket(s *scene) error {
	s.url = "postgres:///postgres?port=5432&host=" + s.server.SocketDir() + "/missing"
	s.judge.Pool = newPool(s.t, s.url)
	return s.connect()
}

func closedPool(s *scene) error {
	db := s.driver.open(s.ctx, s.t, s.url)
	db.close()
	_, err := db.acquire()
	return err
}

func cut(s *scene) error { return s.interrupt(s.link.Cut) }

// idlesAfter bypasses the link, which could reset the connection before the session has read its last error.
func idlesAfter(statements string) func(*scene) error {
	return func(s *scene) error {
		s.url = strings.Replace(s.url, s.link.Addr(), fmt.Sprint("127.0.0.1:", s.server.Port()), 1)
		send := s.session(statements)
		s.untilSessions(0, "true")
		return send(`select`)
	}
}

// waitsUntil lets a query wait for one of the pooler's two connections until the setting ends the wait.
func waitsUntil(setting string) func(*scene) error {
	return func(s *scene) error {
		send := s.session()
		if setting == "query_timeout" { // it would also end the transactions that hold the connections
			s.command("pause")
		} else {
			s.session(`begin`)
			s.session(`begin`)
		}
		s.command("set " + setting + " = '0.01'")
		return send(`select $1::int`, 1)
	}
}

// poolerLogsInAfter makes the pooler log in again after a change. A client that causes the login can wait until its
// time limit, so the result is that of the first client that does not.
func poolerLogsInAfter(change func(*scene)) func(*scene) error {
	return func(s *scene) (err error) {
		change(s)
		s.command("pause", "resume", "set query_wait_timeout = '0.1'") // a pause closes the connections to the server
		s.admin.Until(func() bool {
			err = s.session()(`select $1::int`, 1)
			return !strings.Contains(fmt.Sprint(err), "query_wait_timeout")
		}, "the pooler reports its failed login")
		return err
	}
}

func meetsLock(setting string) func(*scene) error {
	return func(s *scene) error {
		s.session(`begin`, lock(1))
		return sends(`set local ` + setting + ` = 10; ` + lock(1))(s)
	}
}

func lock(n int) string {
	return fmt.Sprintf(`select pg_advisory_xact_lock(current_user::regrole::int, %d)`, n)
}

func writesToReplica(s *scene) error {
	require.NoError(s.t, s.judge.Pool.Ping(s.ctx)) // a slow connect must not use up the time of the probe
	return sends(`set transaction read only; create table :name ()`)(s)
}

func conflicts(s *scene) error {
	const change = `update :name set n = n + 1`
	s.administer(`create table :name as select 1 as n`)
	send := s.session(`begin isolation level repeatable read; select from :name`)
	s.administer(change)
	return send(s.expand(change))
}

// deadlocks returns the error of the session that the server has chosen.
func deadlocks(s *scene) error {
	first := s.session(`begin`, lock(1))
	second := s.session(`begin`, lock(2))
	result := make(chan error, 1)
	go func() { result <- first(lock(2)) }()
	err := second(lock(1))
	return cmp.Or(err, <-result)
}
