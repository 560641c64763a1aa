package main

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestOrdersAreShippedOnBothServersAndTheScheduleFiresOnTheFirst(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	urls := []string{pgtest.URL(t, pgtest.New(t)), pgtest.URL(t, pgtest.New(t))}
	ctx, cancel := context.WithTimeout(t.Context(), 25*time.Second)
	defer cancel()
	var out bytes.Buffer
	require.NoError(t, onDatabases(ctx, urls, &rebase.Options{Logger: pgtest.Logger(t)}, func(c *cluster.Cluster) error { return run(ctx, c, &out) }))
	require.Regexp(t, `^(Customer \d is on server-2: job \d+ has succeeded.\nCustomer \d is on server-1: job \d+ has succeeded.\n){3}The schedule fired on server-1.\n$`, out.String())
}
