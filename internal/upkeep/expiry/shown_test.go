package expiry_test

// Explain, lists and timelines promise no run after the expiry.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestNoTextPromisesARunAfterTheExpiry(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const cancelled = `^expires in [^,]+, and is cancelled if it still waits then$`
	for name, c := range map[string]struct {
		handler                  rebase.Handler
		expiresIn                time.Duration
		sentence, list, timeline string
	}{
		"a retry in time": {answers(harness.ErrBoom), 3 * time.Hour,
			`is due in \S+ and expires in \S+, for attempt 2 of 3, after: boom$`, `^(due|retry) in`, `^attempt 2 of 3 is due`},
		"a retry that is too late": {answers(harness.ErrBoom), 30 * time.Minute,
			`\) expires in \S+, before it is due; it is then cancelled; last error: boom$`, `^expires in`, cancelled},
		"a sleep": {sleeps, time.Hour, `\) expires in \S+, before its sleep in "nap" ends; it is then cancelled$`, `^expires in`, cancelled},
		"a signal": {awaits, time.Hour,
			`waits for "go"; it expires in \S+, and is cancelled if it still waits then$`, `^after signal “go”, or expires in`, cancelled},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			id := r.Enqueue("t", &options{ExpiresIn: c.expiresIn})
			r.Drain(map[string]rebase.Handler{"t": c.handler})
			x := r.Explain(id)
			require.Regexp(t, c.sentence, x.String())
			require.Regexp(t, c.list, format.When(x.At, x.Job, format.WaitOf(x)).Text)
			steps := format.Steps(x.Job, x.At)
			require.Regexp(t, c.timeline, steps[len(steps)-1].Text)

			pass(r, id)
			x = r.Explain(id)
			require.Regexp(t, `^expired .* ago$`, format.When(x.At, x.Job, format.WaitOf(x)).Text)
		})
	}
}

func TestTheLastErrorOfAnExpiredJobCanBeFound(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	failed, withdrawn := r.Enqueue("t", inAnHour()), r.Enqueue("t", inAnHour())
	r.Drain(map[string]rebase.Handler{"t": answers(harness.ErrBoom)})
	waited := r.Enqueue("t", inAnHour())
	require.NoError(t, r.Q.Edit(t.Context(), failed, rebase.Edit{Payload: 1}))
	require.NoError(t, r.Q.Cancel(t.Context(), withdrawn, "unwanted"))
	pass(r, failed, waited)
	sweep(r)
	require.Regexp(t, `and was cancelled; last error: boom$`, r.Explain(failed).String())
	require.Regexp(t, `and was cancelled$`, r.Explain(waited).String())
	require.Equal(t, []int64{failed}, r.Listed(rebase.Filter{ErrorContains: "boom"}))
	require.Equal(t, []int64{failed, waited}, r.Listed(rebase.Filter{ErrorContains: "expired"}))
}

func TestExplainSaysThatOnlyARetryRunsAnExpiredDeadLetter(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", inAnHour())
	r.Ended(id, rebase.StatusFailed)
	require.NotContains(t, r.Explain(id).String(), "expired")
	pass(r, id)
	require.Contains(t, r.Explain(id).String(), "has expired, so only a retry runs it")
}
