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

func TestTheDatabaseContainsNoPersonalData(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	pool := pgtest.New(t)
	var out bytes.Buffer
	require.NoError(t, run(ctx, pgtest.URL(t, pool), &out, pgtest.Logger(t)))
	require.Contains(t, out.String(), "a letter to Ada, 12 St James's Square\n")
	require.Contains(t, out.String(), "a letter to Grace, Arlington\n")
	// Base64 has no quotes or spaces inside, so random ciphertext cannot match.
	var readable int
	require.NoError(t, pool.QueryRow(ctx, `select count(*) from rebase.jobs where payload::text ~ '"Ada"|"Grace"|St James'`).Scan(&readable))
	require.Zero(t, readable)
	keys.ByName = nil
	require.ErrorContains(t, new(Sealed[Letter]).UnmarshalJSON([]byte(`{"key": "2026", "data": ""}`)), `the key "2026" is unknown`)
}
