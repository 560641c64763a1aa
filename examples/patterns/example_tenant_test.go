package patterns_test

import (
	"context"
	"log"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
)

type tenantKey struct{} // your HTTP middleware stores the tenant under this key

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

// Options.Meta copies the tenant from the context of each enqueue into the job, and a middleware puts it into the
// handler's context. If the tenant comes from a request header, check it first, because an invalid entry fails the
// enqueue.
//
// Follow-up jobs get the tenant in the same way, if the handler enqueues them with its context. So do children, events
// and webhooks. The jobs of a schedule get only Schedule.Meta.
func Example_passATenantToTheHandler() {
	var pool *pgxpool.Pool // your pool
	queue := rebase.New(pool, &rebase.Options{Meta: tenantMeta})
	worker := rebase.NewWorker(queue, &rebase.WorkerOptions{Middleware: []rebase.Middleware{withTenant}})
	// Register your handlers here.
	if err := worker.Run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
