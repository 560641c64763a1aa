package schema_test

// A worker that lacks a grant refuses to start, because it could not obey what it cannot read.

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// workerWithout returns a rig with the documented role of a worker, less one privilege.
func workerWithout(owner *harness.Rig, privilege string) *harness.Rig {
	w := as(owner, "worker")
	owner.Exec(`revoke ` + privilege + ` from public, ` + harness.Ask[string](w, `select current_user::text`))
	return w
}

// requireRefusal requires that Check, RunOnce and Run return an error with the text.
func requireRefusal(r *harness.Rig, text string) {
	r.T.Helper()
	w := r.Worker(nil)
	w.Register("t", harness.Succeed, nil)
	ctx := r.T.Context()
	require.Contains(r.T, r.RequireSchemaError(r.Q.Check(ctx)).Reason, text)
	require.Contains(r.T, r.RequireSchemaError(errorOf(w.RunOnce(ctx))).Reason, text)
	require.Contains(r.T, r.RequireSchemaError(w.Run(ctx)).Reason, text)
}

func TestAWorkerThatLacksAGrantOnTheLimitsRunsNoJobOfAPausedLane(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	owner := harness.NewRig(t)
	owner.EnqueueMany("t", 20, &rebase.EnqueueOptions{Lane: "paused"})
	require.NoError(t, owner.Q.PauseLane(t.Context(), "t", "paused"))
	requireRefusal(workerWithout(owner, "delete on rebase.limits"), "delete on limits")
	require.Equal(t, 20, owner.Count(`status = 'pending' and runs = 0`))
}

func TestAWorkerThatCannotReadConditionsDeletesNoDeadLetterThatAJobWaitsFor(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	owner := harness.NewRig(t)
	dead := owner.Enqueue("t", nil)
	waiting := owner.Enqueue("t", &rebase.EnqueueOptions{After: []int64{dead}})
	owner.Ended(dead, rebase.StatusFailed)
	owner.Exec(`update rebase.jobs set finished_at = now() - interval '40 days' where id = $1`, dead)
	requireRefusal(workerWithout(owner, "select on rebase.conditions"), "select on conditions")
	require.Equal(t, rebase.StatusFailed, owner.Job(dead).Status)
	require.Equal(t, rebase.StatusPending, owner.Job(waiting).Status)
}

var grantStatement = regexp.MustCompile(`GRANT ([A-Z, ]+) ON ([A-Z]* ?)([^;]+) TO worker;`)

// publicFunctionsSQL returns the functions that the migrations grant to every role.
const publicFunctionsSQL = `
select proname::text from pg_proc
where pronamespace = 'rebase'::regnamespace and proacl is not null and has_function_privilege('public', oid, 'execute')`

func TestAWorkerRefusesToStartWithoutEachOfItsGrants(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	owner := harness.NewRig(t)
	owner.Enqueue("t", nil)
	w := as(owner, "worker")
	role := harness.Ask[string](w, `select current_user::text`)
	worker := w.Worker(nil)
	worker.Register("t", harness.Succeed, nil)
	revoked := 0
	try := func(privilege, kind, object string) {
		grant := fmt.Sprintf("%s on %s %s", privilege, kind, object)
		owner.Exec(`revoke ` + grant + ` from public, ` + role)
		name := strings.ToLower(privilege) + " on " + strings.TrimPrefix(object, "rebase.")
		if kind == "SCHEMA " {
			name = "usage on schema rebase"
		}
		require.ErrorContains(t, errorOf(worker.RunOnce(t.Context())), name, grant)
		owner.Exec(`grant ` + grant + ` to ` + role)
		revoked++
	}
	block := documented(t)["role worker"]
	statements := grantStatement.FindAllStringSubmatch(block, -1)
	require.Len(t, statements, strings.Count(block, "GRANT"))
	for _, s := range statements {
		for privilege := range strings.SplitSeq(s[1], ", ") {
			for object := range strings.SplitSeq(s[3], ",") {
				try(privilege, s[2], strings.TrimSpace(object))
			}
		}
	}
	for _, function := range harness.List[string](owner, publicFunctionsSQL) {
		try("EXECUTE", "FUNCTION ", "rebase."+function)
	}
	t.Logf("%d grants", revoked)
	require.Equal(t, 1, owner.Count(`runs = 0`))
	require.Equal(t, 1, w.Once("t", nil, harness.Succeed))
}

func TestMigration32CopiesTheGrantsOfEveryRoleAndAddsNoOthers(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := atVersion(t, 31)
	setter, firer := r.NewRole("setter"), r.NewRole("firer")
	r.Exec(`grant select on rebase.workers to public; grant insert on rebase.schedules to public, ` + setter + `, ` + firer + `;
		grant insert on rebase.jobs to ` + firer)
	r.MigrateTo(32)
	may := func(role, privilege, table string) bool {
		return harness.Ask[bool](r, `select has_table_privilege($1::name, 'rebase.' || $2, $3)`, role, table, privilege)
	}
	require.True(t, may("public", "select", "retention_policy"))
	require.False(t, may("public", "update", "retention_policy"))
	require.True(t, may(firer, "insert", "schedule_slots"))
	require.False(t, may(setter, "insert", "schedule_slots"), "a row there would keep a slot from firing")
}
