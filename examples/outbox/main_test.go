// The publishers are further processes of the test binary, so TestMain does the same as main.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) {
	if os.Getenv(brokerVariable) != "" {
		if err := work(context.Background()); err != nil {
			fmt.Fprintln(os.Stderr, "outbox:", err)
			os.Exit(1)
		}
		return
	}
	pgtest.Main(m)
}

// deadline returns the context of a whole test. Its limit is long, because the machine may be slow.
func deadline(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func openBroker(ctx context.Context, t *testing.T) *broker {
	b, err := startBroker(ctx)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.close()) })
	return b
}

func TestProgramPublishesCommittedOrdersOnly(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	require.NoError(t, run(deadline(t), pgtest.URL(t, pgtest.New(t)), &out))
	t.Log(out.String())
	require.Contains(t, out.String(), "order 2 is rolled back")
	require.Contains(t, out.String(), "job 4 has run again in another process: succeeded after 2 runs")
	require.Regexp(t, `the stream has 4 messages:
  orders.placed  {"id": 1, "cents": 1250, "event_id": "\w+"}
  orders.paid  {"id": 1, "cents": 1250, "event_id": "\w+"}
  orders.placed  {"id": 3, "cents": 4800, "event_id": "\w+"}
  orders.paid  {"id": 3, "cents": 4800, "event_id": "\w+"}
`, out.String())
}

func TestAnEventIsPublishedAlthoughItsJobHasAnOldID(t *testing.T) {
	t.Parallel()
	ctx, pool := deadline(t), pgtest.New(t)
	s := &shop{pool: pool, queue: rebase.New(pool, nil)}
	require.NoError(t, s.migrate(ctx))
	b := openBroker(ctx, t)
	for _, cents := range []int{100, 200} {
		_, err := s.place(ctx, cents, true)
		require.NoError(t, err)
		require.NoError(t, publishAll(ctx, s, b))
		_, err = pool.Exec(ctx, `-- a failover loses the order
			truncate rebase.jobs, rebase_outbox.orders restart identity`)
		require.NoError(t, err)
	}
	both := []string{string(OrderPlaced), string(OrderPaid)}
	require.Equal(t, map[Order][]string{{1, 100}: both, {1, 200}: both}, events(ctx, t, b))
}

// Guarantees 1 and 2: each committed order has its events, in order, whatever happens to the publishers.
func TestEachEventIsInTheStreamOnceAlthoughPublishersAreKilled(t *testing.T) {
	t.Parallel()
	ctx, pool := deadline(t), pgtest.New(t)
	s := &shop{pool: pool, queue: rebase.New(pool, nil)}
	require.NoError(t, s.migrate(ctx))
	b := openBroker(ctx, t)
	for i := range 60 {
		if _, err := s.place(ctx, i, i%4 != 0); i%4 == 0 {
			require.ErrorIs(t, err, errDeclined)
		} else {
			require.NoError(t, err)
		}
	}
	for range 3 {
		require.NoError(t, publishAndDie(ctx, s, b))
	}
	require.NoError(t, publishAll(ctx, s, b))

	rows, err := pool.Query(ctx, `select id, cents from rebase_outbox.orders`)
	require.NoError(t, err)
	orders, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Order])
	require.NoError(t, err)
	require.Len(t, orders, 45)
	want := map[Order][]string{}
	for _, order := range orders {
		want[order] = []string{string(OrderPlaced), string(OrderPaid)}
	}
	require.Equal(t, want, events(ctx, t, b))

	var killed int // between the publish and the end of the job
	require.NoError(t, pool.QueryRow(ctx, `
		select count(*) from rebase.jobs where history->0->>'outcome' = 'crashed'`).Scan(&killed))
	require.GreaterOrEqual(t, killed, 3)
}

// events returns the subjects of the messages about each order.
func events(ctx context.Context, t *testing.T, b *broker) map[Order][]string {
	events := map[Order][]string{}
	messages, err := b.messages(ctx)
	require.NoError(t, err)
	for _, m := range messages {
		var event Order
		require.NoError(t, json.Unmarshal(m.Data, &event))
		events[event] = append(events[event], m.Subject)
	}
	return events
}

// The guarantee ends with the duplicate window, after which the stream no longer knows an id.
func TestJobThatRunsAgainAfterTheDuplicateWindowPublishesTwice(t *testing.T) {
	t.Parallel()
	ctx := deadline(t)
	b := openBroker(ctx, t)
	js, err := jetstream.New(b.conn)
	require.NoError(t, err)
	short := stream
	short.Duplicates = 100 * time.Millisecond // the minimum
	_, err = js.UpdateStream(ctx, short)
	require.NoError(t, err)
	job := &rebase.Job{ID: 1, Task: string(OrderPlaced), Payload: json.RawMessage(`{"id": 1, "event_id": "a"}`)}
	for len(events(ctx, t, b)[Order{ID: 1}]) < 2 {
		require.NoError(t, publish(js)(ctx, job))
	}
	messages, err := b.messages(ctx)
	require.NoError(t, err)
	require.GreaterOrEqual(t, messages[1].Time.Sub(messages[0].Time), short.Duplicates)
}
