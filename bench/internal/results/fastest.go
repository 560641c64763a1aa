package results

// The choice between several settings of one system, each of which was measured under a name of its own.

import (
	"math"
	"slices"
)

// KeepFastest gives the values of the fastest candidate the name system, and moves those of the other candidates to
// Discarded. It returns the name of the fastest candidate, or "" if none has a rate. If there are several rates, their
// geometric mean decides.
func (r *Report) KeepFastest(system string, candidates []string) (fastest string) {
	sums := Summarise(r.Measurements)
	var best float64
	for _, name := range candidates {
		if rate := meanRate(sums, name); rate > best {
			fastest, best = name, rate
		}
	}
	var kept []Measurement
	for _, m := range r.Measurements {
		switch {
		case m.System == fastest:
			m.System = system
			kept = append(kept, m)
		case slices.Contains(candidates, m.System):
			r.Discarded = append(r.Discarded, m)
		default:
			kept = append(kept, m)
		}
	}
	r.Measurements = kept
	return fastest
}

// meanRate returns the geometric mean of the system's median rates, or 0 if it has none.
func meanRate(sums []Summary, system string) float64 {
	var logs, n float64
	for _, s := range sums {
		if s.System == system && s.Unit == "jobs/s" {
			logs += math.Log(s.Median)
			n++
		}
	}
	if n == 0 {
		return 0
	}
	return math.Exp(logs / n)
}
