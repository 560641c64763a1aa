package recorder_test

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/wire"
)

// An afterClaim calls a function when a round with a claim has ended, before the worker gets its jobs.
type afterClaim struct {
	wire.Counter
	do func()
}

type claimKey struct{}

func (*afterClaim) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	for _, q := range data.Batch.QueuedQueries {
		if strings.Contains(q.SQL, "insert into rebase.claims") {
			return context.WithValue(ctx, claimKey{}, true)
		}
	}
	return ctx
}

func (a *afterClaim) TraceBatchEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchEndData) {
	if ctx.Value(claimKey{}) != nil {
		a.do()
	}
}

func TestACancellationThatOvertakesTheReplyToTheClaimStartsARenewal(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	r, hook := harness.NewRig(t), new(afterClaim)
	s := harness.NewStepper(t, r.Another(func(c *pgxpool.Config) { c.ConnConfig.Tracer = hook }).Pool, nil, "a")
	s.Recorder.Renew.Set(loop.Never)
	for _, claimed := range []bool{false, true} {
		id := r.Enqueue("a", nil)
		if !claimed {
			id = 404 // a job of another worker
		}
		hook.do = func() { s.Recorder.Cancelled(id) }
		holds, err := s.Claim("a", 1, false, false)
		require.NoError(t, err)
		require.Len(t, holds, 1)
		require.Equal(t, claimed, s.Recorder.Renew.At().IsZero())
	}
}
