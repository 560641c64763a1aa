package webhook_test

// Publish enqueues a delivery for each subscriber in the caller's transaction, with a constant number of statements, and sends
// no SQL for invalid input.

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// lanes returns the endpoints of the jobs, by id.
func (r *rig) lanes() []string {
	r.t.Helper()
	rows, err := r.pool.Query(r.t.Context(), `select lane from rebase.jobs order by lane`)
	require.NoError(r.t, err)
	lanes, err := pgx.CollectRows(rows, pgx.RowTo[string])
	require.NoError(r.t, err)
	return lanes
}

// Each subscriber gets a delivery of its own, with the same body, if and only if the transaction commits.
func TestPublishedEventsArriveIfTheTransactionCommits(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	first, second, other := receive(t, nil), receive(t, nil), receive(t, nil)
	s := r.pgStore()
	require.NoError(t, s.Put(t.Context(), "first", r.subscriber(first.addr, "order.paid")))
	require.NoError(t, s.Put(t.Context(), "other", r.subscriber(other.addr, "invoice.*")))
	require.NoError(t, s.Put(t.Context(), "second", r.subscriber(second.addr, "order.*")))
	d := r.dispatcher(s, nil)
	event := webhook.Delivery{Event: "order.paid", Body: []byte(paid)}
	for _, commit := range []bool{false, true} {
		tx, err := r.pool.Begin(t.Context())
		require.NoError(t, err)
		sent, err := d.Publish(t.Context(), tx, event)
		require.NoError(t, err)
		require.Len(t, sent, 2)
		require.NotEqual(t, sent[0].ID, sent[1].ID)
		if commit {
			require.NoError(t, tx.Commit(t.Context()))
		} else {
			require.NoError(t, tx.Rollback(t.Context()))
		}
	}
	require.Equal(t, []string{"first", "second"}, r.lanes())
	require.Equal(t, 2, r.once(d))
	for _, to := range []*receiver{first, second} {
		require.Len(t, to.all(), 1)
		require.Equal(t, paid, string(to.all()[0].body))
	}
	require.Empty(t, other.all())

	sent, err := d.Publish(t.Context(), nil, event)
	require.NoError(t, err)
	require.Len(t, sent, 2, "without a transaction, Publish commits")
	require.Equal(t, 2, r.once(d))
}

func TestPublishWithoutASubscriberSendsNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.pgStore()
	r.put(s, map[string][]string{"none": nil, "other": {"invoice.*"}})
	for _, store := range []webhook.Store{s, webhook.Static(nil)} {
		sent, err := r.dispatcher(store, nil).Publish(t.Context(), nil, webhook.Delivery{Event: "order.paid"})
		require.NoError(t, err)
		require.Empty(t, sent)
	}
	require.Empty(t, r.lanes())
}

// noSQL is a transaction that panics if it is used.
type noSQL struct{ pgx.Tx }

func TestInvalidEventsAreRejectedBeforeAnySQL(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	d := r.dispatcher(r.pgStore(), nil)
	for _, c := range []struct {
		field, reason string
		delivery      webhook.Delivery
	}{
		{"endpoint", `"shop" is set, but Publish finds the endpoints by the event`, webhook.Delivery{Endpoint: "shop", Event: "order.paid"}},
		{"event", `"" has 0 bytes, not 1 to 255`, webhook.Delivery{}},
		{"event", `"` + strings.Repeat("x", 40) + `" has 256 bytes, not 1 to 255`, webhook.Delivery{Event: strings.Repeat("x", 256)}},
		{"event", `"a\x00" contains a control character`, webhook.Delivery{Event: "a\x00"}},
		{"event", `"\xff" is not UTF-8`, webhook.Delivery{Event: "\xff"}},
		{"event", `"order.*" contains an asterisk`, webhook.Delivery{Event: "order.*"}},
		{"event", `"order.paid " begins or ends with white space`, webhook.Delivery{Event: "order.paid "}},
		{"content_type", `"a\nb" contains a control character`, webhook.Delivery{Event: "order.paid", ContentType: "a\nb"}},
	} {
		_, err := d.Publish(t.Context(), noSQL{}, c.delivery)
		e, ok := errors.AsType[*rebase.PayloadError](err)
		require.True(t, ok, "%v", err)
		require.Equal(t, []string{webhook.Task, c.field, c.reason}, []string{e.Task, e.Field, e.Reason})
	}
	for _, err := range r.pgStore().Endpoints(t.Context(), noSQL{}, "a\x00") {
		require.EqualError(t, err, `webhook: endpoints: event "a\x00" contains a control character`)
	}
}

// The queue checks the size of the body and the other options after the store has listed the endpoints.
func TestATransactionStaysUsableAfterAnInvalidDelivery(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.pgStore()
	r.put(s, map[string][]string{"a": {"*"}, "b": {"*"}})
	d := r.dispatcher(s, nil)
	tx, err := r.pool.Begin(t.Context())
	require.NoError(t, err)
	for field, bad := range map[string]webhook.Delivery{
		"endpoint":        {Endpoint: "a", Event: "x"},
		"idempotency_key": {Event: "x", Key: "\xff"},
		"meta":            {Event: "x", Meta: map[string]string{"": "x"}},
		"payload":         {Event: "x", Body: make([]byte, 1<<20)},
	} {
		_, err := d.Publish(t.Context(), tx, bad)
		e, ok := errors.AsType[*rebase.PayloadError](err)
		require.True(t, ok, "%s: %v", field, err)
		require.Equal(t, field, e.Field)
	}
	_, err = d.Publish(t.Context(), tx, webhook.Delivery{Event: "x"})
	require.NoError(t, err)
	require.NoError(t, tx.Commit(t.Context()))
	require.Equal(t, []string{"a", "b"}, r.lanes())
}

func TestPublishNeedsAStoreThatListsItsEndpoints(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	_, err := r.dispatcher(&shelf{}, nil).Publish(t.Context(), noSQL{}, webhook.Delivery{Event: "order.paid"})
	require.EqualError(t, err, "webhook: publish: the store *webhook_test.shelf is not a Lister: it needs the method Endpoints")
}

// A listing lists an endpoint twice, and a disabled one.
type listing struct{ webhook.Store }

func (listing) Endpoints(context.Context, pgx.Tx, string) iter.Seq2[webhook.EndpointState, error] {
	return func(yield func(webhook.EndpointState, error) bool) {
		for _, state := range []webhook.EndpointState{{ID: "a"}, {ID: "off", Disabled: "by hand"}, {ID: "a"}, {ID: "b"}} {
			if !yield(state, nil) {
				return
			}
		}
	}
}

func TestPublishSendsOnceToEachEnabledEndpointOfAnyStore(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	sent, err := r.dispatcher(listing{webhook.Static(nil)}, nil).Publish(t.Context(), nil, webhook.Delivery{Event: "x"})
	require.NoError(t, err)
	require.Len(t, sent, 2)
	require.Equal(t, []string{"a", "b"}, r.lanes())
}

// There is at most one unfinished delivery of a key for each endpoint. A new subscriber still gets the event.
func TestAKeyOfAnEventAppliesToEachEndpointSeparately(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.pgStore()
	d := r.dispatcher(s, nil)
	event := webhook.Delivery{Event: "order.paid", Key: "order 1"}
	r.put(s, map[string][]string{"a": {"*"}, "c": {"*"}})
	first, err := d.Publish(t.Context(), nil, event)
	require.NoError(t, err)
	require.Len(t, first, 2)
	r.put(s, map[string][]string{"b": {"*"}})
	second, err := d.Publish(t.Context(), nil, event)
	require.NoError(t, err)
	require.Len(t, second, 3)
	require.Equal(t, webhook.Sent{JobID: first[0].JobID, Duplicate: true}, second[0])
	require.False(t, second[1].Duplicate)
	require.Equal(t, webhook.Sent{JobID: first[1].JobID, Duplicate: true}, second[2])
	require.Equal(t, []string{"a", "b", "c"}, r.lanes())
}

// A counter records the statements of a pool.
type counter struct {
	mu         sync.Mutex
	statements []string
}

func (c *counter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.statements = append(c.statements, data.SQL)
	return ctx
}

func (c *counter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// take returns the number of statements since the last call.
func (c *counter) take() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer func() { c.statements = nil }()
	return len(c.statements)
}

// The pool has one connection, so a Publish that used a second one would wait until the deadline.
func TestPublishToAThousandEndpointsSendsTwoStatementsOnTheCallersConnection(t *testing.T) {
	t.Parallel()
	count := &counter{}
	pool := pgtest.NewWith(t, func(cfg *pgxpool.Config) {
		cfg.MaxConns, cfg.ConnConfig.Tracer = 1, count
	})
	s := storeOn(pool, newSealer(t, 'k'))
	require.NoError(t, s.Migrate(t.Context()))
	_, err := pool.Exec(t.Context(), `
		insert into rebase.webhook_endpoints (id, sealed, target, events)
		select 'endpoint ' || i, '', '', '{order.*}' from generate_series(1, 1000) i`)
	require.NoError(t, err)
	d := webhook.New(rebase.New(pool, nil), s, &webhook.Options{Client: http.DefaultClient})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	tx, err := pool.Begin(ctx)
	require.NoError(t, err)
	count.take()
	sent, err := d.Publish(ctx, tx, webhook.Delivery{Event: "order.paid", Body: []byte(paid)})
	require.NoError(t, err)
	require.Len(t, sent, 1000)
	require.Equal(t, 2, count.take())
	require.NoError(t, tx.Commit(ctx))
}

// Transactions that publish the same keys wait for each other, and do not deadlock.
func TestConcurrentEventsWithTheSameKeyMakeOneDeliveryForEachEndpoint(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.pgStore()
	subscriptions := map[string][]string{}
	for i := range 20 {
		subscriptions[fmt.Sprint("endpoint ", i)] = []string{"order.*"}
	}
	r.put(s, subscriptions)
	d := r.dispatcher(s, nil)
	var wg sync.WaitGroup
	made := make(chan int, 8)
	for range cap(made) {
		wg.Go(func() {
			n := 0
			err := pgx.BeginFunc(t.Context(), r.pool, func(tx pgx.Tx) error {
				sent, err := d.Publish(t.Context(), tx, webhook.Delivery{Event: "order.paid", Key: "order 1"})
				for _, one := range sent {
					if !one.Duplicate {
						n++
					}
				}
				return err
			})
			if err != nil {
				t.Error(err)
			}
			made <- n
		})
	}
	wg.Wait()
	close(made)
	total := 0
	for n := range made {
		total += n
	}
	require.Equal(t, 20, total)
	require.Len(t, r.lanes(), 20)
}

// Deliveries do not use the subscriptions. So an invalid one does not end them, but Publish reports it.
func TestAStaticStoreReportsAnInvalidSubscriptionToPublish(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	to := receive(t, nil)
	d := r.dispatcher(webhook.Static(map[string]webhook.Endpoint{
		"fine": r.subscriber(to.addr, "order.paid"), "shop": r.subscriber(to.addr, "order*"),
	}), nil)
	require.Equal(t, rebase.StatusSucceeded, r.attempt(d, r.send(d).JobID).Status)
	_, err := d.Publish(t.Context(), nil, webhook.Delivery{Event: "order.paid"})
	e, ok := errors.AsType[*webhook.EndpointError](err)
	require.True(t, ok, "%v", err)
	require.Equal(t, "Events", e.Field)
	require.ErrorContains(t, err, `webhook: publish: webhook: endpoint "shop": `)
}

func TestPublishWithoutTheTableNamesMigrate(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	_, err := r.dispatcher(storeOn(r.pool, newSealer(t, 'k')), nil).Publish(t.Context(), nil, webhook.Delivery{Event: "order.paid"})
	require.ErrorContains(t, err, "the table is missing; call PGStore.Migrate")
}

// A service that only enqueues must not read the sealed data.
func TestPublishReadsOnlyColumnsWithoutSecrets(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.put(r.pgStore(), map[string][]string{"shop": {"order.*"}})
	role, pool := newRole(t, r.pool)
	_, err := r.pool.Exec(t.Context(), `
		grant usage on schema rebase to `+role+`;
		grant insert, select on rebase.jobs to `+role+`;
		grant usage on sequence rebase.jobs_id_seq to `+role+`;
		grant select (id, target, events, disabled_at) on rebase.webhook_endpoints to `+role, pgx.QueryExecModeSimpleProtocol)
	require.NoError(t, err)
	d := webhook.New(rebase.New(pool, nil), storeOn(pool, newSealer(t, 'k')), &webhook.Options{Client: http.DefaultClient})
	sent, err := d.Publish(t.Context(), nil, webhook.Delivery{Event: "order.paid"})
	require.NoError(t, err)
	require.Len(t, sent, 1)
}

// The caller's transaction may have a search_path in which PostgreSQL's names mean something else.
func TestPublishDoesNotDependOnTheSearchPath(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	desk := harness.NewRig(t)
	s := storeOn(desk.Pool, newSealer(t, 'k'))
	require.NoError(t, s.Migrate(t.Context()))
	e := endpointTo(t, "http://a.test")
	e.Events = []string{"order.*"}
	require.NoError(t, s.Put(t.Context(), "shop", e))
	d := webhook.New(desk.Q, storeOn(desk.Pool, newSealer(t, 'k')), &webhook.Options{Client: http.DefaultClient})
	tx, err := desk.Hostile(pgx.QueryExecModeCacheStatement, true).Begin(t.Context())
	require.NoError(t, err)
	sent, err := d.Publish(t.Context(), tx, webhook.Delivery{Event: "order.paid"})
	require.NoError(t, err)
	require.Len(t, sent, 1)
	require.Equal(t, []string{"shop"}, listed(t, s, tx, ""))
	require.NoError(t, tx.Commit(t.Context()))
}
