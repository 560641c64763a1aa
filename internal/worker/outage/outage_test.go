package outage_test

// The errors that the table of internal/test/faults/sick cannot produce with a real server and Debian's PgBouncer.

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/worker/outage"
)

func TestAnErrorOfPgBouncerIsARefusalUnlessItIsAboutOneClient(t *testing.T) {
	t.Parallel()
	for want, texts := range map[outage.Refusal][]string{
		outage.NoConnect: {
			"server login has been failing, cached error: server conn crashed? (server_login_retry)",
			"pgbouncer cannot connect to server", "server login failed: wrong password type",
			"client_login_timeout (server down)", "pooler is shutting down", "server shutting down",
		},
		outage.NoConnection: {
			"client connections exceeded (max_db_client_connections)", "client connections exceeded (max_user_client_connections)",
		},
		outage.SessionEnded: {"server connection closed", "admin forced disconnect", "database configuration changed", "suspend_timeout"},
		outage.NoRefusal: {
			"transaction timeout", "idle transaction timeout", "client_idle_timeout", "client_login_timeout", "out of memory",
			"no such database: shop", "password authentication failed", "unsupported startup parameter: search_path",
			"prepared statement did not exist", "transaction blocks not allowed in statement pooling mode",
		},
	} {
		for _, text := range texts {
			judge := new(outage.Judge)
			require.Equal(t, want, judge.Refusal(t.Context(), &pgconn.PgError{Severity: "FATAL", Code: "08P01", Message: text}), text)
			require.Empty(t, judge.Refusal(t.Context(), &pgconn.PgError{Severity: "ERROR", Code: "P0001", Message: text}), text)
		}
	}
}

func TestTheErrorOfALoginIsARefusalIfItEndsAnOpenSession(t *testing.T) {
	t.Parallel()
	judge := new(outage.Judge)
	for _, code := range []string{"28000", "28P01", "3D000", "42501", "55000"} {
		require.Equal(t, outage.NoConnect, judge.Refusal(t.Context(), &pgconn.PgError{Severity: "FATAL", Code: code}), code)
		require.Empty(t, judge.Refusal(t.Context(), &pgconn.PgError{Severity: "ERROR", Code: code}), code)
	}
}

func TestOnlyAFailedDialOfTheQueuesServersMayBeACut(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), "host=db1,db2,/run/db port=5432,5433,5434") // it never connects
	require.NoError(t, err)
	defer pool.Close()
	judge := &outage.Judge{Pool: pool}
	dial := func(to net.Addr) error { return &net.OpError{Op: "dial", Addr: to, Err: errors.New("refused")} }
	lookup := func(name string) error { return &net.OpError{Op: "dial", Err: &net.DNSError{Name: name}} }
	socket := filepath.FromSlash("/run/db/.s.PGSQL.5434")
	for err, want := range map[error]bool{
		dial(&net.TCPAddr{Port: 5432}):         true,
		dial(&net.TCPAddr{Port: 5433}):         true,
		dial(&net.TCPAddr{Port: 25}):           false,
		dial(&net.UnixAddr{Name: socket}):      true,
		dial(&net.UnixAddr{Name: "/run/mail"}): false,
		lookup("db1"):                          true,
		lookup("mail"):                         false,
		&url.Error{Err: lookup("db1")}:         false,
	} {
		require.Equal(t, want, judge.MayBeCut(err), "%v", err)
		require.Empty(t, judge.Refusal(t.Context(), err), "%v", err)
	}
}

// A countedError counts the calls of its method.
type countedError struct{ calls *int }

func (e countedError) Error() string {
	*e.calls++
	return "bad row"
}

func TestEachErrorOfAChainIsAskedForItsTextOnce(t *testing.T) {
	t.Parallel()
	const rows = 100
	var err error
	calls := 0
	for range rows {
		err = errors.Join(err, countedError{&calls})
	}
	judge := new(outage.Judge)
	require.Empty(t, judge.Refusal(t.Context(), err))
	require.Equal(t, rows, calls)

	closed := fmt.Errorf("row 7: %w", errors.New("closed pool"))
	panics := countedError{}
	require.Equal(t, outage.ClosedPool, judge.Refusal(t.Context(), errors.Join(err, panics, closed)))
}
