//go:build unix

// Package verdict contains the results of runs, and formats them: a [Report] for each seed, and a
// [Summary] of all seeds.
//
// Package rules fills in the reports. A rule that checked nothing has proved nothing, so the summary
// has a line for every rule, with the number of items that it checked, and fails if that is zero.
package verdict

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// A Violation is a broken promise.
type Violation struct {
	Rule string
	Job  int64 // 0 if it is none of a single job
	Text string
}

// A Report is what a run came to.
type Report struct {
	Seed   uint64
	Took   time.Duration
	Dir    string         // of the record, if it is kept
	Counts map[string]int // of the items that each rule checked
	Faults map[string]int // how often the adversary did each
	Broken []Violation

	Jobs   int
	Runs   int
	Facts  map[string]int // what else is worth knowing
	Used   map[string]int // the jobs of the second queue that ran with each feature
	Wakes  []int64        // µs that single jobs waited on a quiet queue
	Drains []int64        // µs until the queue was empty after the faults
	Story  string

	Failover string // what it took
}

// NewReport returns an empty report.
func NewReport() *Report {
	return &Report{Counts: map[string]int{}, Faults: map[string]int{}, Facts: map[string]int{}, Used: map[string]int{}}
}

func (r *Report) String() string {
	var b strings.Builder
	faults := 0
	for name, n := range r.Faults {
		if name != "slow server" {
			faults += n
		}
	}
	fmt.Fprintf(&b, "seed %d: jobs %d, runs %d, faults %d, violations %d, %.0f s", r.Seed, r.Jobs, r.Runs, faults, len(r.Broken), r.Took.Seconds())
	if r.Dir != "" {
		fmt.Fprintf(&b, ", record in %s", r.Dir)
	}
	b.WriteString(r.Failover)
	const most = 3 // of each rule
	shown := map[string]int{}
	for _, v := range r.Broken {
		if shown[v.Rule]++; shown[v.Rule] <= most {
			fmt.Fprintf(&b, "\n  %s: job %d: %s", v.Rule, v.Job, v.Text)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(shown)) {
		if more := shown[name] - most; more > 0 {
			fmt.Fprintf(&b, "\n  %s: %d more", name, more)
		}
	}
	b.WriteString(r.Story)
	return b.String()
}

// A Summary adds up reports.
type Summary struct {
	Rules                 []string // the rules that apply, in the order of the table
	Broken                int      // violations in all seeds
	seeds, jobs, runs     int
	counts, faults, facts map[string]int
	wakes, drains         []int64
	found, used           map[string]int
}

// Add takes the report of one more seed in.
func (s *Summary) Add(r *Report) {
	if s.counts == nil {
		s.counts, s.faults, s.facts, s.found = map[string]int{}, map[string]int{}, map[string]int{}, map[string]int{}
		s.used = map[string]int{}
	}
	s.seeds++
	s.jobs += r.Jobs
	s.runs += r.Runs
	s.Broken += len(r.Broken)
	s.wakes, s.drains = append(s.wakes, r.Wakes...), append(s.drains, r.Drains...)
	for _, v := range r.Broken {
		s.found[v.Rule]++
	}
	for into, from := range map[*map[string]int]map[string]int{&s.counts: r.Counts, &s.faults: r.Faults, &s.facts: r.Facts, &s.used: r.Used} {
		for name, n := range from {
			(*into)[name] += n
		}
	}
}

// Idle begins the error for rules that have checked nothing.
const Idle = "these rules checked nothing"

// Err returns an error if a promise was broken, or if a rule has checked nothing in all seeds together.
func (s *Summary) Err() error {
	if s.Broken > 0 {
		return errors.New("promises were broken")
	}
	idle := slices.DeleteFunc(slices.Clone(s.Rules), func(rule string) bool { return s.counts[rule] > 0 })
	if len(idle) > 0 {
		return fmt.Errorf("%s: %s", Idle, strings.Join(idle, ", "))
	}
	return nil
}

func (s *Summary) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n%d seeds, %d jobs, %d runs of handlers, %d violations\n", s.seeds, s.jobs, s.runs, s.Broken)
	fmt.Fprintf(&b, "\n%-12s %10s %10s\n", "rule", "checked", "violations")
	for _, rule := range s.Rules {
		fmt.Fprintf(&b, "%-12s %10d %10d\n", rule, s.counts[rule], s.found[rule])
	}
	fmt.Fprintf(&b, "\nfaults: %s\n", List(s.faults))
	fmt.Fprintf(&b, "jobs that ran with each feature: %s\n", List(s.used))
	fmt.Fprintf(&b, "seen: %s\n", List(s.facts))
	fmt.Fprintf(&b, "from the last fault to an empty queue: %s\n", spread(s.drains))
	if slices.Contains(s.Rules, "wakes") {
		fmt.Fprintf(&b, "wait of a single job on a quiet queue: %s\n", spread(s.wakes))
	}
	return b.String()
}

// spread summarises times in µs.
func spread(all []int64) string {
	n := len(all)
	if n == 0 {
		return "none"
	}
	slices.Sort(all)
	ms := func(i int) float64 { return float64(all[i]) / 1000 }
	return fmt.Sprintf("%d times, median %.1f ms, 99 %% %.1f ms, longest %.1f ms", n, ms(n/2), ms(n*99/100), ms(n-1))
}

// List formats counts in the order of their names.
func List(m map[string]int) string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(m)) {
		all = append(all, fmt.Sprintf("%s %d", name, m[name]))
	}
	return strings.Join(all, ", ")
}
