package outage

import (
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase/internal/pg"
)

// PgBouncer keeps its idle clients while the server is away, so the worker's own connections need not show an outage.
// The handler's error is then the only evidence.

// poolerRefusals are parts of the errors with which PgBouncer, up to 1.25, would refuse any job. Its other errors are
// about one client: a wrong login or packet, and the limits "query timeout", "transaction timeout",
// "idle transaction timeout" and "client_idle_timeout". pg.LacksConnection recognises a full pool.
var poolerRefusals = []struct {
	text    string
	refusal Refusal
}{
	{"server_login_retry", NoConnect},       // first, because it quotes another error
	{"cannot connect to server", NoConnect}, // the same, in old versions
	{"server login failed", NoConnect},
	{"(server down)", NoConnect},
	{`" is disabled`, NoConnect}, // DISABLE
	{"shutting down", NoConnect},

	{"server conn crashed", SessionEnded},
	{"server connection closed", SessionEnded},
	{"database removed", SessionEnded},               // KILL
	{"admin forced disconnect", SessionEnded},        // KILL_CLIENT
	{"database configuration changed", SessionEnded}, // a switchover with server_fast_close
	{"suspend_timeout", SessionEnded},
}

func poolerRefusal(err error) Refusal {
	text := pg.PoolerText(err)
	for _, known := range poolerRefusals {
		if strings.Contains(text, known.text) {
			return known.refusal
		}
	}
	if isForwardedLogin(err) {
		return NoConnect
	}
	return NoRefusal
}

// isForwardedLogin reports whether a refused login has ended a session that was already open. Recent versions of
// PgBouncer forward the error of their own login to the clients that wait for a connection.
func isForwardedLogin(err error) bool {
	_, isConnect := errors.AsType[*pgconn.ConnectError](err)
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if isConnect || !ok || pgErr.Severity != "FATAL" { // PgBouncer does not translate the severity
		return false
	}
	// the role, its password, the database, CONNECT, allow_connections
	return slices.Contains([]string{"28000", "28P01", "3D000", "42501", "55000"}, pgErr.Code)
}
