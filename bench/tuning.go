package main

// The best concurrency of a system depends on the machine and on the scenario. If the system has several candidates, a
// tuned scenario runs each round with each of them. The candidate with the best median rate then stands for the system in
// the table and the pictures. The choice is made once, because the better value of each round would favour
// the system whenever the machine is noisy.

import (
	"context"
	"fmt"
	"slices"
)

// candidates returns the concurrencies to try, or nil if there is no choice.
func (t *trial) candidates() []int {
	if !t.scenario.tuned || t.cfg.Pinned[t.system.Name] {
		return nil
	}
	return t.system.Candidates
}

// playCandidates runs a round for each candidate, in alternating order.
func (t *trial) playCandidates(ctx context.Context) error {
	defer func() { t.candidate = 0 }()
	order := slices.Clone(t.candidates())
	if t.round%2 == 0 {
		slices.Reverse(order)
	}
	for _, slots := range order {
		t.candidate = slots
		if err := t.scenario.run(ctx, t); err != nil {
			return err
		}
	}
	return nil
}

// nameWith returns the name under which the values of a candidate are recorded. Zero means no candidate.
func (t *trial) nameWith(candidate int) string {
	if candidate == 0 {
		return t.system.Name
	}
	return fmt.Sprintf("%s.%d", t.system.Name, candidate)
}

func (t *trial) keepBestCandidate() {
	var names []string
	for _, slots := range t.candidates() {
		names = append(names, t.nameWith(slots))
	}
	if best := t.KeepFastest(t.system.Name, names); best != "" {
		fmt.Fprintf(t.out, "# %s: %s stands for %s\n", t.scenario.name, best, t.system.Name)
	}
}
