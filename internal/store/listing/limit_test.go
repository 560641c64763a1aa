package listing_test

// An operation with a limit keeps few jobs in memory, and still takes the first jobs of the whole selection.

import (
	"context"
	"runtime"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// deadLetters adds the dead letters 1 to n. The key and the order of failure are SQL expressions of the id i.
func deadLetters(r *harness.Rig, n int, key, order string) {
	r.Exec(`insert into rebase.jobs (task, status, dead, finished_at, idempotency_key, key_hash)
		select 'index', 'failed', true, now() - interval '1 day' + (`+order+`) * interval '1 ms', k, substr(sha256(k::bytea), 1, 16)
		from generate_series(1, $1::int) i cross join lateral (select (`+key+`)::text as k) x order by i`, n)
	r.Exec(`analyze rebase.jobs`)
}

// watching returns a context in which each round of reads first calls watch, which may change its last statement.
func watching(r *harness.Rig, watch func(*pg.Statement)) context.Context {
	pool, _ := bridge.Queue(r.Q)
	ctx := r.T.Context()
	return pool.ReadWith(ctx, func(_ context.Context, all ...pg.Statement) error {
		watch(&all[len(all)-1])
		return pool.Read(ctx, all...)
	})
}

func pending(r *harness.Rig) []int64 {
	return harness.List[int64](r, `select id from rebase.jobs where status = 'pending' order by id`)
}

// The first dead letter has a newer version, which is the last one.
func TestARedriveWithALimitReceivesOnlyTheJobsThatCompeteForItsKeys(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	deadLetters(r, 12_000, `case i when 12000 then 1 else i end`, `i`)
	var received int64
	ctx := watching(r, func(st *pg.Statement) {
		read := st.Rows
		st.Rows = func(rows pgx.Rows) error {
			err := read(rows)
			received += rows.CommandTag().RowsAffected()
			return err
		}
	})
	n, err := r.Q.Redrive(ctx, rebase.Filter{}, 2)
	require.NoError(t, err)
	require.Equal(t, 2, n)
	require.Equal(t, []int64{2, 3}, pending(r))
	require.Greater(t, received, int64(2))
	require.Less(t, received, int64(2500))
}

// Each key has two versions, and all older versions precede the newer ones in the listing.
func TestARedriveWithALimitFindsTheNewestJobsBeyondItsFirstChoice(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, limit := range []int{1, 5500} { // the second has too many keys for the arguments of a statement
		r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Logger: harness.Quiet()})
		deadLetters(r, 14_000, `i % 7000`, `i`)
		statements := 0
		ctx := watching(r, func(st *pg.Statement) {
			if strings.Contains(st.SQL, "as holder") {
				statements++
			}
		})
		var left listing.Report
		n, err := r.Q.Redrive(listing.WithReport(ctx, &left), rebase.Filter{}, limit)
		require.NoError(t, err)
		require.Equal(t, limit, n)
		require.Equal(t, limit, r.Count(`status = 'pending' and id between 7001 and 7000 + $1`, limit))
		require.Len(t, left, 7000)
		require.Less(t, statements, 20)
	}
}

// A statement of the search examines 50,000 jobs, and all that ended at the same time as its last one.
func TestARedriveWithALimitFindsTheNewestJobOfAKeyInAnyStatementOfItsSearch(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	// The jobs 1 and 2 failed first. Job 3 failed with the 50,000th job, and job 4 after all others.
	deadLetters(r, 50_100, `case when i <= 4 then i % 2 else i end`, `case i when 3 then 50000 when 4 then 60000 else i - i % 10 end`)
	r.Exec(`update rebase.jobs set finished_at = finished_at - interval '1 ms' where id = 3`)
	r.Exec(`update rebase.jobs set finished_at = finished_at + interval '1 ms' where id = 3`) // now the last index entry of its time
	n, err := r.Q.Redrive(t.Context(), rebase.Filter{}, 2)
	require.NoError(t, err)
	require.Equal(t, 2, n)
	require.Equal(t, []int64{5, 6}, pending(r))
}

// inSequence adds the pending jobs 1 to n to one sequence.
func inSequence(r *harness.Rig, n int) {
	r.EnqueueMany("index", n, &rebase.EnqueueOptions{Sequence: "s"})
	r.Exec(`analyze`)
}

func TestTheMemoryOfAnOperationWithALimitDoesNotFollowItsSelection(t *testing.T) {
	pgtest.InLong(t)
	pgtest.Alone(t) // the heap belongs to the whole process
	const jobs = 30_000
	redrive := func(ctx context.Context, q *rebase.Queue) (int, error) { return q.Redrive(ctx, rebase.Filter{}, 10) }
	for name, c := range map[string]struct {
		fill    func(*harness.Rig)
		call    func(context.Context, *rebase.Queue) (int, error)
		changed int
		rivals  int // the ids that one statement returns; they are at most 50,000
	}{
		"different keys":       {func(r *harness.Rig) { deadLetters(r, jobs, `i`, `i`) }, redrive, 10, 0},
		"versions of few keys": {func(r *harness.Rig) { deadLetters(r, jobs, `i % 5`, `i`) }, redrive, 5, jobs},
		"a sequence": {func(r *harness.Rig) { inSequence(r, jobs) }, func(ctx context.Context, q *rebase.Queue) (int, error) {
			return q.CancelAll(ctx, rebase.Filter{Task: "index", Limit: 10}, "")
		}, 10, 0},
	} {
		t.Run(name, func(t *testing.T) {
			r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Logger: harness.Quiet()})
			c.fill(r)
			r.Pool.Reset() // a connection keeps the arguments of its last large statement
			before := liveHeap()
			peak := before
			n, err := c.call(watching(r, func(*pg.Statement) { peak = max(peak, liveHeap()) }), r.Q)
			require.NoError(t, err)
			require.Equal(t, c.changed, n)
			require.Less(t, peak-before, 1<<20+8*c.rivals)
		})
	}
}

func liveHeap() int {
	runtime.GC()
	runtime.GC() // empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// The newest followers are the first in the order. They all stay, because the last job of their sequence is locked.
func TestAnOperationWithALimitReachesTheLinkedJobsThatItHadDropped(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	other := r.EnqueueMany("index", 5, &rebase.EnqueueOptions{Sequence: "other"})
	inSequence(r, 1300)
	r.Hold(1305)
	n, err := r.Q.CancelAll(t.Context(), rebase.Filter{Task: "index", Limit: 2}, "")
	require.NoError(t, err)
	require.Equal(t, 2, n)
	require.ElementsMatch(t, other[3:], r.Listed(rebase.Filter{Status: rebase.StatusCancelled}))
}

func TestARedriveWithALimitFindsTheNewestJobWithoutPreparedStatements(t *testing.T) {
	t.Parallel()
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		r := harness.NewRig(t).Another(func(c *pgxpool.Config) {
			c.ConnConfig.DefaultQueryExecMode = mode
			c.ConnConfig.RuntimeParams["bytea_output"] = "escape"
		})
		deadLetters(r, 1000, `case i when 1000 then 1 else i end`, `i`)
		_, err := r.Q.Redrive(t.Context(), rebase.Filter{}, 1)
		require.NoError(t, err)
		require.Equal(t, []int64{2}, pending(r), mode)
	}
}

// An unfinished job keeps its key, whichever dead letter is the newest.
func TestARedriveWithALimitSeeksNoRivalsForKeysThatAreTaken(t *testing.T) {
	t.Parallel()
	r := harness.NewRigWith(t, pgtest.New(t), &rebase.Options{Logger: harness.Quiet()})
	deadLetters(r, 1000, `i`, `i`)
	r.Exec(`insert into rebase.jobs (task, idempotency_key, key_hash) select task, idempotency_key, key_hash from rebase.jobs where id < 1000`)
	ctx := watching(r, func(st *pg.Statement) { require.NotContains(t, st.SQL, "j.key_hash = any(") })
	n, err := r.Q.Redrive(ctx, rebase.Filter{}, 1)
	require.NoError(t, err)
	require.Equal(t, 1, n)
	require.Equal(t, rebase.StatusPending, r.Job(1000).Status)
}
