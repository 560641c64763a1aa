package results

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheCandidateWithTheBestMedianRateStandsForItsSystem(t *testing.T) {
	t.Parallel()
	var r Report
	for system, rates := range map[string][]float64{"rebase": {1}, "river.500": {10, 11, 99}, "river.2000": {20, 21, 22}} {
		for _, rate := range rates {
			r.Measurements = append(r.Measurements, Measurement{Scenario: "drain", System: system, Value: rate, Unit: "jobs/s"})
		}
	}
	require.Equal(t, "river.2000", r.KeepFastest("river", []string{"river.500", "river.2000"}))
	medians := map[string]float64{}
	for _, s := range Summarise(r.Measurements) {
		medians[s.System] = s.Median
	}
	require.Equal(t, map[string]float64{"rebase": 1, "river": 21}, medians)
	require.Len(t, r.Discarded, 3)
}
