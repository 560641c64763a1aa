// Which server the tests run on: $REBASE_TEST_DATABASE_URL, else a private one
// from pgserver.Any. $DATABASE_URL is never
// used, because it may be the address of data that is still needed. The choice is
// made once per process, by the first test that needs a server.

package pgtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/test/pgserver"
)

// findTimeout bounds the start of a server. A download is the slow case.
const findTimeout = 9 * time.Minute

// server is the PostgreSQL server that this process makes its databases on.
type server struct {
	url      string         // of a database that exists, for making others
	foreign  bool           // the user's: remove everything at the end
	mainRuns bool           // Main will call close
	stop     func() error   // nil unless the server ends with this process
	idle     chan *pgx.Conn // connections to url that are not in use

	templateOnce sync.Once // guards the two below
	templateName string
	templateErr  error
}

var (
	// mainRuns records that Main runs the tests.
	mainRuns atomic.Bool
	// started is the server, once theServer has found it.
	started atomic.Pointer[server]
)

// theServer returns the process's server and finds it first if need be. If there is none, it ends the process, so that
// a package prints the reason once and not for each test.
var theServer = sync.OnceValue(func() *server {
	// The cache of go test notices only the variables that are read while a test runs. These are read earlier, for example for
	// the default of a flag, or only by the package that starts the server.
	for _, name := range []string{"REBASE_LONG", "REBASE_PG_BIN", "REBASE_TEST_SCHEMA"} {
		_ = os.Getenv(name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), findTimeout)
	defer cancel()
	s, err := find(ctx)
	if err != nil {
		fmt.Fprintf(os.Stderr, "pgtest: the tests need PostgreSQL:\n%v\n"+
			"To use a running server on which tests may create databases, set REBASE_TEST_DATABASE_URL.\n", err)
		os.Exit(1)
	}
	s.mainRuns = mainRuns.Load()
	s.idle = make(chan *pgx.Conn, parallelTests)
	started.Store(s)
	return s
})

// reserved returns this process's place among the servers of its run. It is nil if the process needs none, or is not part
// of a run. The first call may wait for other packages.
var reserved = sync.OnceValues(func() (*place, error) {
	if namedServer() != "" {
		return nil, nil
	}
	return reserve()
})

func namedServer() string { return os.Getenv("REBASE_TEST_DATABASE_URL") }

func find(ctx context.Context) (*server, error) {
	if url := namedServer(); url != "" {
		return &server{url: url, foreign: true}, nil
	}
	place, err := reserved()
	if err != nil {
		return nil, err
	}
	if place != nil {
		url, err := place.server(ctx)
		return &server{url: url}, err
	}
	url, stop, err := pgserver.Any(ctx, pgserver.Config{})
	return &server{url: url, stop: stop}, err
}

// close takes back what this process alone has made on or for the server.
func (s *server) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), dropTimeout)
	defer cancel()
	var err error
	if s.foreign {
		s.templateOnce.Do(func() {}) // no test makes one from here on
		if s.templateName != "" {
			err = s.drop(ctx, s.templateName)
		}
	}
	err = errors.Join(err, s.disconnect(ctx))
	if s.stop != nil {
		err = errors.Join(err, s.stop())
	}
	return err
}
