package symptom_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/store/symptom"
)

// The figures lack all successes, as in the first seconds of an import.
func TestEarlyFailuresAmongManyMoreSuccessesAreNoShortfall(t *testing.T) {
	r := newRig(t)
	for _, c := range []struct {
		dead, succeeded int
		figures         bool // they have the failures
		want            string
	}{
		{3, 597, false, ""},
		{400, 9000, false, ""},
		{400, 9000, true, ""},
		{400, 3000, false, symptom.Dead},
		{5, 0, false, symptom.Dead},
	} {
		r.Exec(`delete from rebase.jobs; delete from rebase.activity`)
		r.Exec(`insert into rebase.jobs (task, status, dead, finished_at) select 't', 'failed', true, now() from generate_series(1, $1::int)`, c.dead)
		if c.figures {
			r.Exec(`insert into rebase.activity values (60, 't', 0, now(), $1::int, 0, 0, $1::int, 0, 0, 0, 0)`, c.dead)
		}
		r.JustSucceeded(task, c.succeeded)
		require.Equal(t, c.want, r.symptoms().Shortfall, "%+v", c)
	}
}

func TestABacklogHasTheNumberOfJobsThatEndedInTheLastMinute(t *testing.T) {
	r := newRig(t)
	r.EnqueueMany(task, 2, nil)
	r.Exec(`insert into rebase.jobs (task, status, finished_at) values ('t', 'succeeded', now())`)
	r.Later("12 min")
	require.Equal(t, "Ready jobs: 2. The oldest has waited for 12 min. No job ended in the last minute.", r.symptoms().Backlog())

	r.JustSucceeded(task, 4)
	r.JustSucceeded("other", 7)
	r.Exec(`insert into rebase.jobs (task, status, dead, finished_at) values ('t', 'failed', true, now() + interval '1 hour')`)
	require.Equal(t, " 5 jobs ended in the last minute.", r.symptoms().LastMinute())

	r.JustSucceeded("other", 20_000)
	require.Equal(t, " 1+ jobs ended in the last minute.", r.symptoms().LastMinute(), "newer jobs of another task fill the count")

	r.Exec(`delete from rebase.jobs where finished_at is not null; insert into rebase.activity values (60, 't', 0, now(), 9, 9, 0, 0, 0, 0, 0, 0)`)
	require.Equal(t, " 9+ jobs ended in the last minute.", r.symptoms().LastMinute(), "retention has deleted them")
}
