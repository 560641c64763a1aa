package main

import (
	"bytes"
	"context"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestTheExamplePrintsWhatTheDocumentShows(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	var out bytes.Buffer
	require.NoError(t, run(ctx, pgtest.URL(t, pgtest.New(t)), &out, pgtest.Logger(t)))
	page, err := os.ReadFile("../../docs/guides/limits-and-priorities.md")
	require.NoError(t, err)
	require.Contains(t, string(page), "$ go run ./examples/priorities\n"+out.String()+"```")
}
