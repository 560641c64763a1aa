package cluster_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheOwnerOfAQueueCanUseTheClusterThatAnotherRoleHasMadeOfIt(t *testing.T) {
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
