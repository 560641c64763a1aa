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

	"github.com/rebasejobs/rebase/internal/test/pgserver"
)

// findTimeout bounds the start of a server. A download is the slow case.
const findTimeout = 9 * time.Minute

// server is the PostgreSQL server that this process makes its databases on.
type server struct {
	url      string       // of a database that exists, for making others
	foreign  bool         // the user's: remove everything at the end
	mainRuns bool         // Main will call close
	release  func() error // stops the server, or leaves it to the run's next binary; nil if foreign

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
	ctx, cancel := context.WithTimeout(context.Background(), findTimeout)
	defer cancel()
	s, err := find(ctx)
	if err != nil {
		fmt.Fprintf(os.Stderr, "pgtest: the tests need PostgreSQL:\n%v\n"+
			"To use a running server on which tests may create databases, set REBASE_TEST_DATABASE_URL.\n", err)
		os.Exit(1)
	}
	s.mainRuns = mainRuns.Load()
	started.Store(s)
	return s
})

func find(ctx context.Context) (*server, error) {
	if url := os.Getenv("REBASE_TEST_DATABASE_URL"); url != "" {
		return &server{url: url, foreign: true}, nil
	}
	if run, ok := currentRun(); ok {
		url, release, err := run.server(ctx)
		return &server{url: url, release: release}, err
	}
	url, stop, err := pgserver.Any(ctx, pgserver.Config{})
	return &server{url: url, release: stop}, err
}

// close takes back what this process alone has made on or for the server.
func (s *server) close() error {
	var err error
	if s.foreign {
		ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
		defer cancel()
		s.templateOnce.Do(func() {}) // no test makes one from here on
		if s.templateName != "" {
			err = s.drop(ctx, s.templateName)
		}
	}
	if s.release != nil {
		err = errors.Join(err, s.release())
	}
	return err
}
