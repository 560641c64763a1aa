package cluster_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAChildRunsOnTheNodeOfItsParent(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const parent, child rebase.Workflow[any, string] = "parent", "child"
	rigs := []*harness.Rig{harness.NewRig(t), harness.NewRig(t)}
	start(t, plain("", rigs...), func(_ *cluster.Node, w *rebase.Worker) {
		child.Handle(w, func(context.Context, *rebase.Job, any) (string, error) { return "done", nil }, nil)
		parent.Handle(w, func(ctx context.Context, job *rebase.Job, _ any) (string, error) {
			if rebase.JobFrom(ctx) != job {
				t.Error("the context does not contain the job")
			}
			return child.Call(ctx, job, "child", nil, nil)
		}, nil)
	})
	for _, r := range rigs {
		require.JSONEq(t, `"done"`, string(r.Ends(r.Enqueue("parent", nil), rebase.StatusSucceeded).Result))
		require.Equal(t, 1, r.Count(`task = 'child'`))
	}
}
