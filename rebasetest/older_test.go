package rebasetest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

// A user can upgrade the module before the database of the tests. Version 30 is the first that stores the time of a stop.
func TestAdvanceMovesTheTimesThatAnOlderSchemaHas(t *testing.T) {
	t.Parallel()
	for version, hasStops := range map[int]bool{29: false, 30: true} {
		t.Run(fmt.Sprint(version), func(t *testing.T) {
			t.Parallel()
			r := harness.NewRigOn(t, pgtest.Empty(t))
			r.MigrateTo(version)
			id := r.Enqueue("order", &rebase.EnqueueOptions{Delay: time.Hour})
			if hasStops {
				r.Exec(`insert into rebase.details (id, stopped_at) values ($1, now())`, id)
			}
			rebasetest.Advance(t, r.Pool, time.Hour)
			require.Equal(t, 1, r.Count(`run_at <= now()`))
			if hasStops {
				require.True(t, harness.Ask[bool](r, `select stopped_at <= now() - interval '1 hour' from rebase.details`))
			}
		})
	}
}
