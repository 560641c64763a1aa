package behaviour_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func TestThreeAttemptsFromSQLOrAScheduleOverrideTheWorker(t *testing.T) {
	t.Parallel()
	for given, want := range map[int]int{3: 3, 0: 25} {
		r := harness.NewRig(t)
		var argument, member string
		if given != 0 {
			argument, member = ", max_attempts => 3", `, "max_attempts": 3`
		}
		r.Exec(`insert into rebase.subscriptions (topic, task) values ('t', 'a')`)
		r.Enqueue("a", &rebase.EnqueueOptions{IdempotencyKey: "replaced", MaxAttempts: 7})
		r.Enqueue("a", &rebase.EnqueueOptions{IdempotencyKey: "debounced", MaxAttempts: 7})
		r.Exec(fmt.Sprintf(`select rebase.enqueue('a'%[1]s), rebase.enqueue_for('a', 'k', '1 h'%[1]s), rebase.publish('t'%[1]s),
			rebase.replace('a', 'replaced'%[1]s), rebase.debounce('a', 'debounced', '0'%[1]s),
			rebase.enqueue_many('[{"task": "a"%[2]s}]'), rebase.enqueue_many('[{"task": "a", "sequence": "s"%[2]s}]')`, argument, member))
		require.NoError(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "s", Cron: "* * * * *", Task: "a", MaxAttempts: given}))
		for state, err := range r.Q.Schedules(t.Context()) {
			require.NoError(t, err)
			require.Nil(t, state.Meta)
			require.Equal(t, given, state.MaxAttempts)
			require.NoError(t, r.Q.SetSchedule(t.Context(), state.Schedule), "storing it again keeps its meaning")
		}
		require.NoError(t, r.Q.FireSchedule(t.Context(), "s"))
		r.Due("s", 1)
		ran := r.Once("a", &rebase.WorkerOptions{MaxAttempts: 25}, func(_ context.Context, job *rebase.Job) error {
			if job.Meta != nil {
				return rebase.Permanent(fmt.Errorf("meta: %v", job.Meta))
			}
			return nil
		})
		require.GreaterOrEqual(t, ran, 9)
		require.Equal(t, ran, r.Count(`status = 'succeeded' and max_attempts = $1`, want))
	}
}
