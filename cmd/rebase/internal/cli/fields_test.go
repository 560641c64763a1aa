package cli_test

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
)

// The flag --payload-fields.

const customer7 = `{"customer":7}`

func (d *desk) customers() {
	d.exec(`insert into rebase.jobs (task, payload, run_at) select 'mail', p::jsonb, now() + interval '1 day'
		from unnest(array['{"customer": 7, "to": "ann"}', '{"customer": 70, "to": "bob"}', '{"for": {"customer": 7}, "to": "eve"}']) p`)
}

func TestPayloadFieldsSelectsForEachCommand(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.customers()
	preview := d.run("cancel", "--payload-fields", customer7, "--dry-run")
	for _, out := range []string{d.ok("list", "--payload-fields", customer7), preview.out + preview.err} {
		require.Contains(t, out, "ann")
		require.NotRegexp(t, "bob|eve", out)
	}
	require.Contains(t, d.ok("list", "--payload", `{"customer": 7}`), "eve", "--payload searches a text")

	d.ok("run-now", "--payload-fields", customer7, "--yes")
	require.Equal(t, 1, d.count(`id = 1 and run_at <= now()`))
	d.ok("cancel", "--payload-fields", customer7, "--yes")
	require.Equal(t, 1, d.count(`id = 1 and status = 'cancelled'`))
	d.ok("redrive", "--status", "cancelled", "--payload-fields", customer7, "--yes")
	require.Equal(t, 1, d.count(`id = 1 and status = 'pending'`))
	d.ok("delete", "--status", "pending", "--payload-fields", customer7, "--yes")
	require.Equal(t, 2, d.count(`true`))
	require.Equal(t, 2, d.count(`id > 1 and status = 'pending' and run_at > now()`))
}

func TestPayloadFieldsRefusesWhatWouldSelectTheWrongJobs(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.customers()
	for text, reason := range map[string]string{
		``: "for example", `customer=7`: "for example", `{"customer": }`: "for example", `{'customer': 7}`: "double quotation marks",
		`{}`: "empty object", `{"for": {}}`: `$["for"] is an empty object`, `null`: "is null", `{"to": "\u0000"}`: `$["to"]`,
	} {
		message := d.fails(2, "delete", "--status", "pending", "--payload-fields", text, "--yes")
		require.Contains(t, message, "--payload-fields")
		require.Contains(t, message, reason)
	}
	require.Contains(t, d.fails(2, "cancel", "--payload-fields", customer7, "--payload-fields", `{"to": "bob"}`, "--yes"), "takes only one value")
	require.Equal(t, 3, d.count(`status = 'pending'`))
}

func TestPayloadFieldsSelectsOnANodeOfACluster(t *testing.T) {
	t.Parallel()
	eu, us := newDesk(t), newDesk(t)
	eu.customers()
	us.customers()
	us.exec(`create index on rebase.jobs using gin (payload jsonb_path_ops)`)
	eu.setNodes(eu.as("eu"), us.as("us"))
	_, body := ask(t, http.MethodGet, eu.dashboard()+"nodes/us/jobs?fields="+url.QueryEscape(customer7), "")
	require.Contains(t, body, "1 job whose payload has")

	eu.ok("cancel", "--payload-fields", customer7, "--yes", "--node", "us")
	require.Equal(t, 1, us.count(`status = 'cancelled'`))
	require.Zero(t, eu.count(`status = 'cancelled'`))
	eu.ok("cancel", "--payload-fields", customer7, "--yes", "--node", "eu")
	require.Equal(t, 1, eu.count(`status = 'cancelled'`))
}
