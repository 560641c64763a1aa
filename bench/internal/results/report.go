// Package results summarises the values that the benchmark measured, and shows them as a table and as pictures.
//
// For each scenario and system, it reports the median, the spread, and the ratio of rebase to the system. The spread is the
// median absolute deviation, which a single bad round does not change. The minimum and the maximum are also reported,
// because they show such a round.
package results

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// subject is the system whose results are compared with those of the others.
const subject = "rebase"

// A Measurement is one value.
type Measurement struct {
	Scenario string  `json:"scenario"`
	System   string  `json:"system"`
	Value    float64 `json:"value"`
	Unit     string  `json:"unit"`
	Round    int     `json:"round"`
	Load     string  `json:"load"`
	// Curve contains the rates of the five fifths of a drain, for scenarios that report them.
	Curve []float64 `json:"curve,omitempty"`
}

// A Report is the output of -json.
type Report struct {
	Started        time.Time         `json:"started"`
	Ended          time.Time         `json:"ended"`
	Platform       string            `json:"platform"`
	CPUs           int               `json:"cpus"`
	GoVersion      string            `json:"go"`
	Postgres       string            `json:"postgres"`
	ServerSettings []string          `json:"server_settings"`
	Systems        map[string]string `json:"systems"`
	Rounds         string            `json:"rounds"`
	Scale          string            `json:"scale"`
	LoadAtStart    string            `json:"load_at_start"`
	LoadAtEnd      string            `json:"load_at_end"`
	Measurements   []Measurement     `json:"measurements"`
	Discarded      []Measurement     `json:"discarded,omitempty"` // see KeepFastest
	Summaries      []Summary         `json:"summaries"`
}

// Add records a value and prints it.
func (r *Report) Add(out io.Writer, m Measurement) {
	r.Measurements = append(r.Measurements, m)
	fmt.Fprintf(out, "RESULT scenario=%s system=%s value=%.6g unit=%s round=%d load=%q\n", m.Scenario, m.System, m.Value, m.Unit, m.Round, m.Load)
}

// Write writes the report to a file, in JSON.
func (r *Report) Write(path string) error {
	data, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(data, '\n'), 0o644)
}

// Read reads a file that Write has written.
func Read(path string) (*Report, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var r Report
	if err := json.Unmarshal(data, &r); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return &r, nil
}

// A Summary combines the rounds of a scenario and system.
type Summary struct {
	Scenario string  `json:"scenario"`
	System   string  `json:"system"`
	Unit     string  `json:"unit"`
	N        int     `json:"n"`
	Median   float64 `json:"median"`
	MAD      float64 `json:"mad"`
	Min      float64 `json:"min"`
	Max      float64 `json:"max"`
	// Ratio is rebase's median divided by this one, or 0 if rebase was not measured. For times, lower is better.
	Ratio float64 `json:"rebase_ratio,omitempty"`
	// Curve contains the medians of the rounds' curves.
	Curve []float64 `json:"curve,omitempty"`
}

// Summarise returns the summaries in the order in which the scenarios and systems first occur.
func Summarise(all []Measurement) []Summary {
	values, curves := map[[2]string][]float64{}, map[[2]string][][]float64{}
	var sums []Summary
	for _, m := range all {
		key := [2]string{m.Scenario, m.System}
		if values[key] == nil {
			sums = append(sums, Summary{Scenario: m.Scenario, System: m.System, Unit: m.Unit})
		}
		values[key] = append(values[key], m.Value)
		if m.Curve != nil {
			curves[key] = append(curves[key], m.Curve)
		}
	}
	rebase := map[string]float64{}
	for i := range sums {
		s := &sums[i]
		v := values[[2]string{s.Scenario, s.System}]
		s.N, s.Median, s.Min, s.Max = len(v), median(v), slices.Min(v), slices.Max(v)
		off := make([]float64, len(v))
		for j := range v {
			off[j] = math.Abs(v[j] - s.Median)
		}
		s.MAD, s.Curve = median(off), medianCurve(curves[[2]string{s.Scenario, s.System}])
		if s.System == subject {
			rebase[s.Scenario] = s.Median
		}
	}
	for i := range sums {
		if own, ok := rebase[sums[i].Scenario]; ok && sums[i].Median != 0 {
			sums[i].Ratio = own / sums[i].Median
		}
	}
	return byScenario(sums)
}

// byScenario groups the summaries by scenario, because the parts of a scenario alternate.
func byScenario(sums []Summary) []Summary {
	first := map[string]int{}
	for i, s := range sums {
		if _, ok := first[s.Scenario]; !ok {
			first[s.Scenario] = i
		}
	}
	slices.SortStableFunc(sums, func(a, b Summary) int { return first[a.Scenario] - first[b.Scenario] })
	return sums
}

// medianCurve returns the median for each point of the curves.
func medianCurve(curves [][]float64) []float64 {
	if len(curves) == 0 {
		return nil
	}
	mid := make([]float64, len(curves[0]))
	for i := range mid {
		at := make([]float64, 0, len(curves))
		for _, c := range curves {
			at = append(at, c[i])
		}
		mid[i] = median(at)
	}
	return mid
}

func median(values []float64) float64 {
	v := slices.Sorted(slices.Values(values))
	n := len(v)
	return (v[(n-1)/2] + v[n/2]) / 2
}

// Quantile returns the value at the nearest rank. If there are fewer than 1/(1-q) values, it returns the maximum.
func Quantile(values []float64, q float64) float64 {
	v := slices.Sorted(slices.Values(values))
	return v[min(int(math.Ceil(q*float64(len(v))))-1, len(v)-1)]
}

// writeTable prints the summaries. The last column is rebase's median divided by that of the row.
func writeTable(out io.Writer, sums []Summary) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "scenario\tsystem\tmedian\tMAD\tmin\tmax\tn\tunit\trebase ÷ this\t")
	last := ""
	for _, s := range sums {
		if last != "" && last != s.Scenario {
			fmt.Fprintln(w, strings.Repeat("\t", 9))
		}
		last = s.Scenario
		ratio := "-"
		if s.Ratio != 0 {
			ratio = fmt.Sprintf("%.3g", s.Ratio)
		}
		fmt.Fprintf(w, "%s\t%s\t%.5g\t%.3g\t%.5g\t%.5g\t%d\t%s\t%s\t\n", s.Scenario, s.System, s.Median, s.MAD, s.Min, s.Max, s.N, s.Unit, ratio)
	}
	_ = w.Flush()
}

// Show prints the table, and draws the pictures in the directory dir unless it is empty.
func Show(out io.Writer, dir string, sums []Summary) error {
	writeTable(out, sums)
	if dir == "" {
		return nil
	}
	return plotAll(dir, sums)
}
