package main

// The comparison with another commit. With -base, the system "base" takes part in each scenario of rebase. Its workers
// cannot run in this process, so the program that was built for it runs each of its rounds, on the same server. The
// scenarios whose systems run at the same time only use that program for their children. In the others, each round of
// the base is a new process with a new database.

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/rebasejobs/rebase/bench/internal/results"
	"github.com/rebasejobs/rebase/bench/internal/systems"
)

// selected returns the systems that take part in the scenario.
func (b *bench) selected(s *scenario) (all []*systems.System) {
	for _, sys := range s.systems {
		if slices.Contains(b.cfg.Systems, sys.Name) {
			all = append(all, sys)
		}
		if sys == systems.Rebase && b.base != nil {
			all = append(all, b.base)
		}
	}
	return all
}

// delegate lets the program of the base run a round, and records its values.
func (t *trial) delegate(ctx context.Context) error {
	name := t.system.Name
	file := filepath.Join(filepath.Dir(t.system.Program), "round.json")
	cmd := exec.CommandContext(ctx, t.system.Program,
		"-url", t.admin.Config().ConnString(),
		"-scenarios", t.scenario.name,
		"-systems", name,
		"-n", "1",
		"-scale", fmt.Sprint(t.scale()),
		"-"+name+"-slots", strconv.Itoa(t.cfg.Slots[systems.Rebase.Name]),
		"-json", file)
	cmd.Stderr = os.Stderr
	if out, err := cmd.Output(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	r, err := results.Read(file)
	if err != nil {
		return err
	}
	if len(r.Measurements) == 0 {
		return systems.ErrUnsupported
	}
	for _, m := range r.Measurements {
		m.Round = t.round
		t.Add(t.out, m)
	}
	return nil
}
