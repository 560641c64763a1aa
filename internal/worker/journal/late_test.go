package journal_test

// The dead letters for which the preview of a retry advises to forget a wait. cmd/rebase/internal/advice follows that advice.

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/store/details"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestOnlyATimeoutToWhichAJobHasNotReactedNeedsAnEdit(t *testing.T) {
	pgtest.InRaceCheck(t)
	t.Parallel()
	awaiting := func(timeout time.Duration) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error { return third(approved.Await(ctx, job, timeout)) }
	}
	selecting := func(ctx context.Context, job *rebase.Job) error {
		return second(job.Select(ctx, "answer", time.Hour, approved))
	}
	refunding := func(err error) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			return second(rebase.Step(ctx, job, "refund", func(context.Context) (int, error) { return 1, err }))
		}
	}
	await, dies := awaiting(time.Hour), rebase.Permanent(harness.ErrBoom)
	for name, c := range map[string]struct {
		calls   rebase.Handler
		signals int // before the job begins
		wait    string
	}{
		"Await":                {calls: await, wait: "approved"},
		"Select":               {calls: selecting, wait: "answer"},
		"after a step":         {calls: inOrder(refunding(nil), await), wait: "approved"},
		"a refund":             {calls: inOrder(await, refunding(nil))},
		"a refund that failed": {calls: inOrder(await, refunding(dies))},
		"a signal in time":     {calls: await, signals: 1},
		"a second round":       {calls: inOrder(await, await), signals: 1},
		"a poll":               {calls: awaiting(-1)},
		"a Sleep":              {calls: sleeping("approved")},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			pool, _ := bridge.Queue(r.Q)
			timeouts := func() []details.Repeat {
				list, err := details.Repeats(t.Context(), pool, []int64{r.id, 4711})
				require.NoError(t, err)
				return list
			}
			for range c.signals {
				r.send(1)
			}
			h := inOrder(c.calls, answering(dies))
			if r.continues(h).Status == pending {
				require.Empty(t, timeouts())
				require.Equal(t, failed, r.wakes(h).Status)
			}
			if c.wait == "" {
				require.Empty(t, timeouts())
				return
			}
			require.Equal(t, []details.Repeat{{Job: r.id, Name: c.wait, Timeout: true}}, timeouts())
			r.send(7)
			require.Equal(t, []details.Repeat{{Job: r.id, Name: c.wait, Timeout: true, Signalled: true}}, timeouts())
		})
	}
}
