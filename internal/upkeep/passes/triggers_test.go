package passes_test

// The triggers on rebase.jobs also serve statements that do not come from the library.

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestADeadLetterThatSQLMarksAsDoneFreesTheJobsThatWaitForIt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	dead := r.Enqueue("a", in("s"))
	next := r.Enqueue("b", in("s"))
	dependent := r.Enqueue("b", &rebase.EnqueueOptions{After: []int64{dead}})
	require.Equal(t, []int64{dead}, drain(r, fail))

	r.Exec(`update rebase.jobs set status = 'succeeded', dead = false where id = $1`, dead)
	require.Positive(t, harness.Ask[int](r, `select count(*) from rebase.nudges`))
	require.ElementsMatch(t, []int64{next, dependent}, drain(r, harness.Succeed))
}

// pg_repack records each new version of a row with a trigger of this name, and applies the records in their order.
func TestATriggerThatCopiesChangesSeesTheParkedVersionLast(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	dead := r.Enqueue("a", in("s"))
	hurried, retried := r.Enqueue("a", in("s")), r.Enqueue("a", in("s"))
	require.Equal(t, []int64{dead}, drain(r, fail))
	require.NoError(t, r.Q.Cancel(t.Context(), retried, ""))
	r.Exec(`
		create table copied (id bigint primary key, run_at timestamptz);
		create function copy_row() returns trigger language plpgsql as $$ begin
			insert into public.copied values (new.id, new.run_at) on conflict (id) do update set run_at = excluded.run_at;
			return null;
		end $$;
		create trigger repack_trigger after update on rebase.jobs for each row execute function copy_row()`)

	r.Exec(`update rebase.jobs set run_at = now() where id = $1`, hurried)
	require.NoError(t, r.Q.Retry(t.Context(), retried))
	require.Equal(t, []int64{hurried, retried}, harness.List[int64](r, `select id from copied where run_at > '9999-01-01' order by id`))
}

func TestAJobThatACancellationCannotSeeStartsWithoutAPoll(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	first := r.Enqueue("a", &rebase.EnqueueOptions{Sequence: "s", Delay: time.Hour})
	s := r.Sleeper(nil, "a")
	tx := r.Begin(pgx.TxOptions{})
	require.NoError(t, r.Elsewhere(rebase.Always).CancelTx(t.Context(), tx, first, ""))
	next := r.Enqueue("a", in("s"))
	r.Until(func() bool { return harness.Ask[int](r, `select count(*) from rebase.nudges`) == 0 }, "a pass has seen the new job")
	ear := r.Ear()
	require.NoError(t, tx.Commit(t.Context()))
	require.Contains(t, ear.Heard(), "a")
	s.Starts(next)
}

func TestRunOnceDeletesTheDetailsOfDeletedJobs(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	for _, remove := range []string{`delete from rebase.jobs`, `truncate rebase.jobs`} {
		family(r, "a", "b")
		r.Once("a", nil, fail)
		r.Exec(remove)
		r.Once("other", nil, harness.Succeed)
		require.Zero(t, harness.Ask[int](r, `select count(*) from rebase.details`))
		require.Zero(t, harness.Ask[int](r, `select count(*) from rebase.nudges`))
	}
}

func TestTheMigrationRepairsTheDetailsOfEarlierChanges(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := onSchema(t, 10)
	ready, _ := family(r, "cancelled", "deleted")
	waiting, children := family(r, "retried", "cancelled")
	r.Exec(`select rebase.cancel(id) from rebase.jobs where task = 'cancelled'; delete from rebase.jobs where task = 'deleted'`)
	r.Exec(`update rebase.details set ended = true where id = $1`, children[0])
	require.NoError(t, r.Q.Migrate(t.Context()))
	r.Once("other", nil, harness.Succeed)
	require.False(t, parked(r, ready))
	require.True(t, parked(r, waiting))
	require.Equal(t, 5, harness.Ask[int](r, `select count(*) from rebase.details`))
}
