package pg_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/tracelog"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// usedSession returns a session, and a function that runs many rounds and then returns enable_seqscan outside a round.
func usedSession(t *testing.T, url string, tracer pgx.QueryTracer) (s *pg.Session, outside func() string) {
	config, err := pgx.ParseConfig(url)
	require.NoError(t, err)
	config.DefaultQueryExecMode = pgx.QueryExecModeExec
	config.Tracer = tracer
	var conn *pgx.Conn
	s = pg.NewSession(pg.Schema{}, func(ctx context.Context) (_ *pgx.Conn, err error) {
		conn, err = pgx.ConnectConfig(ctx, config)
		return conn, err
	}, func() {})
	t.Cleanup(s.Drop)
	return s, func() (value string) {
		for range 20 {
			require.NoError(t, s.Round(t.Context(), time.Minute, pg.Statement{SQL: `show enable_seqscan`, Rows: pg.Scan(&value)}))
			require.Equal(t, "off", value)
		}
		require.NoError(t, conn.QueryRow(t.Context(), `show enable_seqscan`).Scan(&value))
		return value
	}
}

func TestOnlyADirectConnectionKeepsTheSettings(t *testing.T) {
	t.Parallel()
	r, _ := harness.Private(t) // the shared server may be behind a relay, such as the published port of a container
	s, outside := usedSession(t, r.Pool.Config().ConnString(), nil)
	require.Equal(t, "off", outside())
	application, err := s.Application(t.Context(), time.Minute)
	require.NoError(t, err)
	require.Contains(t, application, `"enable_seqscan" : "on"`)

	far, _ := r.Behind()
	_, outside = usedSession(t, far.Pool.Config().ConnString(), nil)
	require.Equal(t, "on", outside(), "a proxy that passes the process id on")
	_, outside = usedSession(t, pgtest.Pooler(t, r.Pool).URL, nil)
	require.Equal(t, "on", outside(), "PgBouncer")
}

// otherProcess makes the check of the next round fail, as if another process of the server had got that round.
type otherProcess struct {
	tracelog.TraceLog
	next bool
}

func (o *otherProcess) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	if o.next {
		data.Batch.QueuedQueries[1].Arguments = []any{"1"}
	}
	o.next = false
	return o.TraceLog.TraceBatchStart(ctx, conn, data)
}

func TestARoundThatMeetsAnotherProcessRunsNothingAndEndsTheKeeping(t *testing.T) {
	t.Parallel()
	r, _ := harness.Private(t) // only a direct connection keeps the settings
	tracer := new(otherProcess)
	s, outside := usedSession(t, r.Pool.Config().ConnString(), tracer)
	require.Equal(t, "off", outside())
	tracer.next = true
	require.True(t, pg.IsLost(s.Round(t.Context(), time.Minute, pg.Statement{SQL: `select rebase.enqueue('a')`})))
	require.Zero(t, r.Jobs())
	require.Equal(t, "on", outside())
}
