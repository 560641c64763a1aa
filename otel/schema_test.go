package rebaseotel_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
	rebaseotel "github.com/rebasejobs/rebase/otel"
)

// Both jobs have the same task and the same id.
func TestSpansAndMetricsOfANamedSchemaHaveItsName(t *testing.T) {
	t.Parallel()
	const key = "messaging.rebase.schema"
	r := newRig(t, rebaseotel.Options{})
	billing := rebase.New(r.pool, &rebase.Options{Schema: "billing", Logger: pgtest.Logger(t)})
	require.NoError(t, billing.Migrate(t.Context()))
	for _, r.q = range []*rebase.Queue{r.q, billing} {
		r.enqueue(rebase.Item{Task: "mail"})
		r.once("mail", rebase.WorkerOptions{}, succeed)
	}

	for _, name := range []string{"enqueue mail", "process mail"} {
		spans := r.named(name)
		require.Len(t, spans, 2, name)
		require.NotContains(t, attrs(spans[0].Attributes), key, name)
		require.Equal(t, "billing", attrs(spans[1].Attributes)[key], name)
	}
	require.Len(t, r.metrics(), 4)
	for name, m := range r.metrics() {
		var schemas []any
		switch data := m.Data.(type) {
		case metricdata.Sum[int64]:
			for _, p := range data.DataPoints {
				schemas = append(schemas, attrs(p.Attributes.ToSlice())[key])
			}
		case metricdata.Histogram[float64]:
			for _, p := range data.DataPoints {
				schemas = append(schemas, attrs(p.Attributes.ToSlice())[key])
			}
		}
		require.ElementsMatch(t, []any{nil, "billing"}, schemas, name)
	}
}
