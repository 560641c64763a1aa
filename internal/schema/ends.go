package schema

import (
	"context"

	"github.com/rebasejobs/rebase/internal/pg"
)

// The functions for the subscribers of a job's end, and for signals to a key.
const (
	KeepSource Function = "keep_source" // and the trigger that publishes cancellations
	SignalKey  Function = "signal_key"
)

// HasFunction is Has for a function.
func (k *KnownTables) HasFunction(ctx context.Context, db pg.Querier, f Function) (bool, error) {
	return k.Has(ctx, db, Table(f))
}
