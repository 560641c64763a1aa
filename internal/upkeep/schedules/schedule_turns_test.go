package schedules_test

// Schedules in trouble and what else a worker has to write: each has its turn.

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// slowReports makes each job of a schedule take the given number of seconds to be made, and then
// be refused.
func slowReports(r *harness.Rig, seconds float64) {
	r.Exec(fmt.Sprintf(`create function slow() returns trigger language plpgsql as $$ begin perform pg_sleep(%v); raise 'no'; end $$`, seconds))
	r.Exec(`create trigger slow before insert on rebase.jobs for each row when (new.task = 'report') execute function slow()`)
}

// "the others go on": schedules whose firing takes longer than a round may keep no result from
// being recorded. A poll of these takes longer than the pause after it.
func TestSchedulesThatFireTooSlowlyHoldUpNoResult(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newRig(t)
	slowReports(r, 20)
	for _, id := range []string{"a", "b", "c", "d"} {
		set(r, minutely(id))
		r.Due(id, 0)
	}
	r.Handle("quick", &rebase.WorkerOptions{VisibilityTimeout: 3 * time.Second}, harness.Succeed)
	r.Until(func() bool { return len(r.Log.Matching("ERROR", "refuses a schedule")) > 0 }, "a poll has failed")
	for range 3 {
		j := r.Ends(r.Enqueue("quick", nil), rebase.StatusSucceeded)
		require.Equal(t, 1, j.Attempts, "its lease was not lost meanwhile")
	}
}

// The same for many that are refused quickly; and one that can be fired is.
func TestManyRefusedSchedulesHoldUpNoResult(t *testing.T) {
	t.Parallel()
	pgtest.InCheck(t)
	r := newRig(t)
	slowReports(r, 0.03)
	for i := range 80 {
		set(r, minutely(fmt.Sprint("a", i)))
	}
	good := minutely("good")
	good.Task = "quick"
	set(r, good)
	r.Exec(`update rebase.schedules set next_slot = date_trunc('minute', now()), next_run_at = date_trunc('minute', now())`)
	r.Handle("quick", nil, harness.Succeed)
	r.Until(func() bool { return len(r.Log.Matching("ERROR", "refuses a schedule")) > 0 }, "a poll has failed")
	r.Ends(r.Enqueue("quick", nil), rebase.StatusSucceeded)
	r.Until(func() bool {
		return r.Count(`idempotency_key like 'good@%' or slot is not null and status = 'succeeded'`) > 0
	}, "the good one has fired")
}

// The pause after a poll that failed counts from its end: the database has a rest between two.
func TestThePauseBetweenLooksCountsFromTheEndOfTheFirst(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	slowReports(r, 0.5)
	set(r, minutely("a"))
	r.Due("a", 0)
	f := firer(r)
	f.AsRun()
	began := time.Now()
	wait, err := f.Duty(t.Context(), began)
	require.NoError(t, err)
	require.LessOrEqual(t, wait, 2*time.Second)
	require.GreaterOrEqual(t, time.Since(began)+wait, 2500*time.Millisecond, "the firing, and then the whole pause")
}
