// Package outage judges the errors of handlers, steps and tries by the rule of guarantee 4: a failure uses no attempt if
// the database would refuse any job. A failure that stops only this job's work uses one.
//
// Some errors prove such an outage (Judge.Refusal). Others have both kinds of causes (Judge.MayBeCut): "conn closed"
// also follows a query that exceeded the handler's own time limit. These count as an outage only if the worker's own
// connection has also broken, which the caller must check.
//
// The errors come from the user's driver and pooler. Package internal/test/faults/sick produces them with each of these.
//
// # Errors that the guarantee does not list
//
// These failures are free:
//   - The password of the queue's database has changed.
//   - PgBouncer cannot log in, loses its connection to the server, or shuts down.
//   - The application has closed its pool.
//
// These are judged as a broken connection:
//   - ErrLeaseLost from CompleteTx
//   - a write to a replica while the queue's pool can write, or a failed connect of pgx to another database
//   - PgBouncer's time limit for a running query or transaction
//   - a failed connect of lib/pq to the queue's server, and driver.ErrBadConn, with which lib/pq replaces each error
//     that ends an open session
//
// A refused login of lib/pq and an error of BeforeConnect use an attempt. Some errors, such as a full disk, do not name
// their database, so they are also free if they come from another one.
//
// If a broken connection undoes a step, the run is free. There are two exceptions, and both require that the handler
// returns that error. If the user has set IsInfrastructure, that function judges the error. If the job has already had
// a setback, and this run has stored no step, the error is judged like any other broken connection.
//
// If the network drops connections silently, the worker needs some seconds to notice, and a Try that times out before
// then uses a try. If a proxy closes connections that are idle for 30 s or less, the worker assumes an outage, and
// timeouts use no attempt.
package outage

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A Judge judges the errors of one worker. Its methods are safe for concurrent use. They call methods of the user's
// errors, which can panic.
type Judge struct {
	Pool       *pgxpool.Pool    // the queue's pool, or nil
	NoProbe    bool             // the judge must not query the pool
	IsNodeDown func(error) bool // reports whether a node of the queue's cluster cannot be reached; it may be nil
	LeaseLost  error            // the error of CompleteTx on a server that is no longer the leader

	mu       sync.Mutex // guards the following fields
	logged   map[Refusal]time.Time
	readOnly time.Time // when a session of the queue's pool was last found read-only
}

// A Refusal is a state in which the database serves no job. Its text is for the log.
type Refusal string

const (
	NoRefusal    Refusal = ""
	NoConnect    Refusal = "connecting fails; check the server, its pooler and the password"
	NoConnection Refusal = "the server or its pooler has no free connection"
	NoSpace      Refusal = "the disk is full"
	ReadOnly     Refusal = "the sessions are read-only; check the disk, the quota and default_transaction_read_only"
	SessionEnded Refusal = "the server has ended a session"
	ClosedPool   Refusal = "the application has closed its pool"
)

// Refusal returns the state of the database that err proves, or NoRefusal. It can take 2 s to probe the pool.
func (j *Judge) Refusal(ctx context.Context, err error) Refusal {
	if refusal := poolerRefusal(err); refusal != NoRefusal {
		return refusal
	}
	code := pg.SQLState(err)
	switch {
	case pg.LacksConnection(err):
		return NoConnection
	case j.isOwnConnect(err), j.IsNodeDown != nil && j.IsNodeDown(err):
		return NoConnect
	case pg.IsDiskFull(err):
		return NoSpace
	case code == "25006" && j.isReadOnly(ctx): // also the error of a handler that writes to a replica by mistake
		return ReadOnly
	case strings.HasPrefix(code, "57P0"):
		return SessionEnded
	case isClosedPool(err):
		return ClosedPool
	}
	return NoRefusal
}

// isOwnConnect reports whether err is a failed connect to the queue's database. A pooler has another address, and a
// second pool or BeforeConnect can have another user.
func (j *Judge) isOwnConnect(err error) bool {
	e, ok := errors.AsType[*pgconn.ConnectError](err)
	if !ok || e.Config == nil || j.Pool == nil {
		return false
	}
	own := j.Pool.Config().ConnConfig
	related := e.Config.Host == own.Host || e.Config.User == own.User
	return related && e.Config.Database == own.Database
}

// isReadOnly reports whether the queue's pool cannot write. The worker's own rounds do not show that, because they begin
// with "read write". A pool that does not answer cannot write either, unless it is only exhausted.
func (j *Judge) isReadOnly(ctx context.Context) bool {
	if j.NoProbe || j.Pool == nil {
		return false
	}
	// The server may have recovered since the handler's error. A setting of the role or the database also reaches only
	// new sessions, so the pool can have both kinds.
	if j.sawReadOnly() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var setting string
	if err := j.Pool.QueryRow(ctx, `show transaction_read_only`, pgx.QueryExecModeExec).Scan(&setting); err != nil {
		stat := j.Pool.Stat()
		return stat.AcquiredConns() < stat.MaxConns()
	}
	if setting == "on" {
		j.noteReadOnly()
	}
	return setting == "on"
}

// remembered is the time for which a refusal is not logged again, and for which a read-only session is evidence.
const remembered = 15 * time.Minute

// IsNews reports whether the cause must be logged, and records that it is.
func (j *Judge) IsNews(cause Refusal) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if time.Since(j.logged[cause]) < remembered {
		return false
	}
	if j.logged == nil {
		j.logged = map[Refusal]time.Time{}
	}
	j.logged[cause] = time.Now()
	return true
}

func (j *Judge) noteReadOnly() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.readOnly = time.Now()
}

func (j *Judge) sawReadOnly() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return time.Since(j.readOnly) < remembered
}

// isClosedPool reports whether err contains puddle.ErrClosedPool or the same error of database/sql. Neither pgxpool nor
// database/sql exports its error, so it compares the text. An error whose methods panic is not a closed pool.
//
// Only the innermost errors are asked for their text. The text of a wrapper repeats all texts inside it, so a chain of
// errors.Join would take cubic time.
func isClosedPool(err error) bool {
	defer func() { _ = recover() }()
	switch e := err.(type) {
	case nil:
		return false
	case interface{ Unwrap() error }:
		return isClosedPool(e.Unwrap())
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), isClosedPool)
	}
	text := err.Error()
	return text == "closed pool" || text == "sql: database is closed"
}
