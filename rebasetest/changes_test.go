package rebasetest_test

// Tests of a changed workflow against the jobs of its old code.

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/rebasetest"
)

func pauses(ctx context.Context, job *rebase.Job, _ mail) error {
	return job.Sleep(ctx, "pause", time.Hour)
}

func checksFirst(ctx context.Context, job *rebase.Job, m mail) error {
	if _, err := rebase.Step(ctx, job, "check", func(context.Context) (bool, error) { return true, nil }); err != nil {
		return err
	}
	return pauses(ctx, job, m)
}

func checksBehindAPatch(ctx context.Context, job *rebase.Job, m mail) error {
	patched, err := job.Patched(ctx, "check")
	if err != nil {
		return err
	}
	if patched {
		return checksFirst(ctx, job, m)
	}
	return pauses(ctx, job, m)
}

func (b *bench) serving(h handler) *rebase.Worker {
	w := rebase.NewWorker(b.queue, nil)
	sendMail.Handle(w, h, nil)
	return w
}

func TestFinishAndWorkAllFailAtAStopAndNameBothEntries(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	id := b.mail("ada", nil)
	rebasetest.WorkAll(t, b.tx, b.serving(pauses))

	changed := b.serving(checksFirst)
	for _, call := range []func(rebasetest.TB){
		func(t rebasetest.TB) { rebasetest.Finish(t, b.tx, changed, sendMail, id) },
		func(t rebasetest.TB) { rebasetest.WorkAll(t, b.tx, changed) },
	} {
		message := b.failure(call)
		require.Contains(t, message, fmt.Sprintf(`job %d of task "send-mail" has stopped: `, id))
		require.Regexp(t, `step "check" is new.*"pause"`, message)
		rebasetest.Advance(t, b.tx, time.Minute)
	}
	require.Equal(t, rebase.StatusSucceeded, rebasetest.Finish(t, b.tx, b.serving(checksBehindAPatch), sendMail, id).Status)
}

func TestWorkOneReportsAStopAndAdvanceMovesItsTime(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.mail("ada", nil)
	rebasetest.WorkAll(t, b.tx, b.serving(pauses))
	rebasetest.Advance(t, b.tx, time.Hour)

	result := rebasetest.WorkOne(t, b.tx, b.serving(checksFirst), sendMail)
	require.Equal(t, rebase.EventStopped, result.Outcome)
	require.ErrorIs(t, result.Err, rebase.ErrMismatch)
	require.Positive(t, result.Delay)
	require.Zero(t, result.Job.Attempts)

	rebasetest.Advance(t, b.tx, 2*time.Hour)
	var moved bool
	require.NoError(t, b.tx.QueryRow(t.Context(), `select stopped_at < now() - interval '1 hour' from rebase.details where id = $1`, result.Job.ID).Scan(&moved))
	require.True(t, moved)
}
