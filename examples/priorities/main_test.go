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

func TestAnUrgentJobOvertakesTheBacklog(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	var out bytes.Buffer
	require.NoError(t, run(ctx, pgtest.URL(t, pgtest.New(t)), &out, pgtest.Logger(t)))
	t.Log(out.String())
	found := regexp.MustCompile(`overtook (\d+) newsletters`).FindStringSubmatch(out.String())
	require.NotNil(t, found, out.String())
	overtaken, err := strconv.Atoi(found[1])
	require.NoError(t, err)
	require.Greater(t, overtaken, backlog-1000)
}
