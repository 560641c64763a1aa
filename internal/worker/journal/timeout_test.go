package journal_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Guarantee 19. Some streaming clients return half of an answer and no error when their context ends.
func TestAValueThatReturnsAfterTheTasksTimeoutIsNotStored(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	type stream = func(context.Context) (string, error)
	for name, call := range map[string]func(context.Context, *rebase.Job, stream) (string, error){
		"Step": func(ctx context.Context, job *rebase.Job, f stream) (string, error) {
			return rebase.Step(ctx, job, "ask", f)
		},
		"StepTx": func(ctx context.Context, job *rebase.Job, f stream) (string, error) {
			return rebase.StepTx(context.WithoutCancel(ctx), job, "ask", func(context.Context, pgx.Tx) (string, error) { return f(ctx) })
		},
		"Try": func(ctx context.Context, job *rebase.Job, f stream) (string, error) {
			answer, _, err := rebase.Try(ctx, job, "ask", f, &rebase.TryOptions{MaxAttempts: 1})
			return answer, err
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			streaming, late := make(chan struct{}), make(chan error, 1)
			w := r.Worker(&rebase.WorkerOptions{Backoff: harness.At(time.Hour)})
			w.Register(task, func(ctx context.Context, job *rebase.Job) error {
				answer, err := call(ctx, job, func(ctx context.Context) (string, error) {
					if job.Attempts > 1 {
						return "the whole answer", nil
					}
					close(streaming)
					<-ctx.Done()
					return "the wh", nil
				})
				if job.Attempts == 1 {
					late <- err
					return err
				}
				return job.SetResult(answer)
			}, nil)
			r.Start(w)
			harness.Await(t, streaming)
			harness.TimeOut(w)
			require.ErrorIs(t, harness.Await(t, late), rebase.ErrTimeout)
			require.Zero(t, r.rows("rebase.steps"))

			r.Ends(r.id, rebase.StatusPending)
			r.runNow()
			require.JSONEq(t, `"the whole answer"`, string(r.Ends(r.id, rebase.StatusSucceeded).Result))
		})
	}
}
