package repository_test

import (
	"context"
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

type tenantKey struct{}

func tenantMeta(ctx context.Context) map[string]string {
	if tenant, ok := ctx.Value(tenantKey{}).(string); ok {
		return map[string]string{"tenant": tenant}
	}
	return nil
}

func withTenant(next rebase.Handler) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		if tenant, ok := job.Meta["tenant"]; ok {
			ctx = context.WithValue(ctx, tenantKey{}, tenant)
		}
		return next(ctx, job)
	}
}

func TestTheDocumentedTenantReachesTheHandlerAndItsFollowUpJobs(t *testing.T) {
	inRoot(t)
	t.Parallel()
	source, err := os.ReadFile("internal/test/docs/repository/docs_tenants_test.go")
	require.NoError(t, err)
	recipe := regexp.MustCompile(`(?s)\nfunc tenantMeta\(.*?\n}\n\nfunc withTenant\(.*?\n}\n`).Find(source)
	require.NotEmpty(t, recipe)
	require.Contains(t, documents(t)["docs/guides/handlers.md"], string(recipe))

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
