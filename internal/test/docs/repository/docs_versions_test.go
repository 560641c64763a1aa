package repository_test

// These tests run the recipes for Version and Patched; see docs/guides/workflows.md.

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

func pay(ctx context.Context, job *rebase.Job, oldBank, newBank func(context.Context) (string, error)) (string, error) {
	if job.Version >= 2 { // this deploy raises TaskOptions.Version to 2
		return rebase.Step(ctx, job, "pay", newBank)
	}
	return rebase.Step(ctx, job, "charge", oldBank)
}

// checkFraud calls Patched as the comment of that method advises.
func checkFraud(ctx context.Context, job *rebase.Job, check func(context.Context) (any, error)) error {
	if job.Version < 3 { // this deploy raises TaskOptions.Version to 3
		patched, err := job.Patched(ctx, "fraud check")
		if err != nil || !patched {
			return err // the old path has no check
		}
	}
	_, err := rebase.Step(ctx, job, "check", check)
	return err
}

func TestTheDocumentedChangeIsTheTestedOne(t *testing.T) {
	inRoot(t)
	t.Parallel()
	const guide = "docs/guides/workflows.md"
	blocks, _ := split(guide, documents(t)[guide])
	source, err := os.ReadFile("internal/test/docs/repository/docs_versions_test.go")
	require.NoError(t, err)
	i := slices.IndexFunc(blocks, func(b block) bool { return strings.Contains(b.text, "func pay") })
	require.NotEqual(t, -1, i)
	require.Contains(t, string(source), blocks[i].text)
}

// releases are the four releases of an order that awaits an approval, pays, and sleeps. Version 2 changes the bank,
// Version 3 adds the check, and Version 4 has no old branch.
type releases struct {
	*harness.Rig
	oldBankIsDown bool
	effects       map[int64][]string
}

func newReleases(t *testing.T) *releases {
	return &releases{Rig: harness.NewRig(t), effects: map[int64][]string{}}
}

func (r *releases) handle(ctx context.Context, job *rebase.Job, version int) error {
	record := func(effect string) { r.effects[job.ID] = append(r.effects[job.ID], effect) }
	check := func(context.Context) (any, error) {
		record("check")
		return nil, nil
	}
	newBank := func(context.Context) (string, error) {
		record("new bank")
		return "", nil
	}
	oldBank := func(context.Context) (string, error) {
		if r.oldBankIsDown {
			return "", rebase.RetryAfter(time.Minute, harness.ErrBoom)
		}
		record("old bank")
		return "", nil
	}
	_, _, err := Approved.Await(ctx, job, 0)
	if err != nil {
		return err
	}
	switch version {
	case 3:
		err = checkFraud(ctx, job, check)
	case 4:
		_, err = rebase.Step(ctx, job, "check", check)
	}
	if err != nil {
		return err
	}
	switch version {
	case 1:
		_, err = rebase.Step(ctx, job, "charge", oldBank)
	case 4:
		_, err = rebase.Step(ctx, job, "pay", newBank)
	default:
		_, err = pay(ctx, job, oldBank, newBank)
	}
	if err != nil {
		return err
	}
	return job.Sleep(ctx, "cool-off", 24*time.Hour)
}

// work lets the time pass, and runs the due jobs with one release.
func (r *releases) work(version int, after time.Duration) {
	rebasetest.Advance(r.T, r.Pool, after)
	w := r.Worker(nil)
	w.Register("order", func(ctx context.Context, job *rebase.Job) error { return r.handle(ctx, job, version) },
		&rebase.TaskOptions{PerStep: true, Version: version, Concurrency: 1})
	_, err := w.RunOnce(r.T.Context())
	require.NoError(r.T, err)
}

func (r *releases) begin(version int) int64 {
	id := r.Enqueue("order", nil)
	r.work(version, time.Second)
	return id
}

func (r *releases) approve(ids ...int64) {
	for _, id := range ids {
		require.NoError(r.T, Approved.Send(r.T.Context(), r.Q, id, "ann"))
	}
}

func TestTheDocumentedBranchKeepsEachOrderAtItsBankThroughARollback(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newReleases(t)
	old, recent := r.begin(1), r.begin(2)
	r.approve(old, recent)
	r.oldBankIsDown = true
	r.work(1, time.Second)
	require.Contains(t, r.Job(recent).LastError, "needs Version 2")

	r.oldBankIsDown = false
	r.work(2, time.Hour)
	r.work(2, 48*time.Hour)
	require.Equal(t, 2, r.Count(`status = 'succeeded'`))
	require.Equal(t, map[int64][]string{old: {"old bank"}, recent: {"new bank"}}, r.effects)
}

func TestTheDocumentedPatchChecksEachOrderThatHasNotPaid(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := newReleases(t)
	paid, waiting := r.begin(2), r.begin(2)
	r.approve(paid)
	r.work(2, time.Second)
	recent, last := r.begin(3), r.begin(3)
	r.approve(waiting, recent)
	r.work(3, time.Second)

	r.work(2, 48*time.Hour)
	require.Contains(t, r.Job(waiting).LastError, "needs Version 3")
	r.work(3, time.Hour)

	r.approve(last) // the removal also has old and new workers in turn
	r.work(4, time.Second)
	r.work(3, 48*time.Hour)
	require.Equal(t, 4, r.Count(`status = 'succeeded'`))
	checked := []string{"check", "new bank"}
	require.Equal(t, map[int64][]string{paid: {"new bank"}, waiting: checked, recent: checked, last: checked}, r.effects)
}
