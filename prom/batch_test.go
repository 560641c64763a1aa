package prom_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

func TestABatchIsOneBusySlot(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for range 30 {
		r.enqueue("index", nil)
	}
	w := r.worker(rebase.WorkerOptions{})
	rebase.Task[any]("index").HandleBatch(w, func(context.Context, rebase.Batch[any]) error {
		<-t.Context().Done()
		return nil
	}, &rebase.BatchOptions{Size: 20})
	r.run(w)
	r.becomes("rebase_jobs_running", "index", 30)
	r.becomes("rebase_task_busy_slots", "index", 2)
	require.EqualValues(t, 5, r.value("rebase_task_slots", "index"))
}
