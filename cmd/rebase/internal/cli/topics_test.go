package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// publish subscribes the task crm to the topic paid, and publishes an event.
func (d *desk) publish(key string) {
	d.exec(`insert into rebase.subscriptions (topic, task) values ('paid', 'crm') on conflict do nothing`)
	tx, err := d.pool.Begin(d.t.Context())
	require.NoError(d.t, err)
	_, err = rebase.Topic[int]("paid").PublishTx(d.t.Context(), d.q, tx, 1, &rebase.EnqueueOptions{IdempotencyKey: key})
	require.NoError(d.t, err)
	require.NoError(d.t, tx.Commit(d.t.Context()))
}

func TestUnsubscribeAsksAndEndsASubscription(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.publish("")
	require.Contains(t, d.fails(3, "unsubscribe", "crm", "paid", "--yes"), `task "paid" does not subscribe to topic "crm"`)
	require.Contains(t, d.fails(5, "unsubscribe", "paid", "crm"), "This will unsubscribe task crm from topic paid.")
	require.Equal(t, "would unsubscribe task crm from topic paid\n", d.ok("unsubscribe", "paid", "crm", "--dry-run"))
	r := d.run("unsubscribe", "paid", "crm", "--yes", "--json")
	require.JSONEq(t, `{"topic": "paid", "task": "crm", "done": true, "dry_run": false}`, r.out)
	require.Contains(t, r.err, "rebase cancel --task crm")
	d.exec(`select rebase.publish('paid')`)
	require.Equal(t, 1, d.count("true"))
}

func TestListFindsAnEventByItsKey(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.publish("order-4201")
	d.publish("order-4202")
	require.Contains(t, d.run("list", "--key", "order-4201").err, "--event-key order-4201")
	require.Equal(t, []int64{1}, ids(decode[row](t, d.ok("list", "--event-key", "order-4201", "--json"))))
}

func TestShowNamesTheSourceAndTheSubscribersOfACancellation(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.exec(`insert into rebase.subscriptions (topic, task) values ('cancelled:checkout', 'release')`)
	d.enqueue("checkout", nil)
	d.ok("cancel", "1")
	require.Regexp(t, `(?m)^subscribers +2$`, d.ok("show", "1"))
	require.Regexp(t, `(?m)^source +1$`, d.ok("show", "2"))
	require.Contains(t, d.ok("show", "1", "--json"), `"subscribers":[2]`)
	require.Contains(t, d.ok("show", "2", "--json"), `"source":1`)
	d.ok("unsubscribe", "cancelled:checkout", "release", "--yes")
}
