package behaviour_test

import (
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/upkeep/replace"
)

// A join that compares each key with each other one has a node that returns the square of their number.
func TestAReplacementStepReadsFewRowsForEachKey(t *testing.T) {
	t.Parallel()
	const keys = 200
	r, ctx := harness.NewRig(t), t.Context()
	r.Exec(`select rebase.replace('t', (n % $1)::text) from generate_series(1, 3 * $1) n`, keys)
	r.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() where id % 2 = 0`)
	args := harness.Ask[string](r, `select format('%L, %L', array_agg(task), array_agg(key_hash)) from rebase.jobs`)
	tx := r.Begin(pgx.TxOptions{})
	require.NoError(t, second(tx.Exec(ctx, pg.WorkerSettings+`, set_config('rebase.replace', 'true', true)`, "60000")))
	for _, st := range [][2]string{{"foldReplacementsSQL", args}, {"changeSQL", args + ", 2"}, {"makeSQL", args + ", 2"}} {
		require.NoError(t, second(tx.Exec(ctx, `prepare `+st[0]+` as `+replace.Statements[st[0]])))
		rows, _ := tx.Query(ctx, `explain analyze execute `+st[0]+`(`+st[1]+`)`)
		lines, err := pgx.CollectRows(rows, pgx.RowTo[string])
		require.NoError(t, err)
		plan := strings.Join(lines, "\n")
		nodes := regexp.MustCompile(`rows=(\d+)\S* loops=(\d+)`).FindAllStringSubmatch(plan, -1)
		require.NotEmpty(t, nodes, plan)
		for _, m := range nodes {
			n, _ := strconv.Atoi(m[1])
			loops, _ := strconv.Atoi(m[2])
			require.LessOrEqual(t, n*loops, 5*keys, plan)
		}
	}
	require.NoError(t, tx.Commit(ctx))
	require.Zero(t, replacements(r))
}
