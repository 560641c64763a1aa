package dashboard_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A search stops before its deadline if another statement would not fit. The page has more time than its first search.
func TestAFirstSearchThatStopsEarlyWithoutAJobIsContinued(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r, _ := harness.NewRig(t).BehindWith(func(c *pgxpool.Config) {
		c.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) {
			if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) <= dashboard.Glance {
				<-time.After(time.Until(deadline) / 2) // a slow database
			}
			return true, nil
		}
	})
	s := siteOn(t, r, nil)
	setLimits := s.adjustable(nil)
	setLimits(time.Minute, dashboard.Glance)
	a := s.get("jobs?status=pending")
	require.Equal(t, http.StatusOK, a.code)
	require.Equal(t, "No pending jobs", a.heading())
}
