package rebase_test

// Batches: what is committed and what is reported, in which order they go in, how large they may be.

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
	"github.com/rebasejobs/rebase/internal/test/wire"
)

// endsAt ends a context when a batch with a statement is about to be sent.
type endsAt struct {
	wire.Counter
	sql string
	end context.CancelFunc
}

func (e *endsAt) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	for _, q := range data.Batch.QueuedQueries {
		if q.SQL == e.sql {
			e.end()
		}
	}
	return ctx
}

// Jobs that are in the table are not an error: a caller that enqueued them again would have
// those without a key twice. Only the duplicate's id is missing.
func TestJobsThatAreCommittedAreNotReportedAsAnError(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	d.Offer("t", harness.Keyed("k"))
	for _, items := range [][]rebase.Item{{{Task: "t", Options: harness.Keyed("k")}, {Task: "t"}}, {{Task: "t", Options: harness.Keyed("k")}}} {
		ctx, cancel := context.WithCancel(t.Context())
		mine := d.Another(func(cfg *pgxpool.Config) {
			cfg.ConnConfig.Tracer = &endsAt{sql: stepper.Statements()["duplicatesSQL"], end: cancel}
		})
		before := d.Jobs()
		done, err := mine.Q.EnqueueMany(ctx, items)
		require.NoError(t, err)
		require.Error(t, ctx.Err(), "the query for the duplicate's id was cut off")
		require.Equal(t, rebase.Enqueued{Duplicate: true}, done[0])
		require.Equal(t, len(items)-1, d.Jobs()-before)
		for _, made := range done[1:] {
			require.False(t, made.Duplicate)
			require.Equal(t, rebase.StatusPending, d.Status(made.ID))
		}
	}
}

// Batches from Go and from SQL insert their keys in the same order, so that they can't deadlock,
// even under a collation that compares digits as numbers.
func TestBatchesFromGoAndSQLGoInInTheSameOrder(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	d := harness.NewRigOn(t, pgtest.Empty(t))
	name := harness.Ask[string](d, `select current_database() || '_kn'`)
	_, err := d.Pool.Exec(t.Context(), `create database `+name+` template template0 locale_provider icu icu_locale 'en-u-kn-true' encoding 'UTF8'`)
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == "0A000" && os.Getenv("REBASE_TEST_REQUIRE_ALL") == "" {
		t.Skip("the server was built without ICU: ", err)
	}
	require.NoError(t, err)
	numeric := d.Another(func(cfg *pgxpool.Config) { cfg.ConnConfig.Database = name })
	t.Cleanup(func() {
		numeric.Pool.Close()
		_, err := d.Pool.Exec(context.Background(), `drop database `+name+` with (force)`)
		require.NoError(t, err)
	})
	require.NoError(t, numeric.Q.Migrate(t.Context()))
	var items []rebase.Item
	for i := range 200 {
		items = append(items, rebase.Item{Task: fmt.Sprint("t", i%12), Options: harness.Keyed(fmt.Sprint("key", i))})
	}
	order := func() []string {
		all := harness.List[string](numeric, `select task || ' ' || idempotency_key from rebase.jobs order by ctid`)
		require.Len(t, all, len(items))
		numeric.Exec(`truncate rebase.jobs`)
		return all
	}
	_, err = numeric.Q.EnqueueMany(t.Context(), items)
	require.NoError(t, err)
	fromGo := order()
	numeric.Exec(`select rebase.enqueue_many(jsonb_agg(jsonb_build_object('task', 't' || i % 12, 'idempotency_key', 'key' || i))) from generate_series(0, 199) i`)
	require.Equal(t, fromGo, order())
}

// A batch that the server would not take as one message is refused before any SQL: the server
// would close the connection, and the caller's transaction with it.
func TestABatchThatIsTooLargeLeavesTheTransactionAlone(t *testing.T) {
	t.Parallel()
	d := harness.NewRig(t)
	d.Q.LimitBatch(1 << 20)
	payload := json.RawMessage(`"` + strings.Repeat("x", 100_000) + `"`)
	items := make([]rebase.Item, 11)
	for i := range items {
		items[i] = rebase.Item{Task: "t", Payload: payload}
	}
	tx := d.Begin(pgx.TxOptions{})
	_, err := d.Q.EnqueueManyTx(t.Context(), tx, items)
	refused, ok := errors.AsType[*rebase.PayloadError](err)
	require.True(t, ok, "%v", err)
	require.Equal(t, []any{10, "payload"}, []any{refused.Index, refused.Field})
	parent := rebase.Item{Task: "t", Options: &rebase.EnqueueOptions{Children: items[:6]}}
	_, err = d.Q.EnqueueManyTx(t.Context(), tx, []rebase.Item{parent, parent})
	require.ErrorAs(t, err, &refused, "the limit includes all children")
	_, err = d.Q.EnqueueManyTx(t.Context(), tx, items[:10])
	require.NoError(t, err)
	require.NoError(t, tx.Commit(t.Context()))
	require.Equal(t, 10, d.Jobs())
}

// noted is a transaction that notes the arguments of its one statement.
type noted struct{ args []any }

func (*noted) Commit() error { return nil }

func (n *noted) QueryContext(_ context.Context, _ string, args ...any) (*sql.Rows, error) {
	n.args = args
	return nil, harness.ErrBoom
}

// A driver of database/sql may send a time as text, whose nanoseconds the server rounds, at the
// bound to a year that is none. pgx cuts them off; so does the queue.
func TestARunTimeIsSentInMicroseconds(t *testing.T) {
	t.Parallel()
	tx := new(noted)
	_, err := harness.NewRig(t).Q.EnqueueTx(t.Context(), rebase.SQL(tx), "t", nil, &rebase.EnqueueOptions{RunAt: time.Date(9999, 12, 31, 23, 59, 59, 999_999_999, time.UTC)})
	require.ErrorIs(t, err, harness.ErrBoom)
	require.Contains(t, tx.args, time.Date(9999, 12, 31, 23, 59, 59, 999_999_000, time.UTC))
}
