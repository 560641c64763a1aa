package pg_test

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Connection strings with several hosts, of which the first hangs.

// silent returns the address of a host that accepts connections and never answers, like a server whose disk is gone.
func silent(t *testing.T) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = ln.Close() })
	return ln.Addr().String()
}

// afterSilent returns the rig's address with a silent host before the server's own.
func afterSilent(r *harness.Rig, t *testing.T, parameters string) string {
	_, proxy := r.Behind()
	address := proxy.URL(r.Pool.Config().ConnString())
	require.Contains(t, address, proxy.Addr())
	return strings.Replace(address, proxy.Addr(), silent(t)+","+proxy.Addr(), 1) + parameters
}

func TestAWorkerReachesTheSecondHostWhenTheFirstNeverAnswers(t *testing.T) {
	t.Parallel()
	for _, timeout := range []int{0, 2, 10, 60} {
		t.Run(fmt.Sprintf("connect_timeout=%d", timeout), func(t *testing.T) {
			pgtest.InCheckExcept(t, "connect_timeout=0")
			t.Parallel()
			r := harness.NewRig(t)
			parameters := ""
			if timeout > 0 {
				parameters = fmt.Sprintf("&connect_timeout=%d", timeout)
			}
			pool, err := pgxpool.New(t.Context(), afterSilent(r, t, parameters))
			require.NoError(t, err)
			t.Cleanup(pool.Close)
			far := harness.NewRigOn(t, pool)
			began := time.Now()
			s := far.Drowsy(nil, "a")
			require.Equal(t, r.Enqueue("a", nil), harness.Await(t, s.Began))
			require.Less(t, time.Since(began), 10*time.Second)
			far.Until(s.Listening, "LISTEN works")
			require.Empty(t, far.Log.Matching("WARN"))
		})
	}
}

// The time for a connection is only 1 s then.
func TestAWorkerWithShortLeasesReachesTheSecondHost(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	pool, err := pgxpool.New(t.Context(), afterSilent(r, t, ""))
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	s := harness.NewRigOn(t, pool).Drowsy(&rebase.WorkerOptions{VisibilityTimeout: 3 * time.Second}, "a")
	require.Equal(t, r.Enqueue("a", nil), harness.Await(t, s.Began))
}

func TestListenURLReachesTheSecondHostWhenTheFirstNeverAnswers(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, parameters := range []string{"", "&connect_timeout=60"} {
		r := harness.NewRig(t)
		began := time.Now()
		s := r.Drowsy(&rebase.WorkerOptions{ListenURL: afterSilent(r, t, parameters)}, "a")
		r.Until(s.Listening, "LISTEN works")
		require.Less(t, time.Since(began), 10*time.Second)
	}
}
