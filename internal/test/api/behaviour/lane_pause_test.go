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

func TestSettingAndRemovingLimitsEndsNoPause(t *testing.T) {
	t.Parallel()
	r, ctx := harness.NewRig(t), t.Context()
	stored := func() []string {
		return harness.List[string](r, `
			select concat_ws(', ', slots, case when paused then 'paused' end, case when held_until > now() then 'held' end, reason)
			from rebase.limits where lane = 'acme'`)
	}
	set := func(slots int, reason string) {
		require.NoError(t, r.Q.SetLimits(ctx, rebase.Limits{Task: "mail", Lane: "acme", Slots: slots, Reason: reason}))
	}
	require.NoError(t, r.Q.PauseLane(ctx, "mail", "acme"))
	r.Exec(`update rebase.limits set held_until = now() + interval '1 hour'`)
	set(2, "their plan")
	require.Equal(t, []string{"2, paused, held, paused by the application; their plan"}, stored())
	set(0, "")
	require.Equal(t, []string{"paused, paused by the application"}, stored(), "removing the limits ends the hold")
	require.NoError(t, r.Q.ResumeLane(ctx, "mail", "acme"))
	require.Empty(t, stored())

	// A paused row of schema version 31 can have any reason.
	r.Exec(`insert into rebase.limits (task, lane, paused, reason) values ('mail', 'acme', true, 'unpaid; see 7')`)
	set(3, "slow")
	require.Equal(t, []string{"3, paused, paused by a limit: unpaid, see 7; slow"}, stored())
	require.NoError(t, r.Q.ResumeLane(ctx, "mail", "acme"))
	require.Equal(t, []string{"3, slow"}, stored())
}
