package schemas

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

const objectsSQL = `select (select count(*) from pg_namespace) + (select count(*) from pg_class) + (select count(*) from pg_proc)`

func TestABadNameIsRefusedByEachCallAndNothingIsCreated(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := harness.NewRig(t)
	before := harness.Ask[int](r, objectsSQL)
	tx := r.Begin(pgx.TxOptions{})
	for _, name := range []string{
		"Billing", "billing-jobs", "billing jobs", " billing", `"billing"`, "a.b", "1st", "größe", "x; drop table t", "a\n", strings.Repeat("a", 52),
		"public", "pg_jobs", "information_schema", "rebase_cluster", "user", "time", "loop",
	} {
		q := rebase.New(r.Pool, &rebase.Options{Schema: name})
		_, enqueued := q.Enqueue(ctx, "t", nil, nil)
		_, enqueuedTx := q.EnqueueTx(ctx, tx, "t", nil, nil)
		_, published := ordered.PublishTx(ctx, q, tx, "", nil)
		_, stats := q.Stats(ctx)
		for i, err := range []error{
			q.Migrate(ctx), q.Check(ctx), enqueued, enqueuedTx, published, stats, q.CancelTx(ctx, tx, 1, ""), approve.SendTx(ctx, q, tx, 1, ""),
			rebase.NewWorker(q, nil).Run(ctx), webhook.NewQueueStore(q, unsealed{}).Migrate(ctx),
		} {
			require.Contains(t, r.RequireSchemaError(err).Reason, fmt.Sprintf("Options.Schema %q: ", name), "call %d", i)
		}
	}
	require.NoError(t, tx.Commit(ctx))
	require.Zero(t, r.Jobs())
	require.Equal(t, before, harness.Ask[int](r, objectsSQL))
}

func TestASchemaWithOtherObjectsIsRefused(t *testing.T) {
	t.Parallel()
	r := harness.NewRigOn(t, pgtest.Empty(t))
	r.Exec(`create schema a; create table a.steps (); create schema b; create function b.wake() returns int return 1; create schema c; create type c.e as enum ()`)
	before := harness.Ask[int](r, objectsSQL)
	for name, object := range map[string]string{"a": "table a.steps", "b": "function b.wake()", "c": "type c.e"} {
		q := rebase.New(r.Pool, &rebase.Options{Schema: name})
		require.Contains(t, r.RequireSchemaError(q.Migrate(t.Context())).Reason, fmt.Sprintf("Options.Schema %q: the schema contains %s", name, object))
		r.RequireSchemaError(webhook.NewQueueStore(q, unsealed{}).Migrate(t.Context()))
	}
	require.Equal(t, before, harness.Ask[int](r, objectsSQL))
}

// The names are also aliases, variables, tables and functions of the statements.
func TestTwentyTestsCanEachMigrateASchemaOfTheirOwn(t *testing.T) {
	t.Parallel()
	pgtest.InLong(t)
	pool := harness.NewRigOn(t, pgtest.Empty(t)).Another(func(c *pgxpool.Config) { c.MaxConns = 20 }).Pool
	names := strings.Fields("j p c t job jobs cancel new old query task mode key _x rebase_jobs rebase2 schema item found " + strings.Repeat("a", 51))
	require.Len(t, names, 20)
	var tests sync.WaitGroup
	for _, name := range names {
		tests.Go(func() {
			t.Run(name, func(t *testing.T) {
				r := rigIn(t, pool, name)
				r.EnqueueMany("t", 2, &rebase.EnqueueOptions{Sequence: "s"})
				r.Exec(`select ` + name + `.enqueue_many('[{"task": "t", "idempotency_key": "k", "unique_for": "1h"}]')`)
				require.Equal(t, 3, r.Once("t", nil, harness.Succeed))
			})
		})
	}
	tests.Wait()
}
