package cli_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

func TestWaitingJobsAreSummarizedListedAndCancelled(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	require.Contains(t, d.ok("waiting"), "no job waits")
	for range 3 {
		d.enqueue("post", &rebase.EnqueueOptions{Sequence: "account-7"})
	}
	d.enqueue("order", nil)
	d.enqueue("order", nil)
	d.drain("post", func(context.Context, *rebase.Job) error { return rebase.Permanent(errors.New("ledger is closed")) })
	d.drain("order", order(0))
	require.NoError(t, rebase.Signal[any]("approve").Send(t.Context(), d.q, 4, nil))

	out := d.ok("waiting")
	t.Log("\n" + out)
	require.Regexp(t, `(?m)^turn +2\nsignal +2$`, out)
	require.Regexp(t, `(?m)^approved +order +1 +approve$`, out)
	require.Regexp(t, `(?m)^account-7 +2 +1 +post +failed .* ledger is closed$`, out)
	require.NotContains(t, d.ok("waiting", "--task", "order"), "account-7")
	require.Contains(t, d.ok("waiting", "--json"), `{"signal":"approved","task":"order","jobs":1,"unreceived":"approve"}`)

	require.Regexp(t, `^ID.*\n +5 .* after signal approved\n +4 .* after signal approved; was sent approve\n$`, d.ok("list", "--signal", "approved", "--newest"))
	require.Regexp(t, `^ID.*\n +3 .*\n +2 .* in its turn\n$`, d.ok("list", "--waits-for", "turn", "--newest"))
	require.Contains(t, d.ok("cancel", "--unreceived", "approve", "--yes"), "cancelled 1 of 1")
	for _, args := range [][]string{{"list", "--waits-for", "godot"}, {"list", "--signal", "a", "--status", "failed"}, {"redrive", "--waits-for", "retry", "--yes"}} {
		require.Equal(t, 2, d.run(args...).code, args)
	}
}
