package webhook_test

// The events to which endpoints subscribe: which patterns are valid, which endpoints match an event, and what a list of
// endpoints shows.

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// subscriber returns an endpoint that subscribes to the events.
func (r *rig) subscriber(hostport string, events ...string) webhook.Endpoint {
	e := r.endpoint(hostport)
	e.Events = events
	return e
}

// put stores an endpoint for each id, which subscribes to the events.
func (r *rig) put(s *webhook.PGStore, subscriptions map[string][]string) {
	r.t.Helper()
	for id, events := range subscriptions {
		require.NoError(r.t, s.Put(r.t.Context(), id, r.subscriber("a.test", events...)))
	}
}

// listed returns the ids of the endpoints that a store lists for the event.
func listed(t testing.TB, s webhook.Lister, tx pgx.Tx, event string) (ids []string) {
	t.Helper()
	for e, err := range s.Endpoints(t.Context(), tx, event) {
		require.NoError(t, err)
		ids = append(ids, e.ID)
	}
	return ids
}

// Both stores follow the same rules. Text has no special meaning in them, except the asterisk.
func TestAnEventMatchesItsNameItsPrefixesAndTheAsterisk(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	subscriptions := map[string][]string{
		"all":      {"*"},
		"item":     {"order.item.*"},
		"none":     nil,
		"order":    {"order.*"},
		"paid":     {"order.paid"},
		"several":  {"invoice.sent", "order.paid", "order.*", "order"},
		"strange":  {`{a,"b"}.*`, `%`, `_rder.paid`, `NULL`, `\`, `'; drop table x; --`, "заказ.*"},
		"with gap": {"order paid"},
	}
	s := r.pgStore()
	r.put(s, subscriptions)
	endpoints := map[string]webhook.Endpoint{}
	for id, events := range subscriptions {
		endpoints[id] = r.subscriber("a.test", events...)
	}
	fixed := webhook.Static(endpoints).(webhook.Lister)
	for event, want := range map[string][]string{
		"order.paid":             {"all", "order", "paid", "several"},
		"order":                  {"all", "several"},
		"order.item.added":       {"all", "item", "order", "several"},
		"order.item":             {"all", "order", "several"},
		"order.":                 {"all", "order", "several"},
		"orders.paid":            {"all"},
		"Order.paid":             {"all"},
		"order paid":             {"all", "with gap"},
		"NULL":                   {"all", "strange"},
		"null":                   {"all"},
		`%`:                      {"all", "strange"},
		`{a,"b"}.c`:              {"all", "strange"},
		`\`:                      {"all", "strange"},
		`'; drop table x; --`:    {"all", "strange"},
		"заказ.оплачен":          {"all", "strange"},
		strings.Repeat(".", 255): {"all"},
	} {
		require.Equal(t, want, listed(t, s, nil, event), event)
		require.Equal(t, want, listed(t, fixed, nil, event), event)
	}
	all := []string{"all", "item", "none", "order", "paid", "several", "strange", "with gap"}
	require.Equal(t, all, listed(t, s, nil, ""))
	require.Equal(t, all, listed(t, fixed, nil, ""))
}

// Services behind a pooler choose a mode in which pgx does not prepare statements.
func TestSubscriptionsWorkInEveryQueryMode(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.pgStore()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		cfg := r.pool.Config()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		s := storeOn(pool, newSealer(t, 'k'))
		for _, events := range [][]string{nil, {"NULL", `{a,"b"}.*`, `\`, "é"}} {
			require.NoError(t, s.Put(t.Context(), "shop", r.subscriber("a.test", events...)))
			e, err := s.Endpoint(t.Context(), "shop")
			require.NoError(t, err)
			require.Equal(t, events, e.Events, mode)
			for _, event := range events {
				require.Equal(t, []string{"shop"}, listed(t, s, nil, strings.Replace(event, "*", "c", 1)), mode)
			}
			require.Equal(t, []string{"shop"}, listed(t, s, nil, ""), mode)
		}
	}
}

// A state contains what an operator may see. The rig checks that its text contains no secret.
func TestListedEndpointsShowNoSecrets(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.pgStore()
	e := r.subscriber("a.test:8080", "order.*", "invoice.sent")
	require.NoError(t, s.Put(t.Context(), "off", e))
	require.NoError(t, s.Put(t.Context(), "off without a reason", e))
	require.NoError(t, s.Put(t.Context(), "on", e))
	require.NoError(t, s.Disable(t.Context(), "off", "status 410"))
	require.NoError(t, s.Disable(t.Context(), "off without a reason", ""))
	on := webhook.EndpointState{ID: "on", Host: "http://a.test:8080", Events: e.Events}
	off, silent := on, on
	off.ID, off.Disabled = "off", "status 410"
	silent.ID, silent.Disabled = "off without a reason", "no reason given"

	var states []webhook.EndpointState
	for state, err := range s.Endpoints(t.Context(), nil, "") {
		require.NoError(t, err)
		fmt.Fprintf(r.said, "%+v %#v\n", state, state)
		states = append(states, state)
	}
	require.Equal(t, []webhook.EndpointState{off, silent, on}, states)
	require.Equal(t, []string{"on"}, listed(t, s, nil, "order.paid"), "disabled endpoints get no events")

	broken := r.subscriber("a.test")
	broken.URL = "http://" + pathToken + ":" + queryToken + "@a.test"
	fixed := webhook.Static(map[string]webhook.Endpoint{"broken": broken, "on": e}).(webhook.Lister)
	states = nil
	for state, err := range fixed.Endpoints(t.Context(), nil, "") {
		require.NoError(t, err)
		states = append(states, state)
	}
	require.Equal(t, []webhook.EndpointState{{ID: "broken"}, on}, states)
}

// Both Validate and Put name the field and the value.
func TestInvalidSubscriptionsAreRejected(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.pgStore()
	const misplaced = ` has an asterisk in the wrong place: only "*" and ".*" at the end are allowed`
	for pattern, reason := range map[string]string{
		"":                       ` has 0 bytes, not 1 to 255`,
		".*":                     ` has 0 bytes, not 1 to 255`,
		"order*":                 misplaced,
		"*.paid":                 misplaced,
		"order.*.paid":           misplaced,
		"**":                     misplaced,
		"*.*":                    misplaced,
		" order.paid":            ` begins or ends with white space`,
		"order.paid\x00":         ` contains a control character`,
		"\xff":                   ` is not UTF-8`,
		strings.Repeat("x", 256): ` has 256 bytes, not 1 to 255`,
	} {
		e := r.subscriber("a.test", "order.paid", pattern)
		requireEndpointError(t, e.Validate(), "Events", fmt.Sprintf("%.40q", pattern)+reason)
		require.Equal(t, e.Validate(), s.Put(t.Context(), "shop", e))
	}
	many := r.subscriber("a.test", make([]string, 1001)...)
	requireEndpointError(t, s.Put(t.Context(), "shop", many), "Events", "1001 given, but only 1000 are allowed")
	require.Empty(t, listed(t, s, nil, ""))
}

// Enable reverses Disable, and keeps the subscriptions.
func TestAnEnabledEndpointGetsEventsAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.pgStore()
	ctx := t.Context()
	for _, id := range []string{"shop", "", "a\x00"} {
		require.ErrorIs(t, s.Enable(ctx, id), webhook.ErrNotFound)
	}
	r.put(s, map[string][]string{"shop": {"order.*"}})
	require.NoError(t, s.Disable(ctx, "shop", "status 410"))
	require.Empty(t, listed(t, s, nil, "order.paid"))
	for range 2 {
		require.NoError(t, s.Enable(ctx, "shop"))
		require.Equal(t, []string{"shop"}, listed(t, s, nil, "order.paid"))
	}
	_, err := s.Endpoint(ctx, "shop")
	require.NoError(t, err)
}

// With many endpoints, a Publish must not read the whole table in the caller's transaction.
func TestTheSubscribersOfAnEventAreFoundByTheirIndex(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	r.pgStore()
	ctx := t.Context()
	_, err := r.pool.Exec(ctx, `
		insert into rebase.webhook_endpoints (id, sealed, target, events)
		select i::text, repeat('x', 300)::bytea, '', case when i % 2 = 0 then array['event ' || i, 'order.' || i || '.*'] end
		from generate_series(1, 20000) i`)
	require.NoError(t, err)
	_, err = r.pool.Exec(ctx, `analyze rebase.webhook_endpoints`)
	require.NoError(t, err)
	for _, mode := range []string{"force_custom_plan", "force_generic_plan"} {
		err := pgx.BeginFunc(ctx, r.pool, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, "set local plan_cache_mode = "+mode); err != nil {
				return err
			}
			rows, err := tx.Query(ctx, "explain "+webhook.SubscribersSQL, []string{"order.12.paid", "*", "order.*", "order.12.*"})
			if err != nil {
				return err
			}
			plan, err := pgx.CollectRows(rows, pgx.RowTo[string])
			require.Contains(t, strings.Join(plan, "\n"), "Index Scan on webhook_endpoints_events")
			require.NotContains(t, strings.Join(plan, "\n"), "Seq Scan")
			return err
		})
		require.NoError(t, err)
	}
}
