package main

import (
	"bufio"
	"context"
	"io"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// The printed command sets an address that works.
func TestPrintedAddressLeadsToADatabase(t *testing.T) {
	pgtest.InCheck(t)
	t.Setenv("DATABASE_URL", pgtest.URL(t, pgtest.Empty(t)))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	in, out := io.Pipe()
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, out) }()
	for lines := bufio.NewScanner(in); lines.Scan(); {
		if _, url, found := strings.Cut(lines.Text(), "DATABASE_URL="); found {
			conn, err := pgx.Connect(ctx, strings.Trim(url, "'"))
			require.NoError(t, err)
			require.NoError(t, conn.Close(ctx))
			break
		}
	}
	cancel()
	require.NoError(t, <-ended)
}
