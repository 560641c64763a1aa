package health_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// The verdict links to ready jobs and to the errors of a task. The indexes skip the other jobs, so these lists read few pages of the table.
func TestListsOfFewJobsDoNotReadTheRowsOfOthers(t *testing.T) {
	pgtest.InCheck(t)
	pgtest.Alone(t)
	s := newScene(t)
	s.Exec(`insert into rebase.jobs (task, lane, run_at)
		select 't' || i % 7, 'l' || i % 5000, now() + case when i % 4000 = 0 then interval '-1 hour' else '1 day' end from generate_series(1, 20000) i`)
	s.Exec(`insert into rebase.jobs (task, status, dead, finished_at, last_error)
		select case when i % 4000 < 2 then 'rare' else 'usual' end, 'failed', true, now() - i / 3 * interval '1 s', 'boom' from generate_series(2, 20001) i`)
	s.Exec(`insert into rebase.workers (id, host, tasks, concurrency, lease) values ('w', 'h', '{}', 5, '5 min')`)
	markAllVisible(t, s)
	r := health.Operator(s.Q)
	dead := func(task string) func(context.Context) int {
		return func(ctx context.Context) int {
			groups, err := r.Groups(ctx, task, time.Time{})
			require.NoError(t, err)
			require.Len(t, groups, 1)
			return groups[0].Count
		}
	}
	for _, c := range []struct {
		name        string
		list        func(context.Context) int
		jobs, pages int
	}{
		{"ready jobs", func(ctx context.Context) int {
			found := new(selection.Found)
			require.NoError(t, r.Search(ctx, found, selection.Selection{Status: rebase.StatusPending, State: "ready"}, 50))
			return len(found.Jobs)
		}, 5, 300},
		{"few dead letters", dead("rare"), 10, 300},
		{"many dead letters", dead("usual"), selection.MaxGrouped, 4 * selection.MaxGrouped},
	} {
		tx := s.Begin(pgx.TxOptions{})
		_, err := tx.Exec(s.ctx, pg.OperatorSettings, "1min")
		require.NoError(t, err)
		var before, after, rounds int
		require.NoError(t, tx.QueryRow(s.ctx, pagesSQL).Scan(&before))
		require.Equal(t, c.jobs, c.list(r.Pool.ReadWith(s.ctx, readIn(t, tx, &rounds))), c.name)
		require.NoError(t, tx.QueryRow(s.ctx, pagesSQL).Scan(&after))
		t.Logf("%s: %d pages in %d rounds", c.name, after-before, rounds)
		if after-before > c.pages {
			t.Errorf("%s: want at most %d pages", c.name, c.pages)
		}
		require.NoError(t, tx.Rollback(s.ctx))
	}
}
