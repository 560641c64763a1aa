package rebaseotel_test

import (
	"context"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	rebaseotel "github.com/rebasejobs/rebase/otel"
)

func succeed(context.Context, *rebase.Job) error { return nil }

func TestTheSubscriberOfACancellationIsLinkedToTheEnqueueOfItsSource(t *testing.T) {
	t.Parallel()
	r := newRig(t, rebaseotel.Options{})
	_, err := r.pool.Exec(t.Context(), `insert into rebase.subscriptions (topic, task) values ('cancelled:checkout', 'release')`)
	require.NoError(t, err)
	source := r.enqueue(rebase.Item{Task: "checkout"}).ID
	require.NoError(t, r.q.Cancel(t.Context(), source, ""))
	r.once("release", rebase.WorkerOptions{}, succeed)
	span := r.only("process release")
	require.Equal(t, strconv.FormatInt(source, 10), attrs(span.Attributes)["messaging.rebase.source"])
	require.Equal(t, r.only("enqueue checkout").SpanContext.SpanID(), span.Links[0].SpanContext.SpanID())
}

func TestEachJobThatASignalStartsIsLinkedToItsSender(t *testing.T) {
	t.Parallel()
	r := newRig(t, rebaseotel.Options{})
	ctx, sender := r.tracer.Start(t.Context(), "request")
	item := rebase.Item{Task: "digest", Options: r.tel.Inject(ctx, &rebase.EnqueueOptions{IdempotencyKey: "ann"})}
	require.NoError(t, pgx.BeginFunc(ctx, r.pool, func(tx pgx.Tx) error {
		_, err := rebase.Signal[int]("comment").SendOrStartTx(ctx, r.q, tx, item, 1)
		return err
	}))
	sender.End()
	r.once("digest", rebase.WorkerOptions{}, succeed) // the first job leaves the signal
	spans := r.named("process digest")
	require.Len(t, spans, 2)
	for _, span := range spans {
		require.Equal(t, sender.SpanContext().SpanID(), span.Links[0].SpanContext.SpanID())
	}
}
