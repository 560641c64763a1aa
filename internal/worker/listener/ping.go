package listener

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A ping is a notification that a worker sends to itself. The recorder sends it over its own connection, with the
// heartbeats. Its arrival proves that the LISTEN connection works, at the start and as long as the connection is used.
type ping struct {
	nonce   string    // the nonce of the last ping that was requested
	sending string    // the nonce of the ping that is on its way to the server
	sent    time.Time // when that ping was committed; zero if it has not been
	seen    string    // the nonce of the worker's last ping that arrived
	other   time.Time // when the last ping of another worker arrived
	again   time.Time // the earliest time for the next ping, after the server rejected one
}

// ownPing is the longest time for which the pings of other workers replace a worker's own.
const ownPing = 10 * time.Minute

func newNonce() string { return fmt.Sprintf("%016x", rand.Uint64()) }

// open reports whether the worker waits for its last ping.
func (p *ping) open() bool { return !p.sent.IsZero() && p.seen != p.nonce }

func (l *Listener) pingState() (sent time.Time, seen string, open bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ping.sent, l.ping.seen, l.ping.open()
}

// prove waits for a ping that the recorder sends over its own connection.
func (l *Listener) prove() error {
	nonce := newNonce()
	l.mu.Lock()
	l.ping = ping{nonce: nonce}
	l.mu.Unlock()
	l.Renew.Now()
	for {
		l.reply(nil, false) // orders for the previous connection
		sent, seen, _ := l.pingState()
		if seen == nonce {
			return nil
		}
		wait := proofTime
		if !sent.IsZero() {
			if wait = time.Until(sent.Add(proofTime)); wait <= 0 {
				return errUnproven
			}
		}
		if err := l.wait(wait); err != nil {
			return err
		}
		if l.quitting() {
			return context.Canceled
		}
	}
}

// pinged records the arrival of a ping. Every worker of a database receives the pings of all workers. Only its own ping
// answers an open one. While the pings of others arrive, a worker sends none, because they prove the same. Otherwise
// the number of notifications would grow with the square of the number of workers.
func (l *Listener) pinged(nonce string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if nonce == l.ping.nonce {
		l.ping.seen = nonce
	} else {
		l.ping.other = time.Now()
	}
}

const pingSQL = `select pg_notify('` + pg.Channel + `', 'p:' || $1::text)`

// Statements returns the ping that a heartbeat also sends while there is a LISTEN connection, unless another worker's
// ping has arrived since the last renewal. held means that a ping is due, but must wait because the server rejected the
// last one.
func (l *Listener) Statements() (st []pg.Statement, held bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := &l.ping
	now := time.Now()
	p.sending = ""
	failedBefore := !l.listening && !p.sent.IsZero()
	if p.nonce == "" || p.open() || failedBefore { // the time to wait for an open ping must not start again
		return nil, false
	}
	if !p.sent.IsZero() && now.Sub(p.other) < l.Lease.Period() && now.Sub(p.sent) < ownPing {
		return nil, false
	}
	if now.Before(p.again) {
		return nil, true
	}
	if !p.sent.IsZero() {
		p.nonce = newNonce()
		p.sent = time.Time{}
	}
	p.sending = p.nonce
	return []pg.Statement{{SQL: pingSQL, Args: []any{p.nonce}}}, false
}

// Sent records the time from which the ping is expected. If the server has rejected it, the ping is postponed to the
// next regular renewal, because each attempt can take as long as lock_timeout. If a new connection waits for the ping
// as its proof, the next renewal is earlier.
func (l *Listener) Sent(rejected bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := &l.ping
	if p.sending == "" || p.nonce != p.sending {
		return
	}
	now := time.Now()
	wait := l.Lease.Period()
	if !rejected {
		p.sent = now
		l.pokeLocked()
		return
	}
	if !l.listening {
		wait = min(wait, proofTime)
		l.Renew.By(now.Add(wait))
	}
	p.again = now.Add(wait / 2)
}
