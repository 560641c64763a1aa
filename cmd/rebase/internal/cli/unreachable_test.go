package cli_test

import (
	"net"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/otherschema"
)

const noConnection = "the database can't be reached: connecting did not finish in time"

// silentServer returns the address of a server that never answers: the kernel accepts connections, and nothing reads them.
func silentServer(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return "postgres://hush:hush@" + l.Addr().String() + "/hush"
}

// failsConnected is fails for a command with a short --timeout. It repeats the command if this machine was too slow to
// connect in that time.
func (d *desk) failsConnected(code int, args ...string) (said string) {
	d.t.Helper()
	d.until("the command connects in time", func() bool {
		said = d.fails(code, args...)
		return !strings.Contains(said, noConnection)
	})
	return said
}

func TestACommandThatCannotConnectInTimeSaysSo(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.env = map[string]string{"DATABASE_URL": silentServer(t)}
	for _, args := range everything {
		said := d.failsWaiting(1, args...)
		require.Contains(t, said, noConnection, args)
	}
}

func TestACommandThatCannotConnectToANodeInTimeSaysSo(t *testing.T) {
	t.Parallel()
	otherschema.SkipCluster(t)
	d := newDesk(t)
	d.setNodes("eu=" + silentServer(t))
	require.Contains(t, d.failsWaiting(1, "stats", "--node", "eu"), noConnection)
	for command, code := range map[string]int{"migrate": 1, "check": 1, "stats": 1, "health": 7} {
		require.Contains(t, d.failsWaiting(code, command), "node eu: the server did not respond in time", command)
	}

	d.env = map[string]string{"DATABASE_URL": silentServer(t), "REBASE_CITUS": "orders"}
	require.Contains(t, d.failsWaiting(1, "migrate"), noConnection)
	require.Contains(t, d.failsWaiting(1, "stats"), "the server did not respond in time")
}

// failsWaiting runs a command whose server is silent. The messages must contain neither the address nor advice on --timeout.
func (d *desk) failsWaiting(code int, args ...string) string {
	d.t.Helper()
	said := d.fails(code, append(args, "--timeout", "100ms")...)
	require.NotRegexp(d.t, `--timeout|hush|127\.0\.0\.1`, said, args)
	return said
}
