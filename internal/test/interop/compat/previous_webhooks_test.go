package compat

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// A receiver may have handled an attempt that has failed for the sender. It recognises the retry only by its id.
func TestTheChangelogsIDOfAWaitingWebhookIsThatOfItsEarlierAttempts(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	changelog, err := os.ReadFile(harness.Root("CHANGELOG.md"))
	require.NoError(t, err)
	expressions := regexp.MustCompile("'job_[^`]*").FindAllString(string(changelog), -1)
	require.Len(t, expressions, 2)

	for i, schema := range []string{"rebase", "billing"} {
		t.Run(schema, func(t *testing.T) {
			t.Parallel()
			ctx, pool := t.Context(), pgtest.Empty(t)
			ids := make(chan string, 10)
			receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				ids <- r.Header.Get("webhook-id")
				w.WriteHeader(http.StatusInternalServerError)
			}))
			defer receiver.Close()
			run(t, build(t, previous, "deliver"), pool, schema, receiver.URL)

			id := strings.ReplaceAll(expressions[i], "SCHEMA", schema)
			_, err := pool.Exec(ctx, `update `+schema+`.jobs set run_at = now(), payload = payload || jsonb_build_object('id', `+id+`)`)
			require.NoError(t, err)
			q := rebase.New(pool, &rebase.Options{Schema: schema})
			require.NoError(t, q.Migrate(ctx))
			endpoint := webhook.Endpoint{URL: receiver.URL, Secrets: []webhook.Secret{webhook.NewSecret()}}
			client := webhook.NewClient(&webhook.ClientOptions{Allow: []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}})
			w := rebase.NewWorker(q, &rebase.WorkerOptions{Logger: pgtest.Logger(t)})
			webhook.New(q, webhook.Static(map[string]webhook.Endpoint{"crm": endpoint}), &webhook.Options{Client: client}).Register(w)
			_, err = w.RunOnce(ctx)
			require.NoError(t, err)

			require.Len(t, ids, 2)
			first, retry := <-ids, <-ids
			require.Equal(t, first, retry)
		})
	}
}
