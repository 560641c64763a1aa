package cluster_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	"github.com/rebasejobs/rebase/rebasetest"
)

func TestAdvanceLetsTimePassOnOneNode(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	rigs := []*harness.Rig{harness.NewRig(t), harness.NewRig(t)}
	c := plain("", rigs...)
	start(t, c, func(_ *cluster.Node, w *rebase.Worker) { w.Register("later", harness.Succeed, nil) })
	var ids []int64
	for _, r := range rigs {
		ids = append(ids, r.Enqueue("later", &rebase.EnqueueOptions{Delay: time.Hour}))
		r.Ends(r.Enqueue("later", nil), rebase.StatusSucceeded) // the node's worker is running
	}
	nodes, err := c.Nodes(t.Context())
	require.NoError(t, err)
	for i, r := range rigs {
		require.Equal(t, rebase.ReasonScheduled, r.Explain(ids[i]).Reason)
		rebasetest.Advance(t, nodes[i].Pool, time.Hour)
		r.Ends(ids[i], rebase.StatusSucceeded)
	}
}
