package schema_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestASequenceOfIDsThatIsBehindTheTableIsAProblem(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRig(t)
	roles := map[string]*harness.Rig{"owner": d, "worker": as(d, "worker"), "reader": as(d, "reader")}
	d.Exec(`insert into rebase.jobs (id, task) values (800, 't')`)
	found := func(r *harness.Rig) string {
		problems, err := schema.Problems(t.Context(), pg.Pool{Pool: r.Pool})
		require.NoError(t, err)
		for _, p := range problems {
			switch {
			case p.StopsJobs:
				return "behind"
			case p.Repair[:6] == "SELECT":
				return "perhaps"
			}
		}
		return ""
	}
	for _, c := range []struct{ setval, owner, worker string }{
		{"1, false", "behind", "perhaps"}, // as after logical replication
		{"799, true", "behind", "behind"},
		{"800, false", "behind", "perhaps"},
		{"800, true", "", ""},
		{"801, false", "", "perhaps"},
	} {
		d.Exec(`select setval('rebase.jobs_id_seq', ` + c.setval + `)`)
		for role, want := range map[string]string{"owner": c.owner, "worker": c.worker, "reader": ""} {
			require.Equal(t, want, found(roles[role]), "%s as %s", c.setval, role)
		}
	}

	d.Exec(`select setval('rebase.jobs_id_seq', 1)`)
	for range 2 {
		require.NoError(t, d.Q.Check(t.Context()))
		d.Enqueue("t", nil)
	}
	require.Len(t, d.Log.Matching("needs a repair", "is behind"), 1)
	repair := repairs(d)[0]
	d.Exec(repair)
	require.EqualValues(t, 801, d.Enqueue("t", nil))
	d.Exec(`select setval('rebase.jobs_id_seq', 900)`)
	d.Exec(repair)
	require.Greater(t, d.Enqueue("t", nil), int64(900), "a repeated repair does not set the sequence back")
}
