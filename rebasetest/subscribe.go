package rebasetest

import (
	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
)

// Subscribe writes the subscriptions that the worker declares into the transaction, as Worker.Run does when it starts.
// Call it before the code under test publishes an event. Events of a handler and dead letters do not need it: WorkOne
// and WorkJob write the subscriptions of those topics.
func Subscribe(t TB, tx pgx.Tx, w *rebase.Worker) {
	t.Helper()
	if w == nil {
		t.Fatalf("rebasetest: Subscribe: nil worker")
		return
	}
	run := bridge.NewRun(t.Context(), w, true)
	defer run.Close()
	db := ownOf(tx, w)
	if err := run.Subscribe(t.Context(), db, ""); err != nil {
		t.Fatalf("rebasetest: Subscribe: %v%s", err, whichQueue(t, tx, db.Schema))
	}
}
