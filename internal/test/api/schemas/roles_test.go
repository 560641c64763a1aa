package schemas

// A schema that has the name of a role, and tables that another role than the queue's owner creates.

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// namesake returns a superuser's rig for a queue that does not exist yet, and has the name of a role.
func namesake(t *testing.T) (r *harness.Rig, name string) {
	admin := harness.NewRigOn(t, pgtest.Empty(t))
	name = admin.NewRole("app")
	return harness.NewRigWith(t, admin.Pool, &rebase.Options{Schema: name}), name
}

func TestANewQueueThatWouldHideATableFromARoleIsRefused(t *testing.T) {
	t.Parallel()
	r, name := namesake(t)
	r.Exec(`create table subscriptions (); create view webhook_endpoints as select 1 as id;
		grant select on subscriptions, webhook_endpoints to ` + name)
	before := harness.Ask[int](r, objectsSQL)
	require.Contains(t, r.RequireSchemaError(r.Q.Migrate(t.Context())).Reason, "would hide public.subscriptions")
	require.Contains(t, r.RequireSchemaError(webhook.NewQueueStore(r.Q, unsealed{}).Migrate(t.Context())).Reason, "would hide public.webhook_endpoints")
	named, _ := pg.NewSchema(name)
	_, err := r.Pool.Exec(t.Context(), schema.Script(named, 0))
	require.ErrorContains(t, err, "would hide public.subscriptions")
	require.Equal(t, before, harness.Ask[int](r, objectsSQL))

	r.Exec(`alter role ` + name + ` set search_path = public`)
	require.NoError(t, r.Q.Migrate(t.Context()))
	require.NoError(t, r.Q.Check(t.Context()))
	require.Empty(t, r.Log.Matching("needs a repair"))
}

func TestANewQueueIsRefusedOnlyIfTheRoleCanUseTheHiddenTable(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for sql, refused := range map[string]bool{
		`select`: false,
		`grant references, trigger on jobs to :role`:                               false,
		`grant select on jobs to :role; revoke usage on schema public from public`: false,
		`grant select on jobs to public`:                                           true,
		`grant update (id) on jobs to :role`:                                       true,
		`grant insert on jobs to :role`:                                            true,
		`grant delete on jobs to :role`:                                            true,
	} {
		t.Run(sql, func(t *testing.T) {
			t.Parallel()
			r, name := namesake(t)
			r.Exec(`create table jobs (id int); ` + strings.ReplaceAll(sql, ":role", name))
			if refused {
				require.ErrorContains(t, r.Q.Migrate(t.Context()), "would hide public.jobs")
				return
			}
			named, _ := pg.NewSchema(name)
			r.Exec(`begin; ` + schema.Script(named, 0) + ` rollback`)
			require.NoError(t, r.Q.Migrate(t.Context()))
			require.Len(t, r.Log.Matching("needs a repair"), 1, "the warning covers later grants")
		})
	}
}

func TestAQueueWithTheNameOfARoleThatHidesNothingYetGetsAWarning(t *testing.T) {
	t.Parallel()
	r, name := namesake(t)
	r.Exec(`create table orders ()`)
	repair := `ALTER ROLE ` + name + ` IN DATABASE ` + r.Pool.Config().ConnConfig.Database + ` SET search_path = public, "$user";`
	require.NoError(t, r.Q.Migrate(t.Context()))
	require.Len(t, r.Log.Matching("needs a repair", repair), 1)

	r.Exec(`create table public.jobs ()`)
	require.NoError(t, r.Q.Migrate(t.Context()), "an existing queue is not refused")
	require.NoError(t, r.Q.Check(t.Context()))
	require.Len(t, r.Log.Matching("needs a repair", repair), 3)

	r.Exec(repair)
	require.NoError(t, r.Q.Migrate(t.Context()))
	require.Len(t, r.Log.Matching("needs a repair"), 3)
}

func TestTheOwnerOfANamedQueueGetsTheObjectsThatASuperuserAdds(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	admin := harness.NewRigOn(t, pgtest.Empty(t))
	owner := admin.Migrators()["owner"]
	name, _ := pg.NewSchema("billing_jobs")
	admin.As(owner).Exec(harness.ScriptUpTo(t, name, 25))
	admin.Exec(`alter function billing_jobs.restarted_at owner to current_user`) // as if a superuser had applied migration 25

	q := rebase.New(admin.Pool, &rebase.Options{Schema: "billing_jobs"})
	require.NoError(t, q.Migrate(t.Context()))
	require.NoError(t, webhook.NewQueueStore(q, unsealed{}).Migrate(t.Context()))
	require.Equal(t, []string{owner}, admin.Owners("billing_jobs"))
}
