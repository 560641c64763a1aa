package pg_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/pg"
)

func TestAPoolerIsLoggedOnceEvenIfTheOtherConnectionSucceededDuringItsFirstError(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	r := pg.NewConnectivity(slog.New(slog.NewTextHandler(&log, nil)), "w", func() {})
	err := pg.Lost(&pgconn.PgError{Code: "26000"})
	r.Results.Report(time.Now(), nil)
	r.Claims.Report(time.Now().Add(-time.Second), err)
	r.Claims.Report(time.Now(), err)
	require.Equal(t, 1, strings.Count(log.String(), "rebase: the pooler does not keep"))
}
