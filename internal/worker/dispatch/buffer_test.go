package dispatch_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/lease"
	"github.com/rebasejobs/rebase/internal/worker/dispatch"
)

// oneSlot returns a dispatcher with one slot that has received the jobs, and the job that it has started.
func oneSlot(tasks []*dispatch.Task, jobs ...dispatch.Attempt) (d *dispatch.Dispatcher, first *dispatch.Attempt) {
	for _, t := range tasks {
		t.Limit = 1
	}
	d = dispatch.New(dispatch.Config{
		Concurrency: 1, Lease: lease.Lease(time.Hour), SuccessInterval: dispatch.SuccessInterval, Handlers: context.Background(), Base: context.Background(),
		Start: func(a *dispatch.Attempt) { first = a },
	}, tasks)
	d.Receive(time.Now(), &dispatch.Claim{Token: 1, Attempts: jobs})
	return d, first
}

var success = dispatch.Outcome{Kind: history.Succeeded}

func TestBufferedJobsStartByPriorityAndEqualOnesTakeTurns(t *testing.T) {
	t.Parallel()
	tasks := []*dispatch.Task{{Name: "a", LanePriorities: map[string]int{"urgent": 2, "bulk": -1}}, {Name: "b", Priority: 2}}
	var jobs []dispatch.Attempt
	for _, job := range [][2]string{{"a", "bulk"}, {"a", ""}, {"a", "urgent"}, {"a", "urgent"}, {"b", ""}, {"b", ""}} {
		jobs = append(jobs, dispatch.Attempt{Task: job[0], Lane: job[1]})
	}
	var order []string
	for d, a := oneSlot(tasks, jobs...); a != nil; a, _ = d.Finish(a, success, time.Now()) {
		order = append(order, a.Task+"/"+a.Lane)
	}
	require.Equal(t, []string{"a/urgent", "b/", "a/urgent", "b/", "a/", "a/bulk"}, order)
}
