package safeguards

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// Guarantee 6. The job has the payload 1, and its replacements have 2 and 3. One step applies them.
func TestAStepForReplacementsLosesNoEnqueueAndChangesNoClaimedJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	const (
		step  = `select from rebase.apply_replacements('{t}', array(select key_hash from rebase.jobs limit 1), 2, not exists (select from rebase.jobs where finished_at is null))`
		claim = `update rebase.jobs set status = 'running', fence = 7;`
		end   = `update rebase.jobs set status = 'succeeded', finished_at = now();`
		clone = `insert into rebase.replacements (task, key, key_hash, payload, max_attempts, run_at, postpones)
			select task, idempotency_key, key_hash, to_jsonb(n), 3, now(), false from rebase.jobs, `
		flood = clone + `generate_series(4, 5003) n;`
		late  = `create trigger late after update on rebase.replacements execute function enqueue_late();` // fires after the fold
	)
	r.Exec(`create function enqueue_late() returns trigger language plpgsql as $$ begin ` + clone + `generate_series(4, 4) n; return null; end $$`)
	for _, c := range []struct {
		name      string
		committed string // statements before the step
		open      string // statements of a transaction that commits after the step, or when the step waits
		job       []int  // the payload of the unfinished job
		left      []int  // the payloads of the remaining replacements
	}{
		{"a waiting job", "", "", []int{3}, nil},
		{"an ended job", end, "", []int{3}, nil},
		{"a newer job", end + `select rebase.enqueue('t', '9', idempotency_key => 'k')`, "", []int{9}, nil},
		{"a running job", claim, "", []int{1}, []int{3}},
		{"an open claim", "", claim, []int{1}, []int{3}},
		{"another step", "", `select from rebase.apply_replacements('{other}', '{other}', 2, false)`, []int{1}, []int{2, 3}},
		{"a later enqueue for a waiting job", late, "", []int{3}, []int{4}},
		{"a later enqueue for an ended job", end + late, "", []int{3}, []int{4}},
		{"a cancellation that spares the next job", claim + `select rebase.cancel_replacements(array[id], '', null, false) from rebase.jobs`, "", []int{1}, []int{3}},
		{"a cancellation by other meta", `select rebase.cancel_replacements(array[id], '', '{"a": "b"}', true), rebase.cancel(id) from rebase.jobs`, "", []int{3}, nil},
		{"a drop without a cancellation", `select rebase.drop_replacements(id) from rebase.jobs`, "", []int{3}, nil},
		{"more enqueues than it can fold", end + flood, "", nil, []int{5002, 5003}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := harness.NewRigOn(t, r.Pool)
			r.Exec(`drop trigger if exists late on rebase.replacements; delete from rebase.replacements; delete from rebase.jobs`)
			r.Exec(`select rebase.replace('t', 'k', to_jsonb(n)) from generate_series(1, 3) n;` + c.committed)
			tx := r.Begin(pgx.TxOptions{})
			_, err := tx.Exec(t.Context(), c.open)
			require.NoError(t, err)
			require.NoError(t, commitDuring(r, tx, func() error {
				_, err := r.Pool.Exec(t.Context(), step)
				return err
			}))
			require.ElementsMatch(t, c.job, harness.List[int](r, `select payload::int from rebase.jobs where finished_at is null`), "the job has the wrong payload")
			require.ElementsMatch(t, c.left, harness.List[int](r, `select payload::int from rebase.replacements`), "an enqueue is lost, or will run twice")
		})
	}
}

// Guarantee 6. Another transaction takes an expired key again, and its job ends. Only the key's row then prevents a second job.
func TestAKeyThatIsBeingTakenAgainStaysTaken(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	unique := &rebase.EnqueueOptions{IdempotencyKey: "k", UniqueFor: time.Hour}
	sweeper := retentionStepper(r, rebase.Retention{})
	const enqueueSQL = `select rebase.enqueue_for('t', 'k', '1 hour')`
	for name, action := range map[string]func() error{
		"Enqueue": func() error {
			_, err := r.Q.Enqueue(t.Context(), "t", nil, unique)
			return err
		},
		"enqueue_for": func() error {
			_, err := r.Pool.Exec(t.Context(), enqueueSQL)
			return err
		},
		"retention": func() error { return errors.Join(sweeper.Purge(), sweeper.PurgeNext()) }, // the keys follow the jobs
	} {
		r.Exec(enqueueSQL)
		r.Exec(`update rebase.keys set until = now() - interval '1 day'; delete from rebase.jobs`)
		tx := r.Begin(pgx.TxOptions{})
		_, err := tx.Exec(t.Context(), enqueueSQL+`; update rebase.jobs set status = 'succeeded', finished_at = now()`)
		require.NoError(t, err)
		require.NoError(t, commitDuring(r, tx, action), name)
		require.True(t, r.Offer("t", unique).Duplicate, "%s has freed the key", name)
		require.Equal(t, 1, r.Jobs(), "%s has made a second job for the key", name)
	}
}

// Guarantee 6. A batch lists the later key first, but must wait for the earlier one before it takes any other.
func TestABatchThatWaitsForItsFirstKeyHoldsNoLaterOne(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	type key struct{ task, name string }
	item := func(k key) rebase.Item {
		return rebase.Item{Task: k.task, Options: &rebase.EnqueueOptions{IdempotencyKey: k.name, UniqueFor: time.Hour}}
	}
	inSQL := func(members string) func(a, b key) error {
		return func(a, b key) error {
			const job = `{"task": %q, "idempotency_key": %q%s}`
			jobs := fmt.Sprintf("["+job+", "+job+"]", a.task, a.name, members, b.task, b.name, members)
			_, err := r.Pool.Exec(t.Context(), `select rebase.enqueue_many($1::text::jsonb)`, jobs)
			return err
		}
	}
	for name, batch := range map[string]func(a, b key) error{
		"UniqueFor": func(a, b key) error {
			return pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error {
				_, err := r.Q.EnqueueManyTx(t.Context(), tx, []rebase.Item{item(a), item(b)})
				return err
			})
		},
		"enqueue_many":            inSQL(``),
		"enqueue_many job by job": inSQL(`, "unique_for": "1 hour"`),
	} {
		for _, keys := range []struct{ earlier, later key }{
			{key{"a", "k"}, key{"b", "k"}},
			{key{"t", "b"}, key{"t", "a"}}, // by their hashes
		} {
			const takeSQL = `select rebase.enqueue_for($1, $2, '1 hour')`
			r.Exec(`delete from rebase.jobs; delete from rebase.keys`)
			tx := r.Begin(pgx.TxOptions{})
			_, err := tx.Exec(t.Context(), takeSQL, keys.earlier.task, keys.earlier.name)
			require.NoError(t, err)
			done := make(chan error, 1)
			go func() { done <- batch(keys.later, keys.earlier) }()
			r.LockWaits(1)
			_, err = tx.Exec(t.Context(), takeSQL, keys.later.task, keys.later.name)
			require.NoError(t, err, "%s %v: the batch can deadlock with another one", name, keys)
			require.NoError(t, tx.Commit(t.Context()))
			require.NoError(t, harness.Await(t, done), "%s %v: the batch can deadlock with another one", name, keys)
		}
	}
}

// Guarantee 6.
func TestTheLastItemOfABatchIsTheNewestReplacement(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("t", harness.Keyed("k"))
	opts := &rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true}
	_, err := r.Q.EnqueueMany(t.Context(), []rebase.Item{{Task: "t", Payload: 1, Options: opts}, {Task: "t", Payload: 2, Options: opts}})
	require.NoError(t, err)
	require.NoError(t, harness.NewStepper(r.T, r.Pool, nil, "t").TakeOver())
	require.Equal(t, 1, r.Count(`payload = '2'`), "the newest payload never runs")
}

// Guarantee 1. After a restore, the sequence can return the id of another job. That conflict must not count as a taken key.
func TestAnEnqueueWhoseIDIsTakenFails(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("other", nil)
	inGo := func(n int, opts rebase.EnqueueOptions) func() error {
		return func() error {
			items := make([]rebase.Item, n)
			for i := range items {
				items[i] = rebase.Item{Task: "t", Options: &opts}
			}
			_, err := r.Q.EnqueueMany(t.Context(), items)
			return err
		}
	}
	inSQL := func(call string) func() error {
		return func() error {
			_, err := r.Pool.Exec(t.Context(), `select rebase.`+call)
			return err
		}
	}
	for name, enqueue := range map[string]func() error{
		"one job":         inGo(1, rebase.EnqueueOptions{IdempotencyKey: "k"}),
		"a batch":         inGo(2, rebase.EnqueueOptions{IdempotencyKey: "k"}),
		"enqueue":         inSQL(`enqueue('t', idempotency_key => 'k')`),
		"enqueue_many":    inSQL(`enqueue_many('[{"task": "t", "idempotency_key": "k"}]')`),
		"enqueue_waiting": inSQL(`enqueue_many('[{"task": "t", "idempotency_key": "k", "sequence": "s"}]')`),
	} {
		r.Exec(`select setval('rebase.jobs_id_seq', 1, false)`)
		require.Error(t, enqueue(), "%s: the job is lost, and the caller gets no error", name)
	}
}
