package webhook_test

// The defaults of a dispatcher, and the limits that it gives to a worker.

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/webhook"
)

func defaults() webhook.Options {
	return webhook.New(rebase.New(nil, nil), webhook.Static(nil), nil).Options()
}

// This client reaches no server of a test, so the test reads its settings.
func TestADispatchersOwnClientHasTheGuardAndNoLimitOfConnections(t *testing.T) {
	t.Parallel()
	transport := defaults().Client.Transport
	require.IsType(t, webhook.NewClient(nil).Transport, transport)
	base := reflect.ValueOf(transport).Elem().FieldByName("base").Elem()
	require.Zero(t, base.FieldByName("MaxConnsPerHost").Int())
}

func TestTheDefaultDelaysSpanThreeDaysAndVaryByATenth(t *testing.T) {
	t.Parallel()
	backoff := defaults().Backoff
	require.NotNil(t, backoff)
	for attempt, want := range map[int]time.Duration{
		1: 10 * time.Second, 2: 2 * time.Minute, 3: 15 * time.Minute, 4: time.Hour, 5: 6 * time.Hour, 6: 20 * time.Hour,
		7: 44 * time.Hour, 8: 44 * time.Hour,
	} {
		var delays []time.Duration
		for range 200 {
			delays = append(delays, backoff(attempt))
		}
		least, most := slices.Min(delays), slices.Max(delays)
		require.True(t, want-want/10 <= least && least < want, "attempt %d: at least %v", attempt, least)
		require.True(t, want < most && most <= want+want/10, "attempt %d: at most %v", attempt, most)
	}
}

func TestADeliveryHasEightAttemptsByDefault(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	sent := r.send(webhook.New(r.q, webhook.Static(nil), nil))
	require.Equal(t, 8, r.job(sent.JobID).MaxAttempts)
}

// A worker's row contains the limits with which it claims and runs the jobs of a task.
func TestAWorkerGetsTheLimitsOfItsDispatcher(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const task = `'` + webhook.Task + `'`
	limitsSQL := `select format('%s slots, %s for an endpoint, %s s', ` +
		schema.Slots(task) + `, coalesce(` + schema.LaneSlots(task) + `::text, 'all'), ` + schema.Timeout(task) + `) from rebase.workers w`
	for want, c := range map[string]struct {
		opts  webhook.Options
		lease time.Duration
	}{
		"10 slots, 4 for an endpoint, 25 s":  {lease: 61 * time.Second}, // the store and the hook have 5 s
		"7 slots, all for an endpoint, 15 s": {webhook.Options{Concurrency: 7, EndpointConcurrency: -1}, time.Minute},
	} {
		r := harness.NewRig(t)
		w := r.Worker(&rebase.WorkerOptions{Concurrency: 10, VisibilityTimeout: c.lease})
		require.NotPanics(t, func() { webhook.New(r.Q, webhook.Static(nil), &c.opts).Register(w) }, want)
		r.Start(w)
		r.Until(func() bool { return len(harness.List[string](r, limitsSQL)) == 1 }, "the worker has its row")
		require.Equal(t, want, harness.Ask[string](r, limitsSQL))
	}
}
