package follow_test

// Guarantee 21: followers share their polls, and neither an outage nor another follower stops them.

import (
	"context"
	"iter"
	"strings"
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
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// write appends a piece to the output of each job.
func write(r *harness.Rig, text string) {
	r.Exec(`insert into rebase.output
		select j.id, o.n + 1, o.size, now(), 1, o.n + 1, '', $1
		from rebase.jobs j, lateral (select count(*) as n, coalesce(sum(octet_length(text)), 0) as size from rebase.output where job = j.id) o`, text)
}

func endAll(r *harness.Rig) { r.Exec(`select rebase.cancel(id) from rebase.jobs`) }

// A reader takes the pieces of a follower one at a time.
type reader struct {
	t    *testing.T
	next func() (rebase.Output, error, bool)
}

func newReader(ctx context.Context, t *testing.T, q *rebase.Queue, id int64) reader {
	ctx, cancel := context.WithTimeout(ctx, harness.Patience)
	next, stop := iter.Pull2(q.Follow(ctx, id))
	t.Cleanup(stop)
	t.Cleanup(cancel)
	return reader{t, next}
}

func (r reader) gets(text string) {
	r.t.Helper()
	piece, err, _ := r.next()
	require.NoError(r.t, err)
	require.Equal(r.t, text, piece.Text)
}

// ends requires the error with which the sequence ends, which may be nil.
func (r reader) ends(want error) {
	r.t.Helper()
	_, err, more := r.next()
	require.ErrorIs(r.t, err, want)
	if more {
		r.ends(nil)
	}
}

// A readCounter counts the statements that read output.
type readCounter struct{ atomic.Int64 }

func (c *readCounter) rig(r *harness.Rig) *harness.Rig {
	return r.TracingRounds(func(_ *pgx.Conn, round []*pgx.QueuedQuery) {
		for _, q := range round {
			if strings.Contains(q.SQL, "with ordinality c (job, n, ord)") {
				c.Add(1)
			}
		}
	})
}

func TestFollowersShareTheirPolls(t *testing.T) {
	t.Parallel()
	const followers = 300
	r := harness.NewRig(t)
	ids := r.EnqueueMany("t", followers/2, nil)
	write(r, "a")
	var reads readCounter
	counted := reads.rig(r)
	var began atomic.Int64
	var all sync.WaitGroup
	texts := make([]string, followers)
	for i := range texts {
		all.Go(func() {
			for piece, err := range counted.Q.Follow(t.Context(), ids[i/2]) {
				if err != nil {
					t.Error(err)
				}
				texts[i] += piece.Text
				began.Add(1)
			}
		})
	}
	r.Until(func() bool { return began.Load() == followers }, "each follower has its first piece")
	before := reads.Load()
	write(r, "b")
	endAll(r)
	all.Wait()
	require.Less(t, reads.Load()-before, int64(followers/2))
	for _, text := range texts {
		require.Equal(t, "ab", text)
	}
}

func TestASlowFollowerHoldsNoConnectionAndDelaysNoOther(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	small := r.Another(func(c *pgxpool.Config) { c.MaxConns = 1 })
	id := r.Enqueue("t", nil)
	slow, quick := newReader(t.Context(), t, small.Q, id), newReader(t.Context(), t, small.Q, id)
	write(r, "a")
	slow.gets("a")
	quick.gets("a")
	write(r, "b")
	quick.gets("b")
	write(r, "c")
	endAll(r)
	quick.gets("c")
	quick.ends(nil)
	slow.gets("b")
	slow.gets("c")
	slow.ends(nil)
}

func TestAFollowerContinuesThroughAnOutage(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	far, proxy := r.Behind()
	id := r.Enqueue("t", nil)
	write(r, "a")
	f := newReader(t.Context(), t, far.Q, id)
	f.gets("a")
	harness.Kill(proxy)
	write(r, "b")
	refused := proxy.Accepted()
	var repair sync.WaitGroup
	repair.Go(func() {
		defer proxy.Refuse(false)
		r.Until(func() bool { return proxy.Accepted() > refused+1 }, "the polls have failed")
	})
	f.gets("b")
	repair.Wait()
}

func TestAFollowerEndsWithItsContextOrWithTheDeletionOfItsJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	write(r, "a")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancelled, deleted := newReader(ctx, t, r.Q, id), newReader(t.Context(), t, r.Q, id)
	cancelled.gets("a")
	deleted.gets("a")
	cancel(harness.ErrBoom)
	cancelled.ends(harness.ErrBoom)
	require.NoError(t, r.Q.Delete(t.Context(), id))
	deleted.ends(rebase.ErrNotFound)
}

func TestAnEndCountsOnlyWhenTheLastTextHasHadTimeToArrive(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	id := r.Enqueue("t", nil)
	pool, _ := bridge.Queue(r.Q)
	for ended := false; !ended; {
		r.Exec(`update rebase.jobs set status = 'succeeded', finished_at = coalesce(finished_at, now())`)
		pages, err := follow.Read(t.Context(), pool, follow.Cursor{Job: id})
		require.NoError(t, err)
		ended = pages[0].Ended
	}
	require.Equal(t, 1, r.Count(`finished_at < now() - interval '300 ms'`))
}

func TestManyCursorsShareTheSizeOfOneStatement(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	var cursors []follow.Cursor
	for _, id := range r.EnqueueMany("t", 200, nil) {
		cursors = append(cursors, follow.Cursor{Job: id})
	}
	for range 3 {
		write(r, strings.Repeat("x", 15_000))
	}
	pool, _ := bridge.Queue(r.Q)
	pages, err := follow.Read(t.Context(), pool, cursors...)
	require.NoError(t, err)
	for _, page := range pages {
		require.Len(t, page.Pieces, 2)
		require.True(t, page.More)
	}
}
