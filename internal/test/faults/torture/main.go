//go:build unix

// Torture tries to break the queue: real worker processes, a server of its own, and an
// adversary that kills, freezes, cuts, stalls, locks and restarts at random, while
// enqueuers and operators use everything that the library has. The outcome of each job is
// then compared with a record that does not depend on the library.
//
//	go run ./internal/test/faults/torture -seed 7 -duration 2m -workers 4
//	go run ./internal/test/faults/torture -seeds 20 -duration 90s
//	go run ./internal/test/faults/torture -failover -seed 7 -duration 60s
//	go run ./internal/test/faults/torture -failover -backlog 2000 -duration 60s
//	go run ./internal/test/faults/torture -routine -seeds 10
//	go run ./internal/test/faults/torture -proof
//
// It prints a line for each seed and a table at the end, for each broken promise the whole
// story of the job, and exits with 1 if there was one. It also does so if a rule that applies to
// the run has checked nothing in any seed.
//
// This package has the runs, with their jobs, handlers, operators and the failover. The adversary
// and its victims are in the package faults, the record is in record, the checker is in rules, and
// its reports are in verdict. Package mixed adds a second queue, which combines the other features.
// Package routine is a mode of its own, in which no process dies and no finished work may run again.
package main

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/mixed"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/routine"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/rules"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/verdict"
)

func main() { child.Program("torture", serve, command) }

func command(ctx context.Context) error {
	var p plan
	seeds := flag.Int("seeds", 1, "how many runs, each with a seed of its own")
	first := flag.Uint64("seed", 1, "the first seed")
	proof := flag.Bool("proof", false, "plant faults, one at a time, and see whether each is found")
	proofs := flag.String("proofs", "", "the faults that -proof plants, with commas between; if empty, all")
	onlyRoutine := flag.Bool("routine", false, "cause only routine events, which must repeat no finished work; takes -seed, -seeds, -rounds, -pg and -keep")
	rounds := flag.Int("rounds", 2, "rounds of a run with -routine; each has every kind of event")
	flag.DurationVar(&p.Duration, "duration", 90*time.Second, "time of a run, without its last drain")
	flag.IntVar(&p.Workers, "workers", 4, "worker processes")
	flag.IntVar(&p.Concurrency, "concurrency", 6, "slots of a worker")
	flag.DurationVar(&p.Visibility, "visibility", 3*time.Second, "visibility timeout")
	flag.IntVar(&p.Rate, "rate", 100, "jobs a second")
	flag.IntVar(&p.Backlog, "backlog", 0, "due jobs in a paused lane of each task, which must stay untouched")
	flag.StringVar(&p.Binaries, "pg", "", "directory of PostgreSQL's binaries; if empty, the program searches for it")
	flag.BoolVar(&p.PgBouncer, "pgbouncer", false, "put PgBouncer in between")
	flag.BoolVar(&p.Failover, "failover", false, "kill the primary in the middle, for good, and promote an asynchronous standby")
	flag.BoolVar(&p.NoLockFile, "nolockfile", false, "run the workers without lock files, so that the jobs of killed ones wait for their leases")
	flag.StringVar(&p.Plant, "plant", "", "plant a fault in the schema: notify, key, family, replace, guard, bucket, step, saga, cleanup, mailbox, orphan, gap or version")
	flag.StringVar(&p.Only, "only", "", "the adversary's faults, with commas between; if empty, all")
	flag.BoolVar(&p.Keep, "keep", false, "keep the record of a run that went well, too")
	flag.Parse()
	if flag.NArg() > 0 {
		return fmt.Errorf("argument %q: want flags only", flag.Arg(0))
	}
	if *proof {
		return prove(ctx, p, *proofs)
	}
	sum := &verdict.Summary{Rules: p.rules(*seeds)}
	runSeed := p.run
	if *onlyRoutine {
		sum.Rules = routine.Rules
		runSeed = routine.Plan{Rounds: *rounds, Binaries: p.Binaries, Keep: p.Keep}.Run
	}
	for i := range *seeds {
		seed := *first + uint64(i)
		report, err := runSeed(ctx, seed)
		if err != nil {
			return fmt.Errorf("seed %d: %w", seed, err)
		}
		fmt.Println(report)
		sum.Add(report)
	}
	fmt.Print(sum)
	return sum.Err()
}

// rules returns the rules that must check something in the given number of seeds. The violations of the others also count.
func (p plan) rules(seeds int) []string {
	omitted := map[string]bool{
		record.Failover: !p.Failover,
		"backlog":       p.Backlog == 0,
		"slots":         time.Duration(seeds)*p.Duration < 2*time.Minute, // schedules fire only at full minutes
	}
	all := slices.Concat(rules.Names(), mixed.Rules, []string{"backlog"})
	return slices.DeleteFunc(all, func(rule string) bool { return omitted[rule] })
}
