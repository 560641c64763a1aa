package journal_test

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// An sdkAnswer has the shape of an answer of the AWS SDK.
type sdkAnswer struct {
	ID             string
	ResultMetadata struct{ values map[any]any }
}

func TestAStepWhoseTypeJSONEmptiesIsRefusedBeforeItsFunctionRuns(t *testing.T) {
	r := newRig(t)
	charge := func(context.Context) (*sdkAnswer, error) { r.note("charged"); return new(sdkAnswer), nil }
	exec := func(ctx context.Context, tx pgx.Tx) (pgconn.CommandTag, error) {
		r.note("executed")
		return tx.Exec(ctx, `select`)
	}
	job := r.run(func(ctx context.Context, job *rebase.Job) error {
		for _, job := range []*rebase.Job{job, nil} {
			r.note(field(apart(func() error { _, _, err := rebase.Try(ctx, job, "try", charge, nil); return err })))
			r.note(field(apart(func() error { return second(rebase.Step(ctx, job, "step", charge)) })))
		}
		r.note(field(apart(func() error { _, _, err := rebase.TryTx(ctx, job, "try in tx", exec, nil); return err })))
		return apart(func() error { return second(rebase.StepTx(ctx, job, "step in tx", exec)) })
	}, failed, "value", "value", "value", "value", "value")
	require.Contains(t, job.LastError, "pgconn.CommandTag")
	require.Zero(t, r.rows("rebase.steps"))
}

func TestAStoredStepIsNotRefusedForItsType(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	r.run(func(ctx context.Context, job *rebase.Job) error {
		for _, name := range []string{"step", "try"} {
			r.note(second(rebase.Step(ctx, job, name, returning(json.RawMessage(`{"ID": "ch_1", "ResultMetadata": {}}`)))))
		}
		return job.Sleep(ctx, "nap", time.Hour)
	}, pending, nil, nil)
	r.expire()
	r.run(func(ctx context.Context, job *rebase.Job) error {
		stepped, stepErr := rebase.Step(ctx, job, "step", returning(sdkAnswer{}))
		tried, _, tryErr := rebase.Try(ctx, job, "try", returning(sdkAnswer{}), nil)
		r.note(stepped.ID, stepErr, tried.ID, tryErr)
		return job.Sleep(ctx, "nap", time.Hour)
	}, succeeded, "ch_1", nil, "ch_1", nil)
}

// A refusal would follow the effect, and each redrive would repeat it.
func TestAStepThatReturnsAnyIsNotRefusedAndKeepsLargeIntegers(t *testing.T) {
	pgtest.InCheck(t)
	r := newRig(t)
	h := func(ctx context.Context, job *rebase.Job) error {
		r.note(second(rebase.Step(ctx, job, "charge", returning[any](sdkAnswer{}))))
		r.note(rebase.Step(ctx, job, "user", returning[any](map[string]any{"id": int64(1790000000000000001), "age": 7})))
		return job.Sleep(ctx, "nap", time.Hour)
	}
	user := map[string]any{"id": json.Number("1790000000000000001"), "age": 7.0}
	r.run(h, pending, nil, user, nil)
	r.expire()
	r.run(h, succeeded, nil, user, nil)
}

func TestAWorkflowWhoseResultJSONEmptiesFailsBeforeItsHandlerRuns(t *testing.T) {
	r := newRig(t)
	w := r.Worker(nil)
	rebase.Workflow[any, sdkAnswer](task).Handle(w, func(context.Context, *rebase.Job, any) (sdkAnswer, error) {
		r.note("charged")
		return sdkAnswer{}, nil
	}, nil)
	r.Start(w)
	r.Until(func() bool { return r.Job(r.id).FinishedAt != nil }, "the job has ended")
	require.Equal(t, failed, r.Job(r.id).Status)
	require.Equal(t, 1, r.Job(r.id).Runs)
	require.Contains(t, r.Job(r.id).LastError, "$.ResultMetadata.values")
	require.Empty(t, r.seen)
}
