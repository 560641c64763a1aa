package harness

import (
	"context"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// Parents are two jobs that wait for their children, for tests of the readers of waits. The children have the task
// "ship", and have not run.
type Parents struct {
	Calls, Called     int64 // a job of "check" in Call, and its child
	Selects, Selected int64 // a job of "order" in a Select of the signal "withdrawn" and its child, for a week
}

// Parents enqueues them, and runs them until they wait.
func (r *Rig) Parents() Parents {
	r.T.Helper()
	const ship rebase.Workflow[any, string] = "ship"
	child := func(parent int64) int64 {
		return Ask[int64](r, `select id from rebase.details where parent = $1`, parent)
	}
	p := Parents{Calls: r.Enqueue("check", nil), Selects: r.Enqueue("order", nil)}
	r.Once("check", nil, func(ctx context.Context, job *rebase.Job) error {
		_, err := ship.Call(ctx, job, "parcel", nil, nil)
		return err
	})
	r.Once("order", nil, func(ctx context.Context, job *rebase.Job) error {
		parcel, err := ship.Start(ctx, job, "parcel", nil, nil)
		if err == nil {
			_, err = job.Select(ctx, "outcome", 7*24*time.Hour, rebase.Signal[any]("withdrawn"), parcel)
		}
		return err
	})
	require.Equal(r.T, 2, r.Count(`task = 'ship'`))
	p.Called = child(p.Calls)
	p.Selected = child(p.Selects)
	return p
}
