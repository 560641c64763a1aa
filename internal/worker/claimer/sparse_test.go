package claimer_test

// A sparse skim first hops to the tasks that have jobs.

import (
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/worker/claimer"
)

// skimOfTasks sends a skim of the tasks "t0", "t1" and so on, rolls it back, and returns its rows.
func skimOfTasks(r *harness.Rig, sql string, n int) [][]any {
	ctx := r.T.Context()
	tasks := make([]string, n)
	for i := range tasks {
		tasks[i] = fmt.Sprint("t", i)
	}
	tx := r.Begin(pgx.TxOptions{})
	_, err := tx.Exec(ctx, `set local enable_seqscan = off; set local enable_bitmapscan = off; set local jit = off`)
	require.NoError(r.T, err)
	rows, _ := tx.Query(ctx, sql, 77, "w", "5 minutes", true, tasks, 100, "5000 years", 99, nil, nil) // CollectRows returns the error
	all, err := pgx.CollectRows(rows, pgx.CollectableRow.Values)
	require.NoError(r.T, err)
	require.NoError(r.T, tx.Rollback(ctx))
	return all
}

func TestASparseSkimFindsTheSameJobsEvenIfItsHopsAreInVain(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for _, task := range []string{"foreign", "t0", "t1", "t2", "t99"} {
		r.Enqueue(task, nil)
	}
	r.Exec(`update rebase.jobs set crashes = 2 where task = 't1'`)
	require.NoError(t, r.Q.PauseTask(t.Context(), "t2"))
	r.Enqueue("t3", &rebase.EnqueueOptions{Lane: "x"})
	r.Enqueue("t4", &rebase.EnqueueOptions{Delay: time.Hour})
	inVain := func(statement string) (reported bool) {
		var seen []string
		for _, row := range skimOfTasks(r, claimer.Statements[statement], 500) {
			last := row[len(row)-4:]
			reported = last[0] != int32(0)
			seen = append(seen, fmt.Sprintf("%s/%s claimed=%t", last[1], last[2], row[0] != nil))
		}
		require.ElementsMatch(t, []string{"t0/ claimed=true", "t1/ claimed=false", "t3/x claimed=true", "t99/ claimed=true"}, seen)
		return reported
	}
	require.False(t, inVain("skimSQL"))
	r.Until(func() bool { return !inVain("sparseSkimSQL") }, "hops pay") // a busy machine makes some of them slow

	r.Exec(`insert into rebase.jobs (task) select 'foreign' || i from generate_series(1, 63) i`)
	for range 5 {
		require.True(t, inVain("sparseSkimSQL"))
	}
}

func TestASparseSkimOfHundredsOfTasksReadsFewBuffers(t *testing.T) {
	pgtest.Alone(t)
	r := harness.NewRig(t)
	r.EnqueueMany("t7", 500, &rebase.EnqueueOptions{Lane: "x", Delay: time.Hour})
	buffers := func(statement string) (n float64) {
		for range 2 { // the first run also reads the catalog
			plans := skimOfTasks(r, `explain (analyze, buffers, format json) `+claimer.Statements[statement], 500)[0][0].([]any)
			n = plans[0].(map[string]any)["Plan"].(map[string]any)["Shared Hit Blocks"].(float64)
		}
		return n
	}
	sparse, plain := buffers("sparseSkimSQL"), buffers("skimSQL")
	t.Logf("%v buffers instead of %v", sparse, plain)
	require.Less(t, sparse, 50.0)
	if harness.Ask[bool](r, `select current_setting('server_version_num')::int < 170000`) { // later versions skip in the index
		require.Less(t, 10*sparse, plain)
	}
}

func TestHopsOverManyUncommittedJobsAreInVain(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("t0", nil)
	_, err := r.Begin(pgx.TxOptions{}).Exec(t.Context(), `insert into rebase.jobs (task) select 'foreign' from generate_series(1, 20000)`)
	require.NoError(t, err)
	row := skimOfTasks(r, claimer.Statements["sparseSkimSQL"], 40)[0]
	require.EqualValues(t, 1, row[len(row)-4])
}
