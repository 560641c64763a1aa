package behaviour_test

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/sealed"
)

// An optionalPrice gives null a meaning.
type optionalPrice int64

func (p *optionalPrice) UnmarshalJSON([]byte) error {
	*p = -1
	return nil
}

// handleNull enqueues a job whose payload is a null column, and registers a handler for it that succeeds.
func handleNull[T any](r *harness.Rig, w *rebase.Worker, task rebase.Task[T]) {
	r.Exec(`select rebase.enqueue($1, to_jsonb(null::bigint))`, string(task))
	task.Handle(w, func(context.Context, *rebase.Job, T) error { return nil }, nil)
}

func TestANullPayloadIsNotTakenForZero(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	w := r.Worker(nil)
	handleNull[int64](r, w, "refuses int")
	handleNull[float64](r, w, "refuses float")
	handleNull[string](r, w, "refuses string")
	handleNull[bool](r, w, "refuses bool")
	handleNull[time.Duration](r, w, "refuses duration")
	handleNull[sealed.Value[int64]](r, w, "refuses sealed int")
	handleNull[*int64](r, w, "pointer")
	handleNull[sealed.Value[*int64]](r, w, "sealed pointer")
	handleNull[struct{ Price int64 }](r, w, "struct")
	handleNull[[]int64](r, w, "slice")
	handleNull[any](r, w, "any")
	handleNull[json.RawMessage](r, w, "raw")
	handleNull[optionalPrice](r, w, "decoder")
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 6, r.Count(`task like 'refuses%' and status <> 'succeeded' and last_error like '%it is null, but the handler needs%'`))
	require.Equal(t, 7, r.Count(`task not like 'refuses%' and status = 'succeeded'`))
}

func TestTheJobOfAScheduleWithoutAPayloadGetsTheZeroValue(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	require.NoError(t, r.Q.SetSchedule(t.Context(), rebase.Schedule{ID: "report", Task: "report", Cron: "0 0 29 2 *"}))
	require.NoError(t, r.Q.FireSchedule(t.Context(), "report"))
	w := r.Worker(nil)
	rebase.Task[string]("report").Handle(w, func(context.Context, *rebase.Job, string) error { return nil }, nil)
	_, err := w.RunOnce(t.Context())
	require.NoError(t, err)
	require.Equal(t, 1, r.Count(`status = 'succeeded'`))
}
