package main

import (
	"bytes"
	"context"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestNoCustomerExceedsItsRate(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	var out bytes.Buffer
	require.NoError(t, run(ctx, pgtest.URL(t, pgtest.New(t)), &out, pgtest.Logger(t)))
	t.Log(out.String())
	for customer, least := range map[string]float64{"ada": 2, "bob": 2, "eve": 0.5} {
		found := regexp.MustCompile(customer + `: 11 calls in ([\d.]+) s`).FindStringSubmatch(out.String())
		require.NotNil(t, found, out.String())
		took, err := strconv.ParseFloat(found[1], 64)
		require.NoError(t, err)
		require.GreaterOrEqual(t, took, least, customer)
	}
}
