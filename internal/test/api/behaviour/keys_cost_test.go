package behaviour_test

import (
	"regexp"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// explainNestedSQL makes the server send the plan of each statement of the transaction as a notice. EXPLAIN does not
// show the statements inside a function.
const explainNestedSQL = `
load 'auto_explain';
set local auto_explain.log_min_duration = 0;
set local auto_explain.log_nested_statements = on;
set local auto_explain.log_analyze = on;
set local auto_explain.log_timing = off;
set local auto_explain.log_level = notice;
set local client_min_messages = notice`

// planNode matches the measured part of a node, with the rows that it has returned and those that its filters have
// dropped. Both are means for one loop.
var planNode = regexp.MustCompile(`actual rows=([\d.]+) loops=(\d+)\)|Rows Removed by [\w ]+: (\d+)`)

// mostRows returns the largest number of rows that a node of the plan has returned or dropped in all its loops.
func mostRows(plan string) (most float64) {
	var loops float64
	for _, m := range planNode.FindAllStringSubmatch(plan, -1) {
		if m[2] != "" {
			loops, _ = strconv.ParseFloat(m[2], 64)
		}
		rows, _ := strconv.ParseFloat(m[1]+m[3], 64)
		most = max(most, rows*loops)
	}
	return most
}

// A join that compares each key with each other one has a node that reads the square of their number.
func TestAReplacementStepReadsFewRowsForEachKey(t *testing.T) {
	t.Parallel()
	const keys = 200
	r, ctx := harness.NewRig(t), t.Context()
	r.Exec(`select rebase.replace('t', (n % $1)::text) from generate_series(1, 3 * $1) n`, keys)
	r.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() where id % 2 = 0`)
	var plans []string
	tx := r.Another(func(c *pgxpool.Config) {
		c.ConnConfig.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { plans = append(plans, n.Message) }
	}).Begin(pgx.TxOptions{})
	tasks := harness.List[string](r, `select task from rebase.jobs order by id`)
	hashes := harness.List[[]byte](r, `select key_hash from rebase.jobs order by id`)
	require.NoError(t, second(tx.Exec(ctx, pg.WorkerSettings, "60000")))
	require.NoError(t, second(tx.Exec(ctx, explainNestedSQL, pgx.QueryExecModeSimpleProtocol)))
	for _, makesJobs := range []bool{false, true} {
		plans = nil
		require.NoError(t, second(tx.Exec(ctx, `select from rebase.apply_keys($1, $2, 2, $3, false)`, tasks, hashes, makesJobs)))
		var most float64
		for _, plan := range plans {
			require.LessOrEqual(t, mostRows(plan), 5.0*keys, plan)
			most = max(most, mostRows(plan))
		}
		require.GreaterOrEqual(t, most, 1.0*keys, "the plans inside the function were measured")
	}
	require.NoError(t, tx.Commit(ctx))
	require.Zero(t, replacements(r))
}
