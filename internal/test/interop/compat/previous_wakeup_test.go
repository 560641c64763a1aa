package compat

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Each job is enqueued when the previous one has ended, so no later wake-up hides a lost one. The workers of today have no other poll
// than that after 30 s. The bursts make workers release their locks.
func TestAFleetOfTwoReleasesLosesNoWakeUp(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	r := harness.NewRig(t)
	program := build(t, previous, "worker")
	kill := start(t, program, r.Pool, "both")
	start(t, program, r.Pool, "released")
	for range 2 {
		r.Sleeper(&rebase.WorkerOptions{PollInterval: time.Hour}, "both")
	}
	r.Until(func() bool { return harness.Ask[int](r, `select count(*) from rebase.workers`) == 4 }, "all workers run")
	producer := r.Elsewhere(rebase.Gated)
	for round := range 24 {
		if round == 16 {
			kill()
		}
		jobs := 1
		if round%8 == 2 {
			jobs = 80
		}
		for range jobs {
			enqueue(t, producer, "both", 1, 0)
			enqueue(t, producer, "released", 1, 0)
		}
		until(t, r.Pool, "bool_and(status = 'succeeded')")
	}
	require.Zero(t, r.Count(`runs <> 1 or finished_at > created_at + interval '10 s'`))
}
