package behaviour_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestPauseLaneStopsOneLaneAndKeepsItsLimits(t *testing.T) {
	t.Parallel()
	r, ctx := harness.NewRig(t), t.Context()
	limits := rebase.Limits{Task: "mail", Lane: "acme", Slots: 2, Rate: rebase.Rate{Jobs: 100, Per: time.Second, Burst: 10}, Reason: "their plan"}
	require.NoError(t, r.Q.SetLimits(ctx, limits))
	for range 2 {
		require.NoError(t, r.Q.PauseLane(ctx, "mail", "acme"))
	}
	paused := r.Enqueue("mail", &rebase.EnqueueOptions{Lane: "acme"})
	w := r.Sleeper(nil, "mail")
	w.Starts(r.Enqueue("mail", &rebase.EnqueueOptions{Lane: "other"}))
	require.Contains(t, r.Explain(paused).String(), "paused by the application; their plan")

	for range 2 {
		require.NoError(t, r.Elsewhere(rebase.Gated).ResumeLane(ctx, "mail", "acme"))
	}
	w.Starts(paused)
	r.Enqueue("mail", &rebase.EnqueueOptions{Delay: time.Hour}) // Stats lists the tasks that have jobs
	require.Equal(t, []rebase.Limits{limits}, r.Stats().Tasks[0].Limits)
}

func TestPauseLaneAndResumeLaneNameAnInvalidField(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	for _, c := range []struct{ task, lane, field string }{{"", "acme", "task"}, {"mail", "", "lane"}, {"mail", "a\x00", "lane"}} {
		for _, err := range []error{r.Q.PauseLane(t.Context(), c.task, c.lane), r.Q.ResumeLane(t.Context(), c.task, c.lane)} {
			invalid, ok := errors.AsType[*rebase.PayloadError](err)
			require.True(t, ok, "%v", err)
			require.Equal(t, c.field, invalid.Field)
		}
	}
	require.Zero(t, harness.Ask[int](r, `select count(*) from rebase.limits`))
}
