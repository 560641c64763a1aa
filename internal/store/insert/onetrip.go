package insert

import (
	"context"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A single job with Replace, Debounce or UniqueFor needs one round trip if the transaction is the queue's own, whether
// its key is taken or not. The queue can choose the planner's settings there, so the server can keep the plans.

// indexesSQL gives plans that stay cheap when a small table grows. A scan in a user's trigger then looks expensive
// enough for JIT.
const indexesSQL = `select pg_catalog.set_config('enable_seqscan', 'off', true), pg_catalog.set_config('jit', 'off', true)`

// These are duplicatesSQL and uniqueDuplicatesSQL for one job.
var (
	holderSQL       = `select j.id from ` + keyColumns.row() + ` cross join lateral (` + holder + `) j`
	uniqueHolderSQL = `select j.id from ` + keyColumns.row() + ` cross join lateral (` + uniqueHolder + `) j`
)

func commitOne(ctx context.Context, pool pg.Pool, j *Job, notify int32) error {
	sql := replaceOneSQL
	find := holderSQL
	c := replacementColumns
	if j.holdsKey() {
		sql = holdOneSQL
		find = uniqueHolderSQL
		c = holdOneColumns
	}
	return pool.Trip(ctx,
		pg.Statement{SQL: indexesSQL},
		pg.Statement{SQL: sql, Args: c.values(j, notify), Rows: j.readOne},
		pg.Statement{SQL: find, Args: keyColumns.values(j), Rows: pg.Scan(&j.ID)})
}
