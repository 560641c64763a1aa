package rebase_test

// Guarantee 24, for each row of the table in worker_answer.go.

import (
	"maps"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// afterTheExpiry is the fate of a job whose expiry passes during its run, by the outcome of that run.
var afterTheExpiry = map[string]string{
	"succeeded": "succeeded", "dead": "failed", "cancelled": "cancelled",
	"failed": "expired", "setback": "expired", "snoozed": "expired", "stopped": "expired",
	"released": "has five minutes", "crashed": "has five minutes", "restarted": "has no expiry",
}

const fateSQL = `
select case
  when last_error = 'expired' and status = 'cancelled' then 'expired'
  when status <> 'pending' then status
  when expires_at is null then 'has no expiry'
  when expires_at = greatest(run_at, updated_at) + '5 min' then 'has five minutes'
  else 'expires at ' || expires_at end
from rebase.jobs where id = $1`

func TestExpiryAfterEachEndOfARun(t *testing.T) {
	t.Parallel()
	rows, all := tableOfEndings(t), maps.Clone(causes)
	delete(all, "expired") // no handler begins
	delete(all, "broken")
	for _, name := range []string{"shutdown", "half-done", "crash", "success"} {
		c := causes[name]
		c.batch = true
		all[name+" in a batch"], rows[name+" in a batch"] = c, rows[name]
	}
	for name, c := range all {
		t.Run(name, func(t *testing.T) {
			pgtest.InCheckExcept(t, "success", "error", "permanent", "snooze", "mismatch", "restart", "shutdown", "half-done", "killed",
				"crash", "crash in a batch", "shutdown in a batch")
			t.Parallel()
			c.before += `; update rebase.jobs set expires_at = now() + '1 hour'`
			c.during = `update rebase.jobs set expires_at = now() where expires_at is not null`
			e := c.run(t)
			e.Exec(`select rebase.expire(array[$1::bigint], 0)`, e.id)
			want := afterTheExpiry[rows[name].outcome]
			if c.last {
				want = "failed"
			}
			require.Equal(t, want, harness.Ask[string](e.Rig, fateSQL, e.id))
		})
	}
}
