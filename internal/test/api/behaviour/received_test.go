package behaviour_test

// PostgreSQL prints jsonb with blanks, and encoding/json escapes HTML. Neither makes a stored value too large.

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// compactJSON returns exactly size bytes, which grow in PostgreSQL and in encoding/json.
func compactJSON(size int) json.RawMessage {
	list := `{"list":[0` + strings.Repeat(",0", size/100) + `],"html":"`
	return json.RawMessage(list + strings.Repeat("<", size-len(list)-len(`"}`)) + `"}`)
}

func TestAReceivedValueOfTheMaximumSizeCanBeStoredAgain(t *testing.T) {
	pgtest.InCheck(t) // and thus without the race detector, which makes it eight times as slow
	t.Parallel()
	r := harness.NewRig(t)
	ctx := t.Context()
	other := r.Enqueue("other", nil)
	enqueue := func(opts *rebase.EnqueueOptions) func(*rebase.Job, any) error {
		return func(_ *rebase.Job, v any) error {
			_, err := r.Q.EnqueueMany(ctx, []rebase.Item{{Task: "next", Payload: v, Options: opts}, {Task: "next"}})
			return err
		}
	}
	for name, c := range map[string]struct {
		size  int
		store func(*rebase.Job, any) error
	}{
		"a batch":       {1 << 20, enqueue(nil)},
		"a sequence":    {1 << 20, enqueue(&rebase.EnqueueOptions{Sequence: "s"})},
		"a replacement": {1 << 20, enqueue(&rebase.EnqueueOptions{IdempotencyKey: "k", Replace: true})},
		"an edit":       {1 << 20, func(_ *rebase.Job, v any) error { return r.Q.Edit(ctx, other, rebase.Edit{Payload: v}) }},
		"an event": {1 << 20, func(_ *rebase.Job, v any) error {
			return pgx.BeginFunc(ctx, r.Pool, func(tx pgx.Tx) error {
				_, err := rebase.Topic[any]("event").PublishTx(ctx, r.Q, tx, v, nil)
				return err
			})
		}},
		"a schedule": {1 << 20, func(_ *rebase.Job, v any) error {
			return r.Q.SetSchedule(ctx, rebase.Schedule{ID: "s", Cron: "0 0 29 2 *", Task: "next", Payload: v})
		}},
		"a signal":     {64 << 10, func(_ *rebase.Job, v any) error { return rebase.Signal[any]("go").Send(ctx, r.Q, other, v) }},
		"a result":     {64 << 10, func(job *rebase.Job, v any) error { return job.SetResult(v) }},
		"a checkpoint": {16 << 10, func(job *rebase.Job, v any) error { return job.Save(ctx, v) }},
	} {
		id := harness.One(t)(r.Q.Enqueue(ctx, "first", compactJSON(c.size), nil))
		var raw, decoded, longer error
		r.Once("first", nil, func(_ context.Context, job *rebase.Job) error {
			var v map[string]any
			if err := json.Unmarshal(job.Payload, &v); err != nil {
				return err
			}
			raw = c.store(job, job.Payload)
			decoded = c.store(job, v)
			longer = c.store(job, json.RawMessage(strings.Replace(string(job.Payload), "<", " <", 1)))
			return nil
		})
		require.Equal(t, rebase.StatusSucceeded, r.Status(id), name)
		require.NoError(t, raw, name)
		require.NoError(t, decoded, name)
		require.ErrorContains(t, longer, "over the limit", name)
	}
}

func TestAFieldOfBytesKeepsTheTextThatJSONBRewrites(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	type event struct {
		Raw  json.RawMessage
		Body []byte
	}
	const body = `{"type":"p\u0061id","id":1e2}`
	id := harness.One(t)(r.Q.Enqueue(t.Context(), "t", event{json.RawMessage(body), []byte(body)}, nil))
	var got event
	require.NoError(t, json.Unmarshal(r.Job(id).Payload, &got))
	require.Equal(t, event{json.RawMessage(`{"id": 100, "type": "paid"}`), []byte(body)}, got)
}
