// Package otherschema runs tests under another name than "rebase", which the variable REBASE_TEST_SCHEMA selects. Their databases
// then have no schema rebase, so a statement of the library that is not translated fails.
//
// Importing the package changes the default of Options.Schema. The tests' own statements are still written for "rebase", and [Configure]
// translates them on the connection. It recognises them by the function that has called pgx, and leaves those of the library as they are.
package otherschema

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"runtime"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase/internal/pg"
)

// Schema is the schema of the tests' queues.
var Schema pg.Schema

func init() {
	pg.TestSchema = os.Getenv("REBASE_TEST_SCHEMA")
	var reason string
	if Schema, reason = pg.NewSchema(pg.TestSchema); reason != "" {
		panic(fmt.Sprintf("REBASE_TEST_SCHEMA %q: %s", pg.TestSchema, reason))
	}
}

// Configure makes connections translate the statements of tests.
func Configure(c *pgconn.Config) {
	if Schema.IsDefault() {
		return
	}
	c.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
		return translating{conn}, nil
	}
}

type translating struct{ net.Conn }

// Write relies on pgx, which writes whole messages on the goroutine of its caller.
func (c translating) Write(p []byte) (int, error) {
	isStartup := len(p) == 0 || p[0] == 0
	if isStartup || !calledByTest() {
		return c.Conn.Write(p)
	}
	var out []byte
	for rest := p; len(rest) > 0; {
		kind, end := rest[0], 1+binary.BigEndian.Uint32(rest[1:])
		body := rest[5:end]
		if kind == 'Q' || kind == 'P' { // Query and Parse
			body = []byte(Schema.SQL(string(body)))
		}
		out = binary.BigEndian.AppendUint32(append(out, kind), uint32(4+len(body)))
		out = append(out, body...)
		rest = rest[end:]
	}
	if _, err := c.Conn.Write(out); err != nil {
		return 0, err
	}
	return len(p), nil
}

// calledByTest reports whether the innermost function of this project on the stack belongs to a test.
func calledByTest() bool {
	pcs := make([]uintptr, 64)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(3, pcs)])
	for more := true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		ours := strings.HasPrefix(f.Function, "github.com/rebasejobs/") || strings.HasPrefix(f.Function, "main.")
		if ours && !strings.Contains(f.File, "/internal/pg/sqltx/") {
			return strings.HasSuffix(f.File, "_test.go") || strings.Contains(f.File, "/internal/test/")
		}
	}
	return false
}
