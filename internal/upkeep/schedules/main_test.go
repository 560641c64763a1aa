package schedules_test

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// newRig returns a rig on which no hourly, daily or yearly slot comes due by itself during a short test.
func newRig(t *testing.T) *harness.Rig { return newRigOn(t, pgtest.New(t)) }

func newRigOn(t *testing.T, pool *pgxpool.Pool) *harness.Rig {
	harness.AvoidClockBoundary()
	return harness.NewRigOn(t, pool)
}
