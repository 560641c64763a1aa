package compat

// Each parent has 8 children, and 8 workers run them. Workers that must die at an exact moment take their steps one at a time.

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// families is a queue in which parents and children have the task "job". The table releases has a row for each time that a parent became due.
type families struct {
	*harness.Rig
	children, siblings, deaths atomic.Int32 // of the mortal workers
}

func newFamilies(t *testing.T) *families {
	f := &families{Rig: harness.NewRig(t)}
	f.Exec(`
		create table releases (id bigint, unfinished bigint);
		create function released() returns trigger language plpgsql as $$ begin
			insert into public.releases
			select new.id, count(*) from rebase.details d
			where d.parent = new.id and (select j.finished_at from rebase.jobs j where j.id = d.id) is null;
			return null;
		end $$;
		create trigger released after update on rebase.jobs for each row when (old.run_at = '9999-12-31 00:00Z') execute function released()`)
	return f
}

// enqueue makes n parents with 8 children each.
func (f *families) enqueue(n int) []int64 {
	children := make([]rebase.Item, 8)
	for i := range children {
		children[i] = rebase.Item{Task: "job", Payload: 50}
	}
	return f.EnqueueMany("job", n, &rebase.EnqueueOptions{Children: children})
}

// handle lets every fifth child add a sibling: before its end, or in the transaction that ends it.
func (f *families) handle(ctx context.Context, job *rebase.Job) error {
	if job.Parent == 0 || job.ID%5 != 0 {
		return nil
	}
	completes := f.siblings.Add(1)%2 == 0
	return pgx.BeginFunc(ctx, f.Pool, func(tx pgx.Tx) error {
		if _, err := f.Q.EnqueueTx(ctx, tx, "job", 50, &rebase.EnqueueOptions{Parent: job.Parent}); err != nil || !completes {
			return err
		}
		return job.CompleteTx(ctx, tx)
	})
}

// live is the life of a mortal worker. It runs jobs until none is due or running. After every 20th child of all such workers, it dies
// when the child's end is committed, before it checks the parent.
func (f *families) live(ctx context.Context) (died bool, err error) {
	s := stepper.NewStepper(ctx, harness.NewWorker(f.T, f.Pool, 1, "job", f.handle, nil))
	defer s.Close()
	for left := true; left && err == nil; {
		var holds []stepper.Hold
		if holds, err = s.Claim("job", 1, false, false); err != nil {
			break
		}
		if len(holds) == 0 {
			err = f.Pool.QueryRow(ctx, `select exists (select from rebase.jobs where finished_at is null and run_at <= now())`).Scan(&left)
			continue
		}
		h := holds[0]
		s.Begin(h)
		s.Finish(h, s.Call(ctx, h.Attempt))
		for !h.Settled() && err == nil { // another claim may lock the row for a moment
			s.DoubtIsOver()
			err = s.Record()
		}
		if h.Parent != 0 && f.children.Add(1)%20 == 0 {
			f.deaths.Add(1)
			return true, err
		}
		err = errors.Join(err, s.Keep())
	}
	return false, err
}

// work runs n mortal workers, and replaces those that die.
func (f *families) work(n int) {
	ctx, cancel := context.WithTimeout(f.T.Context(), 5*time.Minute)
	defer cancel()
	errs := make([]error, n)
	var workers sync.WaitGroup
	for i := range n {
		workers.Go(func() {
			for died := true; died && errs[i] == nil; {
				died, errs[i] = f.live(ctx)
			}
		})
	}
	workers.Wait()
	require.NoError(f.T, errors.Join(errs...))
	require.Positive(f.T, f.deaths.Load())
	require.Positive(f.T, f.siblings.Load())
	f.T.Logf("siblings: %d, deaths: %d, parents that wait for a pass: %d", f.siblings.Load(), f.deaths.Load(), f.Count(`run_at > now()`))
}

// requireOnceAndNeverEarly relies on the history: it is empty only if the first handler that began has succeeded.
func (f *families) requireOnceAndNeverEarly(parents []int64) {
	require.ElementsMatch(f.T, parents, harness.Ask[[]int64](f.Rig, `select array_agg(id) from releases`), "each parent became due once")
	require.Zero(f.T, harness.Ask[int](f.Rig, `select count(*) from releases where unfinished > 0`), "parents that became due early")
	require.Equal(f.T, len(parents), f.Count(`id = any($1) and status = 'succeeded' and attempts = 1 and history is null`, parents), "parents that ran once")
	require.Equal(f.T, 9*len(parents)+int(f.siblings.Load()), f.Count(`status = 'succeeded'`))
}

func TestEachParentRunsOnceAfterItsChildrenAlthoughWorkersDieBeforeTheyCheckIt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	f := newFamilies(t)
	parents := f.enqueue(harness.Rounds(40, 400))
	f.work(8)
	f.Once("job", nil, f.handle)
	f.requireOnceAndNeverEarly(parents)
}

// Two of the 8 workers are of the previous release.
func TestWorkersOfTwoReleasesRunEachParentAfterItsChildren(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	last, current := workers(t)
	f := newFamilies(t)
	start(t, last, f.Pool, "job")
	start(t, last, f.Pool, "job")
	first := f.enqueue(1) // the release begins this family
	until(t, f.Pool, "count(finished_at) >= 8")
	start(t, current, f.Pool, "job")
	until(t, f.Pool, "bool_and(status = 'succeeded')")
	parents := f.enqueue(harness.Rounds(100, 400))
	f.work(5)
	until(t, f.Pool, "bool_and(status = 'succeeded')")
	f.requireOnceAndNeverEarly(append(first, parents...))
	delay := harness.Ask[time.Duration](f.Rig, `
	select max(p.started_at - c.ended)
	from (select d.parent, max(j.finished_at) as ended from rebase.details d join rebase.jobs j using (id) group by d.parent) c
	join rebase.jobs p on p.id = c.parent`)
	t.Logf("largest delay of a parent: %v", delay)
	require.LessOrEqual(t, delay, time.Minute)
}
