package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cluster"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestOutputIsStoredOnTheNodeOfItsJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	rigs := []*harness.Rig{harness.NewRig(t), harness.NewRig(t)}
	start(t, plain("", rigs...), func(_ *cluster.Node, w *rebase.Worker) {
		rebase.Handle(w, "print", func(ctx context.Context, job *rebase.Job, _ any) error {
			_, err := fmt.Fprint(job.Output(ctx), "job ", job.ID)
			return err
		}, nil)
	})
	for _, r := range rigs {
		id := r.Enqueue("print", nil)
		var text strings.Builder
		for piece, err := range r.Q.Follow(t.Context(), id) {
			require.NoError(t, err)
			text.WriteString(piece.Text)
		}
		require.Equal(t, fmt.Sprint("job ", id), text.String())
	}
}
