package follow_test

// Guarantee 21: a reader gets each page of an output, and an error on a later page is not lost.

import (
	"context"
	"iter"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/store/follow"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

type readCall = func(*rebase.Queue, context.Context, int64) iter.Seq2[rebase.Output, error]

const longPieces, longPieceSize = 5, 2 << 20

// withThreePages runs the test for Output and for Follow, with an ended job whose output needs three statements.
func withThreePages(t *testing.T, test func(r *harness.Rig, id int64, pieces iter.Seq2[rebase.Output, error])) {
	for name, read := range map[string]readCall{"Output": (*rebase.Queue).Output, "Follow": (*rebase.Queue).Follow} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := harness.NewRig(t)
			id := r.Enqueue("t", nil)
			r.Exec(`insert into rebase.output select $1, n, (n - 1) * $3::int, now(), n, 1, '', repeat('x', $3) from generate_series(1, $2::int) n`,
				id, longPieces, longPieceSize)
			r.Exec(`update rebase.jobs set status = 'succeeded', finished_at = now() - interval '1 hour'`)
			pool, _ := bridge.Queue(r.Q)
			pages, err := follow.Read(t.Context(), pool, follow.Cursor{Job: id})
			require.NoError(t, err)
			require.Less(t, 2*len(pages[0].Pieces), longPieces, "the output needs three pages")
			ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
			defer cancel()
			test(r, id, read(r.Q, ctx, id))
		})
	}
}

func TestAReaderGetsAllPagesOfAnEndedJob(t *testing.T) {
	t.Parallel()
	withThreePages(t, func(r *harness.Rig, _ int64, pieces iter.Seq2[rebase.Output, error]) {
		for _, err := range pieces {
			require.NoError(r.T, err)
			break // the next loop begins again
		}
		var runs []int
		for piece, err := range pieces {
			require.NoError(r.T, err)
			require.Zero(r.T, piece.Dropped)
			runs = append(runs, piece.Run)
		}
		require.Equal(r.T, []int{1, 2, 3, 4, 5}, runs)
	})
}

func TestADeletionBetweenTwoPagesIsAnError(t *testing.T) {
	t.Parallel()
	withThreePages(t, func(r *harness.Rig, id int64, pieces iter.Seq2[rebase.Output, error]) {
		var last error
		for piece, err := range pieces {
			if piece.Run == 1 {
				require.NoError(r.T, r.Q.Delete(r.T.Context(), id))
			}
			last = err
		}
		require.ErrorIs(r.T, last, rebase.ErrNotFound)
	})
}

func TestManyCursorsShareThePiecesOfOneStatement(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	r.Exec(`insert into rebase.output select $1, n, n - 1, now(), 1, n, '', 'x' from generate_series(1, 101) n`, id)
	pool, _ := bridge.Queue(r.Q)
	for n, want := range map[int]int{200: 100, 2000: 20} {
		cursors := make([]follow.Cursor, n) // the other jobs do not exist
		cursors[n-1].Job = id
		pages, err := follow.Read(t.Context(), pool, cursors...)
		require.NoError(t, err)
		require.Len(t, pages[n-1].Pieces, want)
		require.True(t, pages[n-1].More)
	}
}

// refusing returns a queue whose pool asks refuse before each use of a connection.
func refusing(r *harness.Rig, refuse func(context.Context) error) *rebase.Queue {
	return r.Another(func(c *pgxpool.Config) {
		c.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) { return true, refuse(ctx) }
	}).Q
}

// A poll can fail because of the context of another follower.
func TestOnlyItsOwnStatementEndsAFollowerWithAnError(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	var refusals atomic.Int64
	q := refusing(r, func(context.Context) error {
		if refusals.Add(-1) >= 0 {
			return harness.ErrBoom
		}
		return nil
	})
	f := newReader(t.Context(), t, q, r.Enqueue("t", nil))
	write(r, "a")
	f.gets("a")
	write(r, "b")
	refusals.Store(1)
	f.gets("b")
	refusals.Store(2)
	f.ends(harness.ErrBoom)
}

func TestAnOutageAtTheFirstPageEndsOutputButNotFollow(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	var down atomic.Bool
	q := refusing(r, func(context.Context) error {
		if down.Swap(false) {
			return harness.PgError("57P03")
		}
		return nil
	})
	id := r.Enqueue("t", nil)
	write(r, "a")
	down.Store(true)
	var errs []error
	for _, err := range q.Output(t.Context(), id) {
		errs = append(errs, err)
	}
	require.Len(t, errs, 1)
	harness.RequireState(t, errs[0], "57P03")
	down.Store(true)
	newReader(t.Context(), t, q, id).gets("a")
}

func TestAFollowerWhoseContextHasEndedBeforeItsFirstPageGetsTheCause(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(harness.ErrBoom)
	newReader(ctx, t, r.Q, r.Enqueue("t", nil)).ends(harness.ErrBoom)
}

func TestAFollowerGetsNoSharedPageBeforeItsOwnStatementHasFoundTheJob(t *testing.T) {
	t.Parallel()
	type strangerKey struct{}
	var polls, refusals atomic.Int64
	r := harness.NewRig(t)
	q := refusing(r, func(ctx context.Context) error {
		switch {
		case ctx.Value(strangerKey{}) == nil:
			polls.Add(1)
			return nil
		case refusals.Add(1) == 1:
			return harness.PgError("57P03") // an outage
		}
		return harness.ErrBoom
	})
	id := r.Enqueue("t", nil)
	write(r, "secret")
	ctx, cancel := context.WithCancel(t.Context())
	owner := newReader(ctx, t, q, id)
	owner.gets("secret")
	before := polls.Load()
	var waits sync.WaitGroup
	defer waits.Wait()
	defer cancel()
	waits.Go(func() { owner.ends(context.Canceled) })
	r.Until(func() bool { return polls.Load() > before }, "the polls run with the owner's context")

	newReader(context.WithValue(t.Context(), strangerKey{}, true), t, q, id).ends(harness.ErrBoom)
}
