package results

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// examples contains values of two systems for all pictures.
func examples() (all []Measurement) {
	for _, system := range []string{"rebase", "river"} {
		for i, scenario := range []string{"drain", "drain5", "insert", "enqueue.64", "wake.p50", "wake.p99", "held", "held.clean"} {
			m := Measurement{Scenario: scenario, System: system, Value: float64(1000 * (i + 1) * len(system)), Unit: "jobs/s"}
			if strings.HasPrefix(scenario, "held") {
				m.Curve = []float64{1000, 900, 800, 700, 600 * float64(len(system))}
			}
			all = append(all, m)
		}
	}
	return all
}

func TestPicturesAreDrawnForTheReadme(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, plotAll(dir, Summarise(examples())))
	for name, wants := range map[string][]string{
		"throughput": {"No-op jobs, each at its best (jobs/s)", "rebase", "River", "6,000", "· 1.2 ×"},
		"latency":    {"median", "99 % within", "River"},
		"held-curve": {"polyline", "rebase, no snapshot", "River", "80 to 100 %"},
		"drain":      {"drain", "River"},
	} {
		data, err := os.ReadFile(filepath.Join(dir, name+".svg"))
		require.NoError(t, err)
		for _, want := range append(wants, "prefers-color-scheme: dark", `class="page"`) {
			require.Contains(t, string(data), want, name)
		}
		d := xml.NewDecoder(bytes.NewReader(data))
		for {
			_, err := d.Token()
			if errors.Is(err, io.EOF) {
				break
			}
			require.NoError(t, err, name)
		}
	}
}

// A scenario that was not measured has no picture and no panel.
func TestNoPictureOfNothing(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, plotAll(dir, Summarise([]Measurement{{Scenario: "drain", System: "river", Value: 1, Unit: "jobs/s"}})))
	require.NoFileExists(t, filepath.Join(dir, "latency.svg"))
	require.NoFileExists(t, filepath.Join(dir, "held-curve.svg"))
	data, err := os.ReadFile(filepath.Join(dir, "throughput.svg"))
	require.NoError(t, err)
	require.NotContains(t, string(data), "Bulk inserts")
}

func TestFiguresAndAxes(t *testing.T) {
	t.Parallel()
	for v, want := range map[float64]string{0: "0", 0.123456: "0.12", 12.34: "12", 594: "590", 999: "1,000", 123456.7: "120,000", 1234567: "1,200,000"} {
		require.Equal(t, want, figure(v))
	}
	for most, want := range map[float64]float64{5: 1, 100_000: 20_000, 140_000: 20_000, 36_000: 5_000} {
		require.Equal(t, want, roundStep(most))
	}
	require.Equal(t, "a &amp; b", escaped("a & b"))
	labels := []curve{{label: 70}, {label: 28}, {label: 30}}
	spreadLabels(labels, 60)
	require.Equal(t, []float64{14, 30, 60}, []float64{labels[0].label, labels[1].label, labels[2].label})
}

func TestEachPointOfACurveIsTheMedianOfTheRounds(t *testing.T) {
	t.Parallel()
	require.Equal(t, []float64{2, 5}, medianCurve([][]float64{{1, 9}, {2, 5}, {3, 4}}))
	require.Nil(t, medianCurve(nil))
}
