package webhook_test

// The upgrade from version 1 of the store's tables: new binaries work before Migrate, binaries of version 1 work after it, and
// roles keep their rights.

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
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

// putOfVersion1 is the statement of Put in binaries that know only version 1.
const putOfVersion1 = `
insert into rebase.webhook_endpoints as e (id, sealed, target)
values ($1, $2, $3)
on conflict (id) do update
set sealed = excluded.sealed, target = excluded.target, disabled_at = null, disabled_reason = null, updated_at = statement_timestamp()`

// The same store then works on the new tables, although its connections have prepared their statements on the old ones.
func TestAStoreWorksBeforeAndAfterItsTablesAreMigrated(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.version1()
	ctx := t.Context()
	to := receive(t, nil)
	d := r.dispatcher(s, nil)
	for _, migrated := range []bool{false, true} {
		if migrated {
			require.NoError(t, s.Migrate(ctx))
		}
		require.NoError(t, s.Put(ctx, "shop", r.endpoint(to.addr)))
		e, err := s.Endpoint(ctx, "shop")
		require.NoError(t, err)
		require.Nil(t, e.Events)
		require.Equal(t, rebase.StatusSucceeded, r.attempt(d, r.send(d).JobID).Status)
		require.NoError(t, s.Disable(ctx, "shop", "status 410"))
		_, err = s.Endpoint(ctx, "shop")
		require.ErrorIs(t, err, webhook.ErrDisabled)
		require.NoError(t, s.Enable(ctx, "shop"))
		require.Equal(t, []string{"shop"}, listed(t, s, nil, ""))
		require.NoError(t, s.Delete(ctx, "shop"))
	}
	want := r.subscriber(to.addr, "order.*", "invoice.sent")
	require.NoError(t, s.Put(ctx, "shop", want))
	got, err := s.Endpoint(ctx, "shop")
	require.NoError(t, err)
	require.Equal(t, want.Events, got.Events)
}

// During a rolling deploy, a change of the URL through an old binary must not end a subscription.
func TestAnEndpointThatAnOldBinaryReplacesKeepsItsEvents(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.pgStore()
	ctx := t.Context()
	require.NoError(t, s.Put(ctx, "shop", r.subscriber("a.test", "order.*")))
	for _, id := range []string{"shop", "new"} {
		sealed, err := newSealer(t, 'k').Seal(ctx, []byte(`{"url": "http://b.test", "secrets": []}`), []byte(id))
		require.NoError(t, err)
		_, err = r.pool.Exec(ctx, putOfVersion1, id, sealed, "http://b.test")
		require.NoError(t, err)
	}
	e, err := s.Endpoint(ctx, "shop")
	require.NoError(t, err)
	require.Equal(t, "http://b.test", e.URL)
	require.Equal(t, []string{"order.*"}, e.Events)
	e, err = s.Endpoint(ctx, "new")
	require.NoError(t, err)
	require.Empty(t, e.Events)
	require.Equal(t, []string{"shop"}, listed(t, s, nil, "order.paid"))

	require.NoError(t, s.Put(ctx, "shop", r.endpoint("a.test")))
	require.Empty(t, listed(t, s, nil, "order.paid"), "Put of a new binary replaces the events")
}

// A role can have rights on the table or on its columns.
func TestRolesKeepTheirRightsWhenTheTablesAreMigrated(t *testing.T) {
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
			require.NoError(t, s.Put(t.Context(), "shop", r.endpoint("a.test")))
			for _, migrated := range []bool{false, true} {
				if migrated {
					require.NoError(t, s.Migrate(t.Context()))
				}
				_, err := weak.Endpoint(t.Context(), "shop")
				require.NoError(t, err)
				if name != "worker" {
					require.NoError(t, weak.Put(t.Context(), "shop", r.endpoint("a.test")))
					require.NoError(t, weak.Disable(t.Context(), "shop", "status 410"))
					require.NoError(t, weak.Enable(t.Context(), "shop"))
				}
			}
		})
	}
}

// A transaction that has published an event can stay open for a long time. Migrate waits for it, and meanwhile lets other
// sessions use the endpoints.
func TestMigrateDoesNotBlockDeliveriesWhileItWaits(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.version1()
	require.NoError(t, s.Put(t.Context(), "shop", r.endpoint("a.test")))
	tx, err := r.pool.Begin(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{"shop"}, listed(t, s, tx, ""))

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
