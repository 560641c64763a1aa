package schedules_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// A firing that was computed from a row that has moved since does nothing: it would move
// the row on, past slots that it knows nothing of.
func TestAStaleFiringLosesNoSlot(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := minutely("a")
	s.CatchUp = rebase.CatchUpAll(100)
	set(r, s)
	r.Due("a", 0)
	stale := firer(r)
	due, err := stale.Query(t.Context())
	require.NoError(t, err)
	require.Equal(t, 1, due)
	r.Due("a", 5)
	_, err = stale.Fire(t.Context())
	require.NoError(t, err)
	r.Fired()
	require.GreaterOrEqual(t, r.Count(`true`), 6)
	require.Zero(t, state(r, "a").Missed)
}
