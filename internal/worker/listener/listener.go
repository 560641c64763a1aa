// Package listener wakes a worker when a job becomes pending. It owns the third of the worker's connections.
//
// A NOTIFY in every enqueue would serialise all commits of the cluster, so a transaction that makes a row pending
// checks first whether a worker sleeps (rebase.wake). A sleeping worker holds shared advisory locks on its LISTEN
// connection, one for each bucket of its tasks. The transaction tries to get the exclusive lock, and notifies only if
// it cannot.
//
// No wake-up is lost. Let L be the moment at which a worker has all its locks and falls asleep. Take any transaction
// that makes a row pending for it.
//
//  1. The transaction checks after L: the lock is taken, so it notifies, and its commit delivers the notification.
//  2. It checks before L, and commits before the worker's poll takes its snapshot: the poll finds the row, because it
//     starts at the head of the lane.
//  3. It checks before L, and is still open at that snapshot. It has written the row before it checks, so it has a
//     transaction id. The first poll after L draws an id, which is therefore larger. As long as a transaction with a
//     smaller id is open, the worker polls again, 50, 150, 350 ms … after L. When all of them have ended before the
//     snapshot of a poll, case 2 holds.
//
// So a straggler waits about as long as its own transaction took. From then on, each wake-up marks its task as unread,
// and only a read that begins afterwards removes the mark. The worker begins that read by the end of its next shift,
// whatever other workers do.
//
// A worker that releases its locks relies on no notification. It reads all its tasks in each beat of its shift or, if
// it has left its crew, with each claim. When it takes the locks again, that is a new L. The argument never depends on
// another worker, so it also holds among workers of other releases.
//
// The order on a new connection is: LISTEN, prove that notifications arrive, lock, poll. The proof is a ping over the
// recorder's connection: behind a transaction pooler, or in another database, LISTEN succeeds, but no notification
// arrives. The locks come after the proof, because they would remain on a pooler's connection.
package listener

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/lease"
	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
)

const (
	// Alive is the time after which a statement keeps an idle connection open. It is below idle_session_timeout.
	Alive = 60 * time.Second

	parting         = 200 * time.Millisecond // for each statement with which a worker leaves
	pingPatience    = 10 * time.Second       // until an unanswered ping ends the connection
	proofTime       = 5 * time.Second
	unprovenWait    = time.Minute     // before a connection that proved useless is tried again; it doubles up to 1 h
	failurePatience = 5 * time.Second // before a LISTEN that fails is logged
)

// An unprovenError means that LISTEN succeeded, but this address cannot wake a worker.
type unprovenError string

func (e unprovenError) Error() string { return string(e) }

const (
	errUnproven = unprovenError("no notification arrives: a transaction pooler, or another database (set ListenURL or DATABASE_DIRECT_URL)")
	errShared   = unprovenError("the session's advisory locks are on another connection of the server: a transaction pooler (set ListenURL or DATABASE_DIRECT_URL)")
)

// errSilent means that pings no longer arrive on a connection that had proved itself.
var errSilent = errors.New("pings stopped arriving")

// Config contains what a Listener needs from its worker.
type Config struct {
	Worker       string
	Tasks        []string
	Schema       pg.Schema
	Lease        lease.Lease
	Log          *slog.Logger
	Connect      func(context.Context) (*pgx.Conn, error)
	Connectivity *pg.Connectivity
	Renew        *loop.Timer // the timer of the heartbeats, which also send the pings
	Base         context.Context
	Quit         <-chan struct{}

	Listening func(works bool)  // notifications begin or cease to arrive
	Notified  func(task string) // a job of the task has become pending
	Yielded   func(task string) // the worker on shift has no room for the task
	Limited   func(task string) // the task was paused, or its limits have changed
	Overdue   func(task string) // a job was moved, and has been due for some time
	Cancelled func(id int64)
	Scheduled func() // a schedule has changed
	// Placed receives the size of the crew, the rank of this worker, and one moment by the clocks of the server and of
	// this process.
	Placed func(size, rank int, server, local time.Time)
}

// A Listener belongs to the goroutine that calls Run. Other goroutines can call its exported methods.
type Listener struct {
	Config
	conn    *pgx.Conn
	backend string // the server's process that listens
	proven  bool   // notifications arrive
	crew    crew
	alone   bool      // the role cannot read pg_locks, so the worker joins no crew
	alive   time.Time // the time of the last statement that has checked conn

	mu            sync.Mutex         // guards the fields below; no function of Config is called with it
	order         *order             // the claimer's current order; nil if there is none
	cancel        context.CancelFunc // ends wait; nil outside it
	connections   int                // the number of connections on which a notification has arrived
	listening     bool               // notifications arrive on the latest connection
	failureLogged bool               // the absence of notifications has been logged
	doubted       time.Time          // the last request to read the crew
	crewReads     loop.Spacing       // of these requests
	failingSince  time.Time
	ping          ping
}

// Run keeps a LISTEN connection until Quit is closed.
func (l *Listener) Run() {
	var again pg.Redial
	useless := 0 // connections in a row that proved useless
	for !l.quitting() {
		err := l.serve()
		l.unlisten()
		l.close()
		if l.quitting() {
			return
		}
		if l.noteFailure(err) {
			again.Reset()
			useless = 0
		}
		if _, ok := errors.AsType[unprovenError](err); ok {
			loop.Sleep(min(unprovenWait<<min(useless, 6), time.Hour), l.Quit)
			useless++
			continue
		}
		l.Connectivity.WaitToRedial(&again, l.Quit)
	}
}

func (l *Listener) quitting() bool { return loop.Ended(l.Base, l.Quit) }

// Connection identifies the connection over which notifications arrive. It returns 0 if none arrives.
func (l *Listener) Connection() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.listening {
		return 0
	}
	return l.connections
}

func (l *Listener) close() {
	l.reply(nil, false)
	if l.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), parting)
	defer cancel()
	_ = l.conn.Close(ctx) // the connection is not used again
	l.conn = nil
}

// serve connects, proves the connection and listens until it breaks.
func (l *Listener) serve() error {
	ctx, cancel := context.WithTimeout(l.Base, 10*time.Second)
	defer cancel()
	conn, err := l.Connect(ctx)
	if err != nil {
		return err
	}
	l.conn = conn
	l.proven = false
	l.crew = newCrew(l.Tasks)
	l.backend, err = l.ask(ctx, "listen "+pg.Channel+"; select pg_catalog.pg_backend_pid()")
	if err != nil {
		return err
	}
	if err := l.prove(); err != nil {
		return err
	}
	l.proven = true
	if err := l.settle(ctx); err != nil {
		return err
	}
	l.hears()
	for !l.quitting() {
		if err := l.step(); err != nil {
			return err
		}
	}
	return l.unlock(false, parting)
}

// ask returns the last value of a query.
func (l *Listener) ask(ctx context.Context, sql string) (value string, err error) {
	results, err := l.conn.PgConn().Exec(ctx, l.Schema.SQL(sql)).ReadAll()
	for _, r := range results {
		for _, row := range r.Rows {
			value = string(row[0])
		}
	}
	return value, err
}

// unlisten removes the LISTEN of a connection that has not proved itself. A transaction pooler would keep it on a
// connection of the server that it then gives to other clients. The pooler may send the next statement over another
// one. An open transaction occupies that one, so the next client gets a different one.
func (l *Listener) unlisten() {
	if l.conn == nil || l.proven || l.backend == "" {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for range 5 {
		backend, err := l.ask(ctx, "begin; unlisten "+pg.Channel+"; select pg_catalog.pg_backend_pid()")
		defer func(conn *pgx.Conn) {
			_, _ = conn.PgConn().Exec(ctx, "commit").ReadAll() // if this fails, the pooler closes the connection
			_ = conn.Close(ctx)
		}(l.conn)
		if err != nil || backend == l.backend {
			return
		}
		conn, err := l.Connect(ctx)
		if err != nil {
			return
		}
		l.conn = conn
	}
}

// settle sets time limits after which the server ends the session of a dead or frozen client. Otherwise its locks would
// make every enqueue notify. A pooler would keep these settings, so they come after the proof.
func (l *Listener) settle(ctx context.Context) error {
	_, err := l.conn.PgConn().Exec(ctx, `set tcp_keepalives_idle = 30; set tcp_keepalives_interval = 10; set tcp_keepalives_count = 3;
		set tcp_user_timeout = 30000; set idle_session_timeout = 90000; set lock_timeout = 1000; set statement_timeout = 5000; set search_path = pg_catalog, pg_temp`).ReadAll()
	l.alive = time.Now()
	return err
}

// step carries out an order, or waits for an event.
func (l *Listener) step() error {
	if err := l.obey(); err != nil {
		return err
	}
	now := time.Now()
	until := l.alive.Add(Alive)
	if sent, _, open := l.pingState(); open {
		if now.Sub(sent) > pingPatience {
			return errSilent
		}
		until = loop.Min(until, sent.Add(pingPatience+time.Millisecond))
	}
	stale := l.crewIsStale()
	if now.Before(until) && !stale {
		return l.wait(until.Sub(now))
	}
	if stale || l.crew.joined {
		return l.readCrew(l.limit())
	}
	l.alive = now
	return l.exec("-- rebase: alive", l.limit())
}

// limit returns the time limit of a statement. It is longer than the lock_timeout.
func (l *Listener) limit() time.Duration { return max(l.Lease.Round(), 2*time.Second) }

// exec runs a statement and ignores its result.
func (l *Listener) exec(sql string, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(l.Base, limit)
	defer cancel()
	_, err := l.ask(ctx, sql)
	return err
}

// wait waits until a notification arrives, d has passed, or Poke is called. After a wait that was interrupted, pgx
// leaves the connection usable.
func (l *Listener) wait(d time.Duration) error {
	ctx, cancel := context.WithTimeout(l.Base, d)
	defer cancel()
	l.mu.Lock()
	if l.order != nil || l.quitting() { // Poke may have been called before this wait
		l.mu.Unlock()
		return nil
	}
	l.cancel = cancel
	l.mu.Unlock()
	n, err := l.conn.WaitForNotification(ctx)
	l.mu.Lock()
	l.cancel = nil
	l.mu.Unlock()
	if err == nil {
		if n != nil { // nil if the user's connection handles notifications itself; it then fails the proof
			l.heard(n.Payload)
		}
		return nil
	}
	if ctx.Err() != nil && !l.conn.IsClosed() {
		return nil
	}
	return err
}

// Poke ends a wait, so that the listener checks for an order, a ping or the end of the worker.
func (l *Listener) Poke() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pokeLocked()
}

func (l *Listener) pokeLocked() {
	if l.cancel != nil {
		l.cancel()
	}
}

// heard handles a notification. It ignores unknown ones, because every client of the database can send notifications.
func (l *Listener) heard(payload string) {
	kind, rest, _ := strings.Cut(payload, ":")
	switch kind {
	case "t":
		l.Notified(rest)
	case "l":
		l.Limited(rest)
	case "o":
		l.Overdue(rest)
	case "y":
		l.Yielded(rest)
	case "m":
		l.listed(rest)
	case "c":
		if id, err := strconv.ParseInt(rest, 10, 64); err == nil {
			l.Cancelled(id)
		}
	case "p":
		l.pinged(rest)
	case "s":
		l.Scheduled()
	}
}

// hears records that notifications arrive.
func (l *Listener) hears() {
	l.mu.Lock()
	said := l.failureLogged
	l.listening = true
	l.failureLogged = false
	l.connections++
	l.mu.Unlock()
	l.Listening(true)
	if said {
		l.Log.Info("rebase: LISTEN works again", "worker", l.Worker)
	}
}

// noteFailure records that notifications do not arrive. Each change is logged once. It reports whether notifications
// had arrived until now.
func (l *Listener) noteFailure(err error) (heard bool) {
	_, useless := errors.AsType[unprovenError](err)
	away := l.Connectivity.Results.Away()
	l.mu.Lock()
	heard = l.listening
	if l.listening || l.failingSince.IsZero() {
		l.failingSince = time.Now()
	}
	// A connection that broke is usually replaced within a moment, and an outage of the database has its own message.
	lasting := useless || time.Since(l.failingSince) > failurePatience
	say := lasting && !l.failureLogged && !away
	l.listening = false
	l.failureLogged = l.failureLogged || say
	l.ping = ping{}
	l.mu.Unlock()
	l.Listening(false)
	if say {
		l.Log.Warn("rebase: LISTEN does not work; polling", "error", err, "worker", l.Worker)
	}
	return heard
}
