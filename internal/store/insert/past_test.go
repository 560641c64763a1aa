package insert_test

// A job waits from the time at which it is enqueued, even if its RunAt is earlier.

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func yesterday() time.Time { return time.Now().Add(-23 * time.Hour) }

func TestEachEnqueueStoresATimeInThePastAsThePresent(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.subscriptions (topic, task) values ('event', 'a')`)
	began := harness.Ask[time.Time](r, `select clock_timestamp()`)
	for _, opts := range []rebase.EnqueueOptions{
		{}, {IdempotencyKey: "k"}, {IdempotencyKey: "k", Replace: true}, {IdempotencyKey: "u", UniqueFor: time.Hour}, {Sequence: "s"},
	} {
		opts.RunAt = yesterday()
		r.Offer("a", &opts)
		_, err := r.Q.EnqueueMany(t.Context(), []rebase.Item{{Task: "b", Options: &opts}, {Task: "c", Options: &opts}})
		require.NoError(t, err)
	}
	r.Exec(`select rebase.enqueue('d', run_at => 'yesterday'), rebase.enqueue('d', delay => '-1 day'), rebase.publish('event', run_at => 'yesterday'),
		rebase.replace('a', 'k', run_at => 'yesterday'), rebase.enqueue_for('d', 'u', '1 hour', run_at => 'yesterday')`)
	r.Exec(`select rebase.enqueue_many('[{"task": "d", "run_at": "yesterday"}]')`)
	r.Exec(`select rebase.enqueue_many('[{"task": "d", "run_at": "yesterday", "sequence": "s"}]')`)
	require.NoError(t, r.Q.Edit(t.Context(), r.Enqueue("e", &rebase.EnqueueOptions{Delay: time.Hour}), rebase.Edit{RunAt: yesterday()}))
	require.NoError(t, r.Q.Edit(t.Context(), r.Enqueue("e", &rebase.EnqueueOptions{Sequence: "s"}), rebase.Edit{RunAt: yesterday()}))

	for table, column := range map[string]string{"jobs": "run_at", "conditions": "due", "replacements": "run_at"} {
		earliest := harness.Ask[time.Time](r, `select min(`+column+`) from rebase.`+table)
		require.False(t, earliest.Before(began), "%s: %v", table, earliest)
	}
	require.Zero(t, r.Count(`run_at between now() and '9000-01-01'`), "no job is postponed")
}

func TestAJobWithATimeInThePastDoesNotPage(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	harness.One(t)(r.Q.Enqueue(t.Context(), "a", nil, &rebase.EnqueueOptions{RunAt: yesterday()}))
	report, err := health.Of(t.Context(), r.Q)
	require.NoError(t, err)
	require.NotEqual(t, health.Act, report.Level)
}

// Guarantee 6: each replacement would otherwise move the job to the end of its backlog.
func TestATimeInThePastNeverPostponesAWaitingJob(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*harness.Rig, int64){
		"Replace": func(r *harness.Rig, _ int64) {
			r.Offer("index", &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true, RunAt: time.Now().Add(-time.Minute)})
		},
		"rebase.replace": func(r *harness.Rig, _ int64) {
			r.Exec(`select rebase.replace('index', 'k', run_at => now() - interval '1 min')`)
		},
		"Edit": func(r *harness.Rig, id int64) {
			require.NoError(r.T, r.Q.Edit(r.T.Context(), id, rebase.Edit{RunAt: time.Now().Add(-time.Minute)}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			id := r.Enqueue("index", &rebase.EnqueueOptions{IdempotencyKey: "k"})
			r.Exec(`update rebase.jobs set run_at = now() - interval '1 hour'`)
			due := r.Job(id).RunAt
			change(r, id)
			require.NoError(t, r.Stepper().TakeOver())
			require.Zero(t, harness.Ask[int](r, `select count(*) from rebase.replacements`))
			require.Equal(t, due, r.Job(id).RunAt)
		})
	}
}
