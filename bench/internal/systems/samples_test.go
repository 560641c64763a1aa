package systems

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachShapeHasAbout10KB(t *testing.T) {
	t.Parallel()
	w := newWriter()
	sizes := map[string]int{}
	for range 100 {
		for name, sample := range map[string]any{"order": w.order(), "mail": w.mail(), "event": w.event()} {
			raw, err := json.Marshal(sample)
			require.NoError(t, err)
			sizes[name] += len(raw)
		}
	}
	for name, size := range sizes {
		require.InEpsilon(t, 10<<10, size/100, 0.1, name)
	}
}
