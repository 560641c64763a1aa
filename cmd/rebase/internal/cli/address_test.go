package cli_test

import (
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// Errors contain no part of the database's address, whatever mistake it contains.

// If a character ends the password early, the rest of the password is mistaken for a host or a database. The command
// reports this before it resolves a name. The port is closed, so an attempt to connect would end with exit code 1.
func TestAPasswordThatNeedsEscapingIsNamedBeforeAnyLookup(t *testing.T) {
	t.Parallel()
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	require.NoError(t, closed.Close())
	at := closed.Addr().String()
	d := newDesk(t)
	for _, address := range []string{
		"postgres://user:one@" + at + "/hush@" + at + "/shop",
		"postgresql://user:one@" + at + "/hush@" + at,
		"postgres://127.0.0.1:1/hush@" + at + "/shop",
		"postgres://user:one@127.0.0.1@" + at + "/shop",
		"postgres://user:hush%@" + at + "/shop",
		"host=127.0.0.1 password=one hush",
	} {
		said := d.fails(2, "stats", "--database-url", address)
		require.Contains(t, said, `--database-url "(not shown)": can't be parsed`, address)
		require.Contains(t, said, "Does a character in the password need escaping?")
		require.NotRegexp(t, `hush|127\.0\.0\.1`, said)
	}
	for _, address := range []string{"postgres://user:one%40two%2Fthree@" + at + "/shop%40home?application_name=ada@home", "postgres:///shop?host=/nowhere&user=ada@home"} {
		require.Contains(t, d.fails(1, "stats", "--database-url", address), "the database can't be reached: ", address)
	}
}

// If the address is in the place of another argument, an error could quote it.
func TestAnAddressInTheWrongPlaceIsNotShown(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for _, address := range []string{"postgres://user:hush@hush.example/hush", "postgresql+psycopg://user:hush@hush.example/hush", `host=hush password=hu"sh dbname=hush`} {
		for _, args := range [][]string{{address}, {"stats", address}, {"show", address}, {"list", "--status", address}, {"stats", "--timeout", address}} {
			said := d.fails(2, args...)
			require.Contains(t, said, "(not shown)")
			require.NotContains(t, said, "hu", args)
		}
	}
}

// pgx reads these addresses as key=value pairs, and would send them to the default server, which is a listener here.
func TestAnAddressWithQuotesOrAnotherSchemeIsRefusedBeforeAnythingIsSent(t *testing.T) {
	d := newDesk(t)
	server, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer server.Close()
	var connections atomic.Int32
	go func() {
		for conn, err := server.Accept(); err == nil; conn, err = server.Accept() {
			connections.Add(1)
			_ = conn.Close()
		}
	}()
	at := server.Addr().String()
	host, port, err := net.SplitHostPort(at)
	require.NoError(t, err)
	t.Setenv("PGHOST", host)
	t.Setenv("PGPORT", port)
	url := "://app:hush@" + at + "/shop?sslmode=disable"
	for _, address := range []string{`"postgres` + url + `"`, "postgresql+psycopg" + url, `'user=app password=hush'`} {
		d.env = map[string]string{"DATABASE_URL": address}
		said := d.fails(2, "check")
		require.Regexp(t, `DATABASE_URL .*quotes.*scheme`, said)
		require.NotRegexp(t, `hush|psycopg|127\.0\.0\.1`, said)
	}
	require.Zero(t, connections.Load())
}
