package patterns_test

// The recipe of example_tenant_test.go.

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheDocumentedTenantReachesTheHandlerAndItsFollowUpJobs(t *testing.T) {
	t.Parallel()
	r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Meta: tenantMeta})
	harness.One(t)(r.Q.Enqueue(context.WithValue(t.Context(), tenantKey{}, "acme"), "t", 1, nil))
	var seen []any
	r.Once("t", &rebase.WorkerOptions{Concurrency: 1, Middleware: []rebase.Middleware{withTenant}}, func(ctx context.Context, job *rebase.Job) (err error) {
		seen = append(seen, ctx.Value(tenantKey{}))
		if string(job.Payload) == "1" {
			_, err = r.Q.Enqueue(ctx, "t", 2, nil)
		}
		return err
	})
	require.Equal(t, []any{"acme", "acme"}, seen)
}
