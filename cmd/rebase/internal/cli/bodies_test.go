package cli_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/webhook"
)

func TestASearchInPayloadsStatesHowToFindAWebhook(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	hooks := webhook.New(d.q, webhook.Static(nil), nil)
	delivery := webhook.Delivery{Endpoint: "acme", Event: "paid", Body: []byte(`{"order":"A-4711"}`), Meta: map[string]string{"order": "A-4711"}}
	require.NoError(t, pgx.BeginFunc(t.Context(), d.pool, func(tx pgx.Tx) error {
		_, err := hooks.Send(t.Context(), tx, delivery)
		return err
	}))

	const note = "does not see the bodies of webhooks"
	require.NotContains(t, d.run("list", "--payload", "A-4711").err, note, "no worker sends webhooks")
	harness.NewRigOn(t, d.pool).IdleWorker(webhook.Task)
	r := d.run("list", "--status", "all", "--payload", "A-4711")
	require.Empty(t, r.out)
	require.Contains(t, r.err, note)
	require.Contains(t, d.run("cancel", "--payload", "A-4711", "--dry-run").err, note)
	require.NotContains(t, d.run("list", "--task", "mail", "--payload", "A-4711").err, note)
	require.Contains(t, d.ok("list", "--status", "all", "--meta", "order=A-4711"), webhook.Task)
	require.Contains(t, d.ok("list", "--lane", "acme"), webhook.Task)
}
