package cluster_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

func TestTheOwnerOfAQueueCanUseTheClusterThatAnotherRoleHasMadeOfIt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, kind := range []string{"member", "superuser"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			admin := harness.NewRigOn(t, pgtest.Empty(t))
			roles := admin.Migrators()
			owner := admin.As(roles["owner"])
			owner.ApplyFiles(0, 20)
			require.NoError(t, plain("", admin.As(roles[kind])).Migrate(t.Context()))
			require.Equal(t, []string{roles["owner"]}, admin.Owners("rebase"))
			require.Equal(t, []string{roles["owner"]}, admin.Owners("rebase_cluster"))
			require.NoError(t, plain("", owner).Migrate(t.Context()))
		})
	}
}

func TestAGroupThatOwnsOnlyTheTableOfJobsGetsNoObjectOfAClusterOrOfWebhooks(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	admin := harness.NewRigOn(t, pgtest.Empty(t))
	owner, group := admin.Migrators()["owner"], admin.NewRole("group")
	admin.As(owner).ApplyFiles(0, 25)
	admin.Exec(`grant ` + group + ` to ` + owner + `; grant create on schema rebase to ` + group + `; alter table rebase.jobs owner to ` + group)
	sealer, err := webhook.AESGCM(make([]byte, 32))
	require.NoError(t, err)

	require.NoError(t, plain("", admin).Migrate(t.Context()))
	require.NoError(t, webhook.NewPGStore(admin.Pool, sealer).Migrate(t.Context()))
	admin.Exec(`alter table rebase.jobs owner to ` + owner)
	require.Equal(t, []string{owner}, admin.Owners("rebase"))
	require.Equal(t, []string{owner}, admin.Owners("rebase_cluster"))
}
