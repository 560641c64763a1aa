package repository_test

// These tests run the recipes of docs/guides/workflows.md and examples/patterns/README.md for a repeated signal, one
// workflow at a time, and debouncing.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

const Approved rebase.Signal[string] = "approved"

type Site struct {
	Name    string
	Version int
	Broken  bool
}

func approve(ctx context.Context, queue *rebase.Queue, tx pgx.Tx, id int64, manager string) error {
	err := Approved.SendTx(ctx, queue, tx, id, manager) // or Send, or rebase.signal in SQL
	if ended, ok := errors.AsType[*rebase.StateError](err); ok && ended.Status == rebase.StatusSucceeded {
		return nil // the request was repeated after the job had ended
	}
	return err
}

const Deploy rebase.Task[Site] = "deploy" // a workflow

func startDeploy(ctx context.Context, queue *rebase.Queue, tx pgx.Tx, site Site) error {
	opts := &rebase.EnqueueOptions{Sequence: "deploy-" + site.Name, AnyOutcome: true}
	_, err := Deploy.EnqueueTx(ctx, queue, tx, site, opts)
	return err
}

const Edited rebase.Task[Site] = "edited"

func siteEdited(ctx context.Context, queue *rebase.Queue, tx pgx.Tx, site Site) error {
	opts := &rebase.EnqueueOptions{IdempotencyKey: site.Name, Debounce: 10 * time.Minute, MaxWait: time.Hour}
	_, err := Edited.EnqueueTx(ctx, queue, tx, site, opts)
	return err
}

func deployAfterEdits(pool *pgxpool.Pool, queue *rebase.Queue, worker *rebase.Worker) {
	Edited.Handle(worker, func(ctx context.Context, job *rebase.Job, site Site) error {
		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			if err := startDeploy(ctx, queue, tx, site); err != nil {
				return err
			}
			return job.CompleteTx(ctx, tx)
		})
	}, nil)
}

func TestTheDocumentedWorkflowsAreTheTestedOnes(t *testing.T) {
	inRoot(t)
	t.Parallel()
	const guide, recipes = "docs/guides/workflows.md", "examples/patterns/README.md"
	blocks, _ := split(guide, documents(t)[guide]+documents(t)[recipes])
	source, err := os.ReadFile("internal/test/docs/repository/docs_workflows_test.go")
	require.NoError(t, err)
	for _, name := range []string{"func approve", "func startDeploy", "func siteEdited"} {
		i := slices.IndexFunc(blocks, func(b block) bool { return strings.Contains(b.text, name) })
		require.NotEqual(t, -1, i, name)
		require.Contains(t, string(source), blocks[i].text)
	}
}

func TestTheDocumentedApprovalAcceptsARepeatButReportsACancelledJob(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	send := func(id int64) error {
		return pgx.BeginFunc(t.Context(), r.Pool, func(tx pgx.Tx) error { return approve(t.Context(), r.Q, tx, id, "ann") })
	}
	id, cancelled := r.Enqueue("fulfil", nil), r.Enqueue("fulfil", nil)
	require.NoError(t, r.Q.Cancel(t.Context(), cancelled, ""))
	require.NoError(t, send(id))
	r.Once("fulfil", nil, func(ctx context.Context, job *rebase.Job) error {
		_, _, err := Approved.Await(ctx, job, 0)
		return err
	})
	require.Equal(t, rebase.StatusSucceeded, r.Status(id))
	require.NoError(t, send(id))
	require.ErrorAs(t, send(cancelled), new(*rebase.StateError))
}

const deploySleep = 24 * time.Hour

// A hosting runs deploys, each of which has a step, a sleep and another step.
type hosting struct {
	*harness.Rig
	worker *rebase.Worker
	steps  []string
}

func newHosting(t *testing.T) *hosting {
	r := harness.NewRig(t)
	h := &hosting{Rig: r, worker: r.Worker(&rebase.WorkerOptions{Concurrency: 1})}
	Deploy.Handle(h.worker, h.deploy, &rebase.TaskOptions{PerStep: true, LaneConcurrency: 1})
	deployAfterEdits(r.Pool, r.Q, h.worker)
	return h
}

func (h *hosting) deploy(ctx context.Context, job *rebase.Job, site Site) error {
	step := func(name string) error {
		_, err := rebase.Step(ctx, job, name, func(context.Context) (any, error) {
			h.steps = append(h.steps, fmt.Sprint(name, " ", site.Name, site.Version))
			return nil, nil
		})
		return err
	}
	if err := step("begin"); err != nil {
		return err
	}
	if err := job.Sleep(ctx, "watch", deploySleep); err != nil {
		return err
	}
	if site.Broken {
		return rebase.Permanent(errors.New("the site is broken"))
	}
	return step("end")
}

type siteEnqueue func(context.Context, *rebase.Queue, pgx.Tx, Site) error

// directly enqueues the workflow without a recipe.
func directly(opts *rebase.EnqueueOptions) siteEnqueue {
	return func(ctx context.Context, queue *rebase.Queue, tx pgx.Tx, site Site) error {
		_, err := Deploy.EnqueueTx(ctx, queue, tx, site, opts)
		return err
	}
}

func (h *hosting) commit(enqueue siteEnqueue, site Site) {
	ctx := h.T.Context()
	require.NoError(h.T, pgx.BeginFunc(ctx, h.Pool, func(tx pgx.Tx) error { return enqueue(ctx, h.Q, tx, site) }))
}

// after lets time pass, and returns the steps that then run.
func (h *hosting) after(d time.Duration) []string {
	h.steps = nil
	rebasetest.Advance(h.T, h.Pool, d)
	_, err := h.worker.RunOnce(h.T.Context())
	require.NoError(h.T, err)
	return h.steps
}

func TestTheDocumentedSequenceRunsOneWorkflowOfASiteAtATime(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	h := newHosting(t)
	h.commit(startDeploy, Site{Name: "a", Version: 1})
	h.commit(startDeploy, Site{Name: "a", Version: 2, Broken: true})
	h.commit(startDeploy, Site{Name: "a", Version: 3})
	h.commit(startDeploy, Site{Name: "b", Version: 1, Broken: true})
	require.ElementsMatch(t, []string{"begin a1", "begin b1"}, h.after(time.Second))
	require.Equal(t, []string{"end a1", "begin a2"}, h.after(deploySleep))
	require.Equal(t, []string{"begin a3"}, h.after(deploySleep))
	require.Equal(t, []string{"end a3"}, h.after(deploySleep))

	h.commit(directly(inLane("a")), Site{Name: "a", Version: 4})
	h.commit(directly(inLane("a")), Site{Name: "a", Version: 5})
	require.Equal(t, []string{"begin a4", "begin a5"}, h.after(time.Second), "the guide warns of LaneConcurrency")
}

func TestTheDocumentedDebounceLetsABegunWorkflowFinish(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	h := newHosting(t)
	stepsWith := func(edit siteEnqueue) (steps []string) {
		for _, versions := range [][]int{{1, 2}, {3, 4}} { // the second pair arrives during the sleep
			for _, version := range versions {
				h.commit(edit, Site{Name: "a", Version: version})
			}
			require.Empty(t, h.after(time.Second))
			steps = append(steps, h.after(time.Hour)...)
		}
		for range 2 {
			steps = append(steps, h.after(deploySleep)...)
		}
		return steps
	}
	require.Equal(t, []string{"begin a2", "end a2", "begin a4", "end a4"}, stepsWith(siteEdited))

	debounced := directly(&rebase.EnqueueOptions{IdempotencyKey: "a", Debounce: 10 * time.Minute})
	require.Equal(t, []string{"begin a2", "begin a4", "end a4"}, stepsWith(debounced), "the guide warns of this restart")
}
