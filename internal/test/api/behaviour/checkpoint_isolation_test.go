package behaviour_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// In a stricter transaction, Save would fail whenever a renewal updates the job at the same time.
func TestSaveDoesNotInheritTheIsolationOfThePool(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`alter table rebase.details add check (current_setting('transaction_isolation') = 'read committed')`)
	r = harness.NewRigOn(t, harness.WithSettings(t, r.Pool, map[string]string{"default_transaction_isolation": "serializable"}))
	id := r.Enqueue("t", nil)
	r.Once("t", nil, func(ctx context.Context, job *rebase.Job) error { return job.Save(ctx, 1) })
	require.Equal(t, rebase.StatusSucceeded, r.Job(id).Status)
}
