package progress

// Workers, producers and operators have only the grants that docs/operations/database.md lists for them.

import (
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func roles() feature {
	return feature{setup: func(w *world) {
		w.shared = false
		w.workerPool = harness.PoolAs(w.t, w.owner, "worker")
		w.producer = w.newQueue(harness.PoolAs(w.t, w.owner, "producer"))
		w.operator = w.newQueue(harness.PoolAs(w.t, w.owner, "operator"))
		w.scheduler = w.newQueue(harness.PoolAs(w.t, w.owner, "scheduler", "operator"))
	}}
}
