// Package flags parses the command line of the benchmark.
//
// It rejects unknown names of scenarios and systems, because otherwise a run of an hour could end without the expected
// results.
package flags

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase/bench/internal/systems"
)

// A Config contains the values of the flags. The sizes in the scenarios are for the scale 1.
type Config struct {
	Rounds    Amount
	Scale     Amount
	URL, Bin  string
	Base      string
	JSON      string
	Plot      string
	Profile   string
	Anatomy   bool
	List      bool
	From      []string
	Scenarios []string
	Systems   []string
	Batch     int             // jobs in a claim of the ceiling and the bare prototypes
	Slots     map[string]int  // by system
	Pinned    map[string]bool // by system: a flag has set its concurrency
}

// Parse parses the flags. scenarios are the names of all scenarios, and about describes them for -help. Parse prints the
// help and its errors to out.
func Parse(args, scenarios []string, about string, out io.Writer) (*Config, error) {
	cfg := &Config{Slots: map[string]int{}, Pinned: map[string]bool{}}
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.SetOutput(out)
	cfg.Rounds = Amount{all: 5, whole: true, scenarios: scenarios}
	f.Var(&cfg.Rounds, "n", "number of rounds, for all scenarios or for some: 5,idle=1 (default 5)")
	cfg.Scale = Amount{all: 1, scenarios: scenarios}
	f.Var(&cfg.Scale, "scale", "factor for the number of jobs, in all scenarios or in some: 0.01 is a quick test without meaningful results;\n1,retained=0.2 is a full run with fewer finished jobs (default 1)")
	f.BoolVar(&cfg.List, "list", false, "list the scenarios with their questions, without measuring")
	f.BoolVar(&cfg.Anatomy, "anatomy", false, "instead of running scenarios, report the cost of a job for each statement of drain, payload.10k, insert and insert.keys, and its records\nin the WAL: row versions, row locks, index entries, bytes; needs local binaries of PostgreSQL 15 or newer with its contrib modules")
	from := f.String("from", "", "comma-separated files of -json: print the tables and draw the pictures of their combined results, without measuring")
	f.StringVar(&cfg.URL, "url", "", "address of PostgreSQL for a superuser (databases named bench_* are dropped and created); if empty, a private durable server is started")
	f.StringVar(&cfg.Bin, "bin", "", "directory of the private server's binaries; if empty, bench searches for them")
	f.StringVar(&cfg.Base, "base", "", "directory with another commit of rebase, which then takes part in every scenario of rebase as the system base")
	f.StringVar(&cfg.JSON, "json", "", "file for all values, settings and loads")
	f.StringVar(&cfg.Plot, "plot", "", "directory for pictures (SVG)")
	f.StringVar(&cfg.Profile, "profile", "", "directory for CPU profiles of this process, one for each scenario and system")
	f.IntVar(&cfg.Batch, "ceiling-batch", 1000, "jobs in a claim of the ceiling and of the bare prototypes")
	which := f.String("scenarios", "", "comma-separated; if empty, all:\n"+about)
	who := f.String("systems", "", "comma-separated; if empty, all: "+strings.Join(systems.Names(), ", "))
	slots := map[string]*int{}
	for _, s := range systems.All {
		if s.Slots > 0 {
			slots[s.Name] = f.Int(s.Name+"-slots", s.Slots, "concurrency of "+s.Name+", unless the scenario sets it")
		}
	}
	err := f.Parse(args)
	if err == nil {
		err = cfg.choose(*which, *who, scenarios, f.Args())
		if err != nil {
			fmt.Fprintln(out, "bench:", err)
		}
	}
	if *from != "" {
		cfg.From = strings.Split(*from, ",")
	}
	for name, n := range slots {
		cfg.Slots[name] = *n
	}
	f.Visit(func(set *flag.Flag) {
		if name, ok := strings.CutSuffix(set.Name, "-slots"); ok {
			cfg.Pinned[name] = true
		}
	})
	return cfg, err
}

func (c *Config) choose(which, who string, scenarios, rest []string) (err error) {
	if len(rest) > 0 {
		return fmt.Errorf("unexpected argument %q", rest[0])
	}
	if c.Anatomy && (c.URL != "" || c.Base != "" || c.JSON != "" || c.Plot != "") {
		return errors.New("-anatomy starts its own server and prints tables; it cannot be used with -url, -base, -json or -plot")
	}
	if c.Batch < 1 {
		return fmt.Errorf("-ceiling-batch %d must be positive", c.Batch)
	}
	if c.Scenarios, err = pick("scenario", which, scenarios); err != nil {
		return err
	}
	c.Systems, err = pick("system", who, systems.Names())
	return err
}

// pick returns the names in list, in the order of all.
func pick(kind, list string, all []string) ([]string, error) {
	if list == "" {
		return all, nil
	}
	wanted := strings.Split(list, ",")
	for _, name := range wanted {
		if !slices.Contains(all, name) {
			return nil, fmt.Errorf("unknown %s %q; there are %s", kind, name, strings.Join(all, ", "))
		}
	}
	slices.SortFunc(wanted, func(a, b string) int { return cmp.Compare(slices.Index(all, a), slices.Index(all, b)) })
	return slices.Compact(wanted), nil
}
