package listing_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestARedriveWithoutTimeToReadAllKeysWarnsAndStillTakesItsJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.New(t))
	for _, key := range []string{"a", "a", "b", "c"} {
		id := r.Enqueue("index", harness.Keyed(key))
		r.Exec(`update rebase.jobs set status = 'failed', dead = true, finished_at = now() where id = $1`, id)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	pool, _ := bridge.Queue(r.Q)
	endlessKeys := pool.ReadWith(ctx, func(reading context.Context, all ...pg.Statement) error {
		if strings.Contains(all[len(all)-1].SQL, "as holder") {
			<-reading.Done()
			return reading.Err()
		}
		return pool.Read(ctx, all...)
	})
	n, err := r.Q.Redrive(endlessKeys, rebase.Filter{}, 2)
	require.NoError(t, err)
	require.Equal(t, 2, n)
	require.Equal(t, []int64{1, 3}, harness.List[int64](r, `select id from rebase.jobs where status = 'pending' order by id`))
	r.Logged(1, "no time to compare all keys")
}
