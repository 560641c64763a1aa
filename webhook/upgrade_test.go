package webhook_test

// The upgrade from version 1 of the store's tables: endpoints stay, and roles keep their rights.

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// version1 creates the tables of version 1, and returns a store that has not called Migrate.
func (r *rig) version1() *webhook.PGStore {
	r.t.Helper()
	sql, err := os.ReadFile("internal/table/migrations/0001_endpoints.sql")
	require.NoError(r.t, err)
	_, err = r.pool.Exec(r.t.Context(), string(sql), pgx.QueryExecModeSimpleProtocol)
	require.NoError(r.t, err)
	return storeOn(r.pool, newSealer(r.t, 'k'))
}

// putVersion1 stores an endpoint in a table without the column events.
func (r *rig) putVersion1(id string) {
	r.t.Helper()
	sealed, err := newSealer(r.t, 'k').Seal(r.t.Context(), []byte(`{"url": "http://a.test", "secrets": []}`), []byte(id))
	require.NoError(r.t, err)
	_, err = r.pool.Exec(r.t.Context(), `insert into rebase.webhook_endpoints (id, sealed, target) values ($1, $2, 'http://a.test')`, id, sealed)
	require.NoError(r.t, err)
}

func TestAStoreNamesMigrateUntilItsTablesAreMigrated(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	s := r.version1()
	r.putVersion1("shop")
	ctx := t.Context()
	want := r.subscriber("b.test", "order.*", "invoice.sent")
	require.ErrorContains(t, s.Put(ctx, "new", want), "call PGStore.Migrate")
	_, err := s.Endpoint(ctx, "shop")
	require.ErrorContains(t, err, "call PGStore.Migrate")
	_, err = r.dispatcher(s, nil).Publish(ctx, nil, webhook.Delivery{Event: "order.paid"})
	require.ErrorContains(t, err, "call PGStore.Migrate")

	require.NoError(t, s.Migrate(ctx))
	got, err := s.Endpoint(ctx, "shop")
	require.NoError(t, err)
	require.Equal(t, "http://a.test", got.URL)
	require.Nil(t, got.Events)
	require.NoError(t, s.Put(ctx, "new", want))
	require.Equal(t, []string{"new", "shop"}, listed(t, s, nil, ""))
	require.Equal(t, []string{"new"}, listed(t, s, nil, "order.paid"))
}

// A role can have rights on the table or on its columns.
func TestRolesKeepTheirRightsWhenTheTablesAreMigrated(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for name, grant := range map[string]string{
		"table":   `grant select, insert, update, delete on rebase.webhook_endpoints to `,
		"columns": `grant select, insert (id, sealed, target), update (sealed, target, disabled_at, disabled_reason, updated_at) on rebase.webhook_endpoints to `,
		"worker":  `grant select (id, sealed, disabled_at) on rebase.webhook_endpoints to `,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			s := r.version1()
			role, pool := newRole(t, r.pool)
			_, err := r.pool.Exec(t.Context(), `grant usage on schema rebase to `+role+`; `+grant+role, pgx.QueryExecModeSimpleProtocol)
			require.NoError(t, err)
			weak := storeOn(pool, newSealer(t, 'k'))
			r.putVersion1("shop")
			require.NoError(t, s.Migrate(t.Context()))
			_, err = weak.Endpoint(t.Context(), "shop")
			require.NoError(t, err)
			if name != "worker" {
				require.NoError(t, weak.Put(t.Context(), "shop", r.endpoint("a.test")))
				require.NoError(t, weak.Disable(t.Context(), "shop", "status 410"))
				require.NoError(t, weak.Enable(t.Context(), "shop"))
			}
		})
	}
}

// A transaction that has published an event can stay open for a long time. Migrate waits for it, and meanwhile lets other
// sessions use the endpoints.
func TestMigrateDoesNotBlockDeliveriesWhileItWaits(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	s := r.version1()
	tx, err := r.pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = tx.Exec(t.Context(), `select from rebase.webhook_endpoints`)
	require.NoError(t, err)

	session := fmt.Sprintf("session %d ", tx.Conn().PgConn().PID())
	migrated := make(chan error, 1)
	for limit := 200 * time.Millisecond; !strings.Contains(fmt.Sprint(err), session); limit *= 2 {
		require.Less(t, limit, patience, "the error does not name the session: %v", err)
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		go func() { migrated <- s.Migrate(ctx) }()
		for len(migrated) == 0 {
			_, err := r.pool.Exec(t.Context(), `do $$ begin lock table rebase.webhook_endpoints in access share mode nowait; end $$`)
			require.NoError(t, err)
		}
		err = <-migrated
		cancel()
	}
	require.NoError(t, tx.Commit(t.Context()))
	require.NoError(t, s.Migrate(t.Context()))
	require.NoError(t, s.Put(t.Context(), "shop", r.subscriber("a.test", "order.*")))
}
