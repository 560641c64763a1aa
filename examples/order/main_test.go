// The test runs the whole program. Its first worker is another process of the test binary, so TestMain does the same as main.
package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) {
	if os.Getenv(urlVariable) != "" {
		fmt.Fprintln(os.Stderr, "order:", victim(context.Background()))
		os.Exit(1)
	}
	pgtest.Main(m)
}

func TestAnOrderSurvivesAKillAtEachStage(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out bytes.Buffer
	require.NoError(t, run(ctx, pgtest.URL(t, pgtest.New(t)), &out))
	t.Log(out.String())
	for _, stage := range stages {
		calls := 1
		if stage == "in charge" {
			calls = 2
		}
		require.Contains(t, out.String(), fmt.Sprintf("killed %s: succeeded; reserved 1, shipped 1, calls for its one payment %d\n", stage, calls))
	}
}
