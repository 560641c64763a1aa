package main

// A run of the benchmark: the server, the description of the machine, the scenarios, and the results.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/bench/internal/flags"
	"github.com/rebasejobs/rebase/bench/internal/results"
	"github.com/rebasejobs/rebase/bench/internal/server"
	"github.com/rebasejobs/rebase/bench/internal/systems"
)

func run(ctx context.Context, cfg *flags.Config, out io.Writer) (err error) {
	b := &bench{cfg: cfg, out: out}
	if cfg.Base != "" {
		scratch, err := os.MkdirTemp("", "bench-base")
		if err != nil {
			return err
		}
		defer os.RemoveAll(scratch)
		if b.base, err = systems.BuildBase(ctx, cfg.Base, scratch); err != nil {
			return err
		}
	}
	url := cfg.URL
	if url == "" {
		var stop func() error
		if url, stop, err = server.Start(ctx, cfg.Bin, cfg.Anatomy); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, stop()) }()
	}
	if b.admin, err = pgx.Connect(ctx, url); err != nil {
		return err
	}
	defer b.admin.Close(context.Background())
	if err := b.describe(ctx); err != nil {
		return err
	}
	if cfg.Anatomy {
		return anatomy(ctx, b)
	}
	for _, s := range allScenarios {
		if !slices.Contains(cfg.Scenarios, s.name) {
			continue
		}
		if err = b.play(ctx, s); err != nil {
			break // the results until now are still reported
		}
	}
	return errors.Join(err, b.conclude())
}

// conclude prints the table and writes the files.
func (b *bench) conclude() error {
	b.Ended, b.LoadAtEnd = time.Now(), server.LoadAverage()
	b.Summaries = results.Summarise(b.Measurements)
	fmt.Fprintf(b.out, "\n# load average at the end: %s\n\n", b.LoadAtEnd)
	err := results.Show(b.out, b.cfg.Plot, b.Summaries)
	if b.cfg.JSON != "" {
		err = errors.Join(err, b.Write(b.cfg.JSON))
	}
	if b.failures > 0 {
		err = errors.Join(err, fmt.Errorf("%d measurements failed", b.failures))
	}
	return err
}

// again reports the results of earlier runs as if they were one run. It prints the machine, the server and the settings of
// each run, so that the reader can check whether they are comparable.
func again(cfg *flags.Config, out io.Writer) error {
	var all []results.Measurement
	for _, path := range cfg.From {
		r, err := results.Read(path)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "# %s: %s, %d CPUs, %s, %s, %s rounds, scale %s, load average %s to %s\n",
			path, r.Platform, r.CPUs, r.GoVersion, r.Postgres, r.Rounds, r.Scale, r.LoadAtStart, r.LoadAtEnd)
		all = append(all, r.Measurements...)
	}
	fmt.Fprintln(out)
	return results.Show(out, cfg.Plot, results.Summarise(all))
}

// describe prints and stores the conditions on which the results depend.
func (b *bench) describe(ctx context.Context) (err error) {
	b.Started, b.LoadAtStart = time.Now(), server.LoadAverage()
	b.Rounds, b.Scale, b.GoVersion, b.CPUs = b.cfg.Rounds.String(), b.cfg.Scale.String(), runtime.Version(), runtime.NumCPU()
	b.Platform = runtime.GOOS + "/" + runtime.GOARCH
	if b.Postgres, b.ServerSettings, err = server.Describe(ctx, b.admin); err != nil {
		return err
	}
	b.Systems = map[string]string{}
	fmt.Fprintf(b.out, "# %s, %d CPUs, %s, GOMAXPROCS %d, load average %s\n# %s\n# %s\n# %s rounds, scale %s\n",
		b.Platform, b.CPUs, b.GoVersion, runtime.GOMAXPROCS(0), b.LoadAtStart, b.Postgres,
		strings.Join(b.ServerSettings, "; "), b.Rounds, b.Scale)
	for _, name := range b.cfg.Systems {
		s, err := systems.Named(name)
		if err != nil {
			return err
		}
		about := s.About
		switch {
		case slices.Contains(systems.InLoops, s):
			about += fmt.Sprintf("; %d jobs a claim", b.cfg.Batch)
		case s.Candidates != nil && !b.cfg.Pinned[name]:
			about += fmt.Sprintf("; the best concurrency of %v in drains, otherwise %d unless the scenario sets it", s.Candidates, s.Slots)
		case s.Slots > 0:
			about += fmt.Sprintf("; concurrency %d unless the scenario sets it", b.cfg.Slots[name])
		}
		b.Systems[name] = about
		fmt.Fprintf(b.out, "# %s: %s\n", name, about)
	}
	if b.base != nil {
		b.Systems[b.base.Name] = b.base.About
		fmt.Fprintf(b.out, "# %s: %s\n", b.base.Name, b.base.About)
	}
	return nil
}
