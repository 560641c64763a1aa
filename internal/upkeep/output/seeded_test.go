package output_test

// Guarantee 21 among retries, deploys, cut connections and lost replies. Each run writes numbered words, so a follower's
// text shows each byte that is missing or repeated.

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

type runOf struct {
	job int64
	run int
}

// An author writes words, and remembers them.
type author struct {
	*harness.Rig
	seed uint64

	mu    sync.Mutex
	texts map[runOf]string
	early map[runOf]bool // CompleteTx has ended the job, perhaps before its text was stored
}

func (a *author) handle(ctx context.Context, job *rebase.Job) error {
	random := rand.New(rand.NewPCG(a.seed, uint64(job.ID)<<16|uint64(job.Runs)))
	var text strings.Builder
	for i := range 1 + random.IntN(3000) {
		fmt.Fprintf(&text, "%d€ ", i)
	}
	a.mu.Lock()
	a.texts[runOf{job.ID, job.Runs}] = text.String()
	a.mu.Unlock()
	out := job.Output(ctx)
	for rest := []byte(text.String()); len(rest) > 0; {
		n, _ := out.Write(rest[:min(len(rest), 1+random.IntN(500))])
		rest = rest[n:]
	}
	switch random.IntN(4) {
	case 0:
		return harness.ErrBoom
	case 1:
		a.mu.Lock()
		a.early[runOf{job.ID, job.Runs}] = true
		a.mu.Unlock()
		return harness.Complete(ctx, a.Rig, job, true)
	}
	return nil
}

// A rare limit of guarantee 21: if the database rejects output, or a shutdown runs out of time, the worker drops text
// and warns.
func TestFollowersGetNoByteTwiceAndMissNoEnd(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	r := harness.NewRig(t)
	r.Effects()
	a := &author{Rig: r, seed: seed, texts: map[runOf]string{}, early: map[runOf]bool{}}
	workers, toWorkers := r.BehindWith(harness.ExecMode)
	readers, toReaders := r.Behind()
	lostReplies := 2 // more could exhaust the patience of one result
	toWorkers.DropReplies(func(sent []byte) bool {
		loses := lostReplies > 0 && bytes.Contains(sent, []byte("rebase.append_output("))
		if loses {
			lostReplies--
		}
		return loses
	})

	const waves, jobs = 4, 8
	var followers sync.WaitGroup
	var mu sync.Mutex
	got := map[runOf]string{}
	options := &rebase.WorkerOptions{Concurrency: 3}
	running := workers.Handle("t", options, a.handle)
	for range waves {
		ids := r.EnqueueMany("t", jobs, &rebase.EnqueueOptions{MaxAttempts: 100})
		for _, id := range ids {
			followers.Go(func() {
				pieces, err := collect(readers.Q.Follow(t.Context(), id))
				if err != nil {
					t.Errorf("job %d: %v", id, err)
				}
				mu.Lock()
				defer mu.Unlock()
				for _, p := range pieces {
					got[runOf{id, p.Run}] += p.Text
				}
			})
		}
		r.Until(func() bool { return r.Count(`id = any($1) and runs > 0`, ids) > 0 }, "the wave has begun")
		switch random.IntN(3) {
		case 0:
			toWorkers.Cut()
		case 1:
			toReaders.Cut()
		default:
			old := running
			running = workers.Handle("t", options, a.handle)
			require.NoError(t, old.Stop())
		}
		r.Until(func() bool { return r.Count(`finished_at is null`) < jobs/2 }, "half of the wave has ended")
	}
	r.Until(func() bool { return r.Count(`status <> 'succeeded'`) == 0 }, "all jobs have succeeded")
	followers.Wait()
	require.NoError(t, running.Stop())
	require.GreaterOrEqual(t, len(a.texts), waves*jobs)
	for run, text := range a.texts {
		whole := got[run] == text
		cut := a.early[run] && strings.HasPrefix(text, got[run])
		require.True(t, whole || cut, "%+v: %d of %d bytes", run, len(got[run]), len(text))
		delete(got, run)
	}
	require.Empty(t, got)
}
