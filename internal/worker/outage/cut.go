package outage

import (
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"net"
	"net/url"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase/internal/pg"
)

// This file has the errors that an outage can cause, but that do not prove one. The errors of HTTP clients are never
// among them, although they wrap the same errors of the network.

// MayBeCut reports whether err, which must not be nil, counts as an outage if the worker's own connection has also broken.
func (j *Judge) MayBeCut(err error) bool {
	if isHTTP(err) {
		return false
	}
	return IsCut(err) || errors.Is(err, j.LeaseLost) || j.isOwnDial(err)
}

// IsCut reports whether err can be the result of a broken connection to a database. A deadline may be that of a query,
// or of a wait for a connection of the pool. lib/pq turns each error that ends a session into driver.ErrBadConn.
func IsCut(err error) bool {
	if isHTTP(err) {
		return false
	}
	if _, isConnect := errors.AsType[*pgconn.ConnectError](err); isConnect {
		return true
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op != "dial" {
		return true
	}
	for _, cut := range []error{pgconn.ErrConnClosed, io.ErrUnexpectedEOF, io.EOF, driver.ErrBadConn, context.DeadlineExceeded} {
		if errors.Is(err, cut) {
			return true
		}
	}
	code := pg.SQLState(err)
	return code != "26000" && pg.IsOutage(code)
}

func isHTTP(err error) bool {
	_, is := errors.AsType[*url.Error](err)
	return is
}

// isOwnDial reports whether err can be a failed dial of one of the queue's servers. lib/pq returns the bare error of
// the network, as the client of a mail server does.
func (j *Judge) isOwnDial(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	if !ok || op.Op != "dial" || j.Pool == nil {
		return false
	}
	own := j.Pool.Config().ConnConfig
	isDialed := func(other *pgconn.FallbackConfig) bool { return isDialOf(op, other.Host, other.Port) }
	return isDialOf(op, own.Host, own.Port) || slices.ContainsFunc(own.Fallbacks, isDialed)
}

func isDialOf(op *net.OpError, host string, port uint16) bool {
	switch to := op.Addr.(type) {
	case *net.TCPAddr: // it does not contain the host's name
		return to.Port == int(port)
	case *net.UnixAddr:
		_, socket := pgconn.NetworkAddress(host, port)
		return to.Name == socket
	}
	lookup, ok := errors.AsType[*net.DNSError](op) // the name of a container is unknown while it restarts
	return ok && lookup.Name == host
}
