package main

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// The program also works on a database in which it has run before.
func TestEachServiceGetsEachEvent(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	pool := pgtest.New(t)
	for range 2 {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		var out bytes.Buffer
		require.NoError(t, run(ctx, pgtest.URL(t, pool), &out, pgtest.Logger(t)))
		for _, line := range []string{"invoice sent for order 1\n", "invoice sent for order 3\n", "goods reserved for order 2\n", "goods reserved for order 3\n"} {
			require.Contains(t, out.String(), line)
		}
		require.NotContains(t, out.String(), "goods reserved for order 1\n")
		require.Contains(t, out.String(), "Orders: 1 needs attention, 2 paid, 3 paid\n")
	}
}
