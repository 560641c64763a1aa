package schemas

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

// Names of tasks and ids of jobs repeat between queues. These tests give both queues the same ones.

// waitIn returns the error of a handler of the task mail in own, which waits for a job of the queue until its context ends.
func waitIn(own *harness.Rig, opts *rebase.WorkerOptions, q *rebase.Queue, id int64) (err error) {
	own.Enqueue("mail", nil)
	own.Once("mail", opts, func(ctx context.Context, _ *rebase.Job) error {
		ctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		defer cancel()
		_, err = q.Wait(ctx, id)
		return nil
	})
	return err
}

func TestAHandlerCanWaitForAJobOfItsTaskInAnotherQueue(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	own := harness.NewRig(t)
	other := rigIn(t, own.Pool, "billing")
	same := other.Enqueue("mail", &rebase.EnqueueOptions{Sequence: "s"})
	for name, id := range map[string]int64{
		"the same task":      same,
		"its parent":         other.Enqueue("report", &rebase.EnqueueOptions{Children: []rebase.Item{mail.Item("", nil)}}),
		"later in its order": other.Enqueue("report", &rebase.EnqueueOptions{Sequence: "s"}),
	} {
		require.ErrorIs(t, waitIn(own, nil, other.Q, id), context.DeadlineExceeded, name)
	}
}

func TestAWaitForAnotherQueueCausesNoWarningAboutTheWorkersSlots(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	own := harness.NewRig(t)
	other := rigIn(t, own.Pool, "billing")
	var log strings.Builder
	opts := &rebase.WorkerOptions{Concurrency: 1, Logger: slog.New(slog.NewTextHandler(&log, nil))}
	require.ErrorIs(t, waitIn(own, opts, other.Q, other.Enqueue("report", nil)), context.DeadlineExceeded)
	require.NotContains(t, log.String(), "all slots are in Wait")
}

func TestAHandlerCannotWaitForItsTaskThroughAnotherValueOfItsQueue(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	own := rigIn(t, harness.NewRig(t).Pool, "billing")
	id := own.Enqueue("mail", &rebase.EnqueueOptions{Delay: time.Hour})
	var err error
	own.Enqueue("mail", nil)
	own.Once("mail", nil, func(ctx context.Context, _ *rebase.Job) error {
		_, err = rebase.New(own.Pool, &rebase.Options{Schema: "billing"}).Wait(ctx, id)
		return nil
	})
	require.ErrorContains(t, err, "same task")
}

func TestTheContextOfAStepCarriesNothingIntoAnotherQueue(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	own := harness.NewRig(t)
	other := rigIn(t, own.Pool, "billing")
	finish := func(ctx context.Context, job *rebase.Job, result string) error {
		return errors.Join(job.SetResult(result), pgx.BeginFunc(ctx, own.Pool, func(tx pgx.Tx) error { return job.CompleteTx(ctx, tx) }))
	}
	inner := other.Worker(nil)
	inner.Register("mail", func(ctx context.Context, job *rebase.Job) error {
		answer, _, err := approve.Await(ctx, job, time.Hour)
		if err != nil {
			return err
		}
		text, err := rebase.Step(ctx, job, "send", func(context.Context) (string, error) { return answer, nil })
		return errors.Join(err, finish(ctx, job, text))
	}, nil)

	id := own.Enqueue("mail", nil)
	own.Once("mail", nil, func(ctx context.Context, job *rebase.Job) error {
		text, err := rebase.Step(ctx, job, "send", func(ctx context.Context) (string, error) {
			_, enqueued := mail.Enqueue(ctx, other.Q, "", nil)
			sent := approve.Send(ctx, other.Q, job.ID, "inner")
			_, ran := inner.RunOnce(ctx)
			return "outer", errors.Join(enqueued, sent, ran)
		})
		return errors.Join(err, finish(ctx, job, text))
	})
	require.JSONEq(t, `"outer"`, string(own.Ends(id, rebase.StatusSucceeded).Result))
	job := other.Ends(id, rebase.StatusSucceeded)
	require.JSONEq(t, `"inner"`, string(job.Result))
	require.Zero(t, job.Parent)
}

// A receiver is a transport that accepts each request, and keeps its id.
type receiver chan string

func (r receiver) RoundTrip(req *http.Request) (*http.Response, error) {
	r <- req.Header.Get("webhook-id")
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(""))}, nil
}

func TestTheLogsOfDeliveriesDifferBetweenQueues(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	first := harness.NewRig(t)
	for r, want := range map[*harness.Rig]string{
		first:                           `panicked" panic=`,
		rigIn(t, first.Pool, "billing"): `panicked" schema=billing panic=`,
	} {
		ids := make(receiver, 1)
		var log strings.Builder
		store := webhook.Static(map[string]webhook.Endpoint{"crm": {URL: "https://example.org/hook", Secrets: []webhook.Secret{webhook.NewSecret()}}})
		w := r.Worker(nil)
		webhook.New(r.Q, store, &webhook.Options{
			Client:     &http.Client{Transport: ids},
			Logger:     slog.New(slog.NewTextHandler(&log, nil)),
			OnDelivery: func(context.Context, webhook.Attempt) { panic("boom") },
		}).Register(w)
		r.Exec(`select ` + r.Q.Schema() + `.enqueue('webhook-delivery', '{"id": "msg_1", "endpoint": "crm", "event": "x"}')`)
		_, err := w.RunOnce(t.Context())
		require.NoError(t, err)
		require.Equal(t, "msg_1", harness.Await(t, ids))
		require.Contains(t, log.String(), want)
	}
}
