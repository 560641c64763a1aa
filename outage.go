package rebase

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"net"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// This file has the rule of guarantee 4, for handlers, steps and tries: a failure uses no attempt if the database would
// refuse any job. A failure that stops only this job's work uses one.
//
// Some errors prove such an outage (isOutage). Others have both kinds of causes (mayBeOutage): "conn closed" also
// follows a query that exceeded the handler's own time limit. These count as an outage only if the worker's own
// connection has also broken.

// maxSetbacks is the number of setbacks that use no attempt, until the job succeeds or is snoozed.
const maxSetbacks = 25

// isOutage reports whether err alone makes the failure a setback. If the user's IsInfrastructure panics, the default
// applies.
func (r *run) isOutage(a *dispatch.Attempt, err error) (is bool) {
	if a.UsedSetbacks() >= maxSetbacks {
		return false
	}
	if r.w.opts.defaultInfrastructure {
		return r.isRefusal(err)
	}
	defer r.guard("IsInfrastructure", func() { is = r.isRefusal(err) })
	return r.w.opts.IsInfrastructure(err)
}

// mayBeOutage reports whether the failure is a setback if the worker's own connection has also broken. A failover can
// also lose the commit of CompleteTx.
func (r *run) mayBeOutage(a *dispatch.Attempt, err error) bool {
	if a.UsedSetbacks() >= maxSetbacks || !r.w.opts.defaultInfrastructure {
		return false
	}
	return err == dispatch.ErrNotCommitted || isCut(err)
}

// A refusal is a state in which the database serves no job. Its text is for the log.
type refusal string

const (
	noRefusal    refusal = ""
	noConnect    refusal = "connecting fails; check the server, its pooler and the password"
	noConnection refusal = "the server or its pooler has no free connection"
	noSpace      refusal = "the disk is full"
	readOnly     refusal = "the sessions are read-only; check the disk, the quota and default_transaction_read_only"
	sessionEnded refusal = "the server has ended a session"
	closedPool   refusal = "the application has closed its pool"
)

// isRefusal is the default of WorkerOptions.IsInfrastructure. It also logs the cause.
func (r *run) isRefusal(err error) bool {
	cause := r.refusalOf(err)
	if cause == noRefusal {
		return false
	}
	logged := r.connectivity.Results.Away() || r.connectivity.Claims.Away() // as a failure of the worker's own connection
	if !logged && r.refusals.isNews(cause) {
		r.log.Warn("rebase: handlers cannot use the database; their jobs will run again, and lose no attempt",
			"cause", string(cause), "error", payload.Storable(payload.ErrorText(err), 500), "worker", r.id)
	}
	return true
}

func (r *run) refusalOf(err error) refusal {
	code := pg.SQLState(err)
	switch {
	case pg.IsOutOfConnections(err):
		return noConnection
	case r.w.q.isOwnConnect(err), r.w.q.isNodeDown(err), pg.IsPoolerLogin(err):
		return noConnect
	case pg.IsDiskFull(err):
		return noSpace
	case code == "25006" && r.isReadOnly(): // also the error of a handler that writes to a replica by mistake
		return readOnly
	case strings.HasPrefix(code, "57P0"):
		return sessionEnded
	case isClosedPool(err):
		return closedPool
	}
	return noRefusal
}

// isOwnConnect reports whether err is a failed connect to the queue's database. A pooler has another address, and a
// second pool or BeforeConnect can have another user.
func (q *Queue) isOwnConnect(err error) bool {
	e, ok := errors.AsType[*pgconn.ConnectError](err)
	if !ok || e.Config == nil || q.pool.Pool == nil {
		return false
	}
	own := q.pool.Pool.Config().ConnConfig
	related := e.Config.Host == own.Host || e.Config.User == own.User
	return related && e.Config.Database == own.Database
}

// isReadOnly reports whether the queue's pool cannot write. The worker's own rounds do not show that, because they begin
// with "read write". A pool that does not answer cannot write either, unless it is only exhausted.
func (r *run) isReadOnly() bool {
	if r.tx != nil { // package rebasetest does not use the pool
		return false
	}
	// The server may have recovered since the handler's error. A setting of the role or the database also reaches only
	// new sessions, so the pool can have both kinds.
	if r.refusals.sawReadOnly() {
		return true
	}
	ctx, cancel := context.WithTimeout(r.base, 2*time.Second)
	defer cancel()
	var setting string
	if err := r.w.q.pool.Pool.QueryRow(ctx, `show transaction_read_only`, pgx.QueryExecModeExec).Scan(&setting); err != nil {
		stat := r.w.q.pool.Pool.Stat()
		return stat.AcquiredConns() < stat.MaxConns()
	}
	if setting == "on" {
		r.refusals.noteReadOnly()
	}
	return setting == "on"
}

// refusals records what a worker has seen of the database's refusals. Its zero value is ready.
type refusals struct {
	mu       sync.Mutex // guards the following fields
	logged   map[refusal]time.Time
	readOnly time.Time // when a session of the queue's pool was last found read-only
}

// remembered is the time for which a refusal is not logged again, and for which a read-only session is evidence.
const remembered = 15 * time.Minute

// isNews reports whether the cause must be logged, and records that it is.
func (s *refusals) isNews(cause refusal) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.logged[cause]) < remembered {
		return false
	}
	if s.logged == nil {
		s.logged = map[refusal]time.Time{}
	}
	s.logged[cause] = time.Now()
	return true
}

func (s *refusals) noteReadOnly() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readOnly = time.Now()
}

func (s *refusals) sawReadOnly() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.readOnly) < remembered
}

// isCut reports whether err can be the result of a broken connection to the database. CompleteTx returns ErrLeaseLost
// on a server that is no longer the leader. A deadline may be that of a query, or of a wait for a connection of the
// pool. The errors of HTTP clients are excluded: they contain the request.
func isCut(err error) bool {
	if _, isHTTP := errors.AsType[*url.Error](err); isHTTP {
		return false
	}
	if _, isConnect := errors.AsType[*pgconn.ConnectError](err); isConnect {
		return true
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op != "dial" {
		return true
	}
	for _, cut := range []error{pgconn.ErrConnClosed, ErrLeaseLost, io.ErrUnexpectedEOF, io.EOF, driver.ErrBadConn, context.DeadlineExceeded} {
		if errors.Is(err, cut) {
			return true
		}
	}
	code := pg.SQLState(err)
	return code != "26000" && pg.IsOutage(code)
}

// isClosedPool reports whether err contains puddle.ErrClosedPool or the same error of database/sql. Neither pgxpool nor
// database/sql exports its error, so it compares the text. An error whose methods panic is not a closed pool.
func isClosedPool(err error) (is bool) {
	defer func() { _ = recover() }()
	eachError(err, func(err error) {
		text := err.Error()
		is = is || text == "closed pool" || text == "sql: database is closed"
	})
	return is
}
