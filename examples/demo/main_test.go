package main

import (
	"context"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// lines passes on what the program prints.
type lines chan string

func (l lines) Write(b []byte) (int, error) { l <- string(b); return len(b), nil }

func TestTheDashboardShowsLiveTraffic(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	out, ended := make(lines, 1), make(chan error, 1)
	go func() { ended <- run(ctx, pgtest.URL(t, r.Pool), out, pgtest.Logger(t)) }()
	address := regexp.MustCompile(`http://127\.0\.0\.1:\d+/`).FindString(harness.Await(t, out))
	get := func(path, host string) string {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, address+path, nil)
		require.NoError(t, err)
		req.Host, req.Close = host, true
		res, err := http.DefaultClient.Do(req)
		require.NoError(t, err)
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		return string(body)
	}
	r.Until(func() bool { return r.Count(`task = 'demo-make-invoice' and status = 'succeeded'`) > 0 }, "an order has its invoice")
	refund := "job?id=" + harness.Itoa(harness.Ask[int64](r, `select min(id) from rebase.jobs where task = 'demo-refund'`))
	r.Until(func() bool { return strings.Contains(get(refund, ""), "Value of the signal") }, "a refund waits for its approval")
	r.Until(func() bool {
		return harness.Ask[bool](r, `select exists (select from rebase.output where step = 'open ticket')`)
	}, "the refund has output")
	r.Until(func() bool { return strings.Contains(get("", ""), "demo-sync-crm") }, "the overview has the tasks")
	r.Until(func() bool { return strings.Contains(get("schedules", ""), "demo-stock") }, "there is a schedule")
	r.Until(func() bool { return strings.Contains(get("webhooks", ""), "delivered") }, "a partner has received a webhook")
	require.Equal(t, "404 page not found\n", get("", "other.example"))
	stop()
	require.NoError(t, harness.Await(t, ended))
}
