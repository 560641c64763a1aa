package claimer_test

import (
	"context"
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// A slowConn reads perSecond bytes a second.
type slowConn struct {
	net.Conn
	perSecond int
}

func (c *slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 16<<10)])
	harness.Pause(time.Duration(n) * time.Second / time.Duration(c.perSecond))
	return n, err
}

// If the payloads of a claim take longer than the time that a claim has, later claims take
// fewer jobs, instead of the same number indefinitely.
func TestClaimsThatTakeTooLongGetSmaller(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.jobs (task, payload) select 'x', to_jsonb(repeat('x', 60000)) from generate_series(1, 50)`)
	far, _ := r.BehindWith(func(c *pgxpool.Config) {
		dial := c.ConnConfig.DialFunc
		c.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return &slowConn{conn, 1_000_000}, nil
		}
	})
	s := far.Handle("x", &rebase.WorkerOptions{Concurrency: 50, VisibilityTimeout: 3 * time.Second}, harness.Succeed) // a second for a claim, and three are needed
	succeedOneByOne(r, 50)
	require.NoError(t, s.Stop())
	require.Zero(t, r.Count("attempts <> 1"))
}

// succeedOneByOne waits for each of n successes separately, because the time for all of them depends on the machine.
func succeedOneByOne(r *harness.Rig, n int) {
	r.T.Helper()
	for i := range n {
		r.Until(func() bool { return r.Count("status = 'succeeded'") > i }, "%d jobs have run", i+1)
	}
}

// The same where it is the server that ends them, by statement_timeout.
func TestClaimsThatTheServerEndsGetSmaller(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.EnqueueMany("x", 100, nil)
	r.Exec(`create function slow() returns trigger language plpgsql as $$ begin perform pg_catalog.pg_sleep(0.015); return new; end $$`)
	r.Exec(`create trigger slow before update on rebase.jobs for each row when (old.status = 'pending') execute function slow()`)
	s := r.Handle("x", &rebase.WorkerOptions{Concurrency: 100, VisibilityTimeout: 3 * time.Second}, harness.Succeed) // 0.75 s for a claim, and 1.5 are needed
	succeedOneByOne(r, 100)
	require.NoError(t, s.Stop())
}

// The garbage collector is a large part of a drain's cost, and a claim stays in memory until its last job has ended.
func TestAClaimAllocatesMemoryForTheJobsThatItGets(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	const wanted = 2000
	r := harness.NewRig(t)
	w := r.Worker(nil)
	w.Register("x", harness.Succeed, nil)
	s := stepper.NewStepper(t.Context(), w)
	t.Cleanup(s.Close)
	allocated := func(jobs int) uint64 {
		r.Exec(`insert into rebase.jobs (task) select 'x' from generate_series(1, $1::int)`, jobs)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := s.Claimer.ClaimSome("x", wanted, true, false)
		runtime.ReadMemStats(&after)
		require.NoError(t, err)
		require.Zero(t, r.Count("status = 'pending'"))
		return after.TotalAlloc - before.TotalAlloc
	}
	allocated(1) // connects, and prepares the statements

	require.Less(t, allocated(1), uint64(200_000))
	require.Less(t, allocated(wanted)/wanted, uint64(1800))
}
