package oldqueue_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/oldqueue"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// Workers empty or fill these tables themselves, and their size does not depend on the queue's age.
var transient = []string{
	"buckets", "button_presses", "claims", "expiry_reminders", "lane_buckets", "node", "nudges", "paused", "repairs", "replacements",
	"retention_policy",
}

func TestTheOldQueueFillsEachTableAndIsAtRest(t *testing.T) {
	pgtest.InLong(t)
	t.Parallel()
	r := harness.NewRig(t)
	sealer, err := webhook.AESGCM(make([]byte, 32))
	require.NoError(t, err)
	require.NoError(t, webhook.NewQueueStore(r.Q, sealer).Migrate(t.Context()))
	require.NoError(t, oldqueue.Queue{Size: 2000}.Fill(t.Context(), r.Pool))

	require.Equal(t, transient, harness.List[string](r, `
	select relname::text from pg_class where relnamespace = 'rebase'::regnamespace and relkind = 'r' and reltuples < 1 order by 1`))
	require.Empty(t, harness.List[string](r, `select fault from rebase.faults(array(select id from rebase.jobs))`))
	require.Equal(t, 4, r.Count(`lane = $1 and status = 'pending' and task = any($2)`, oldqueue.Lane(3), oldqueue.Tasks))

	jobs := r.Jobs()
	handlers := map[string]rebase.Handler{oldqueue.FlowTask: harness.Succeed, oldqueue.SequenceTask: harness.Succeed}
	for _, task := range oldqueue.Tasks {
		handlers[task] = harness.Succeed
	}
	require.Zero(t, r.Drain(handlers))
	require.Equal(t, jobs, r.Jobs())
}
