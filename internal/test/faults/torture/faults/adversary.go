//go:build unix

// Package faults has the adversary and its victims: a fleet of worker processes, their links, the
// pooler and the server.
//
// The adversary does harm at random, by a seed. Each fault is a function that does it,
// waits, and always undoes it; up to four faults are active at the same time.
// Each is noted with its time and its victim, so that the rules know which lost lease
// had a reason.
package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/faultnet"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
	"github.com/rebasejobs/rebase/internal/test/pgbouncer"
	"github.com/rebasejobs/rebase/internal/test/pgserver"
)

// An Adversary does harm to everything that its fields name. Call Choose before Run.
type Adversary struct {
	Record *record.Record
	Fleet  *Fleet
	App    *faultnet.Proxy   // the enqueuers' link
	Direct *pgxpool.Pool     // past all links
	Pool   *pgxpool.Pool     // the enqueuers'
	Pooler *pgbouncer.Pooler // nil without
	Lease  time.Duration     // the workers' visibility timeout

	Restarting sync.Mutex // held by the function that stops or replaces the server
	Server     *pgserver.Server

	kinds []fault // that it does; see Choose
}

// A fault is one kind of harm. do returns its victim, or "" if it had none.
// Its context ends with the chaos: then do undoes the fault early.
type fault struct {
	name   string
	weight int
	do     func(a *Adversary, ctx context.Context, r *rand.Rand) (victim string, err error)
}

// faults is the list of all; what each does is in the file of its victim.
var faults = []fault{
	{"kill", 12, (*Adversary).kill},
	{"freeze", 8, (*Adversary).freeze},
	{"blink", 5, (*Adversary).blink},
	{"term", 7, (*Adversary).term},
	{"restart fast", 3, (*Adversary).restartFast},
	{"restart immediate", 3, (*Adversary).restartImmediate},
	{"outage", 1, (*Adversary).outage},
	{"read-only", 3, (*Adversary).readOnly},
	{"connections", 2, (*Adversary).connections},
	{"terminate", 8, (*Adversary).terminate},
	{"cut", 8, (*Adversary).cut},
	{"stall", 6, (*Adversary).stall},
	{"black hole", 5, (*Adversary).blackHole},
	{"refuse", 3, (*Adversary).refuse},
	{"delay", 4, (*Adversary).delay},
	{"lost reply", 12, (*Adversary).loseReply},
	{"snapshot", 5, (*Adversary).snapshot},
	{"row locks", 6, (*Adversary).rowLocks},
	{"claim locks", 4, (*Adversary).claimLocks},
	{"table lock", 3, (*Adversary).tableLock},
	{"full pool", 4, (*Adversary).fullPool},
	{"pooler", 4, (*Adversary).killPooler},
	{"migrate", 3, (*Adversary).migrate},
	{"vacuum", 3, (*Adversary).vacuum},
	{"rewind", 4, (*Adversary).rewind},
}

// Choose limits the adversary to the faults of a list of names with commas between. If the list is
// empty, it does all of them. In a run with a failover it never makes the server read-only: the end of that
// could be lost, and all clients would be refused indefinitely.
func (a *Adversary) Choose(list string, failover bool) error {
	a.kinds = slices.Clone(faults)
	if list != "" {
		a.kinds = nil
		for name := range strings.SplitSeq(list, ",") {
			i := slices.IndexFunc(faults, func(f fault) bool { return f.name == name })
			if i < 0 {
				return fmt.Errorf("there is no fault %q", name)
			}
			a.kinds = append(a.kinds, faults[i])
		}
	}
	if failover {
		a.kinds = slices.DeleteFunc(a.kinds, func(f fault) bool { return f.name == "read-only" })
	}
	return nil
}

// Run does harm until ctx ends, and returns when all of it is taken back.
func (a *Adversary) Run(ctx context.Context, r *rand.Rand) {
	weights := 0
	for _, f := range a.kinds {
		weights += f.weight
	}
	var under sync.WaitGroup
	defer under.Wait()
	free := make(chan struct{}, 4)
	for weights > 0 && child.Pause(ctx, between(r, 50*time.Millisecond, 500*time.Millisecond)) == nil {
		f := a.draw(r.IntN(weights))
		own := rand.New(rand.NewPCG(r.Uint64(), 0))
		select {
		case free <- struct{}{}:
		case <-ctx.Done():
			return
		}
		under.Go(func() {
			defer func() { <-free }()
			a.inflict(ctx, f, own)
		})
	}
}

func (a *Adversary) draw(n int) fault {
	for _, f := range a.kinds {
		if n -= f.weight; n < 0 {
			return f
		}
	}
	panic("torture: weights don't add up")
}

// inflict carries out a fault and notes it, even if undoing it failed.
func (a *Adversary) inflict(ctx context.Context, f fault, r *rand.Rand) {
	from := time.Now().UnixMicro()
	victim, err := f.do(a, ctx, r)
	n := record.Note{Kind: record.Fault, What: f.name, On: victim, From: from}
	if err != nil {
		n.Text = err.Error()
	}
	if victim != "" {
		a.Record.Add(n)
	} else if err != nil { // mostly because the server is away; counted, to find a fault that always fails
		a.Record.Add(record.Note{Kind: record.Dud, What: f.name, Text: err.Error()})
	}
}

// await lets a fault last: for d, or until the chaos ends.
func await(ctx context.Context, d time.Duration) { _ = child.Pause(ctx, d) }

// between draws a time.
func between(r *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(r.Int64N(int64(most-least)))
}

// withoutEnd is for taking back: it must not be cut short by the end of the chaos.
func withoutEnd(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
}

// migrate runs Migrate again, during all other activity.
func (a *Adversary) migrate(ctx context.Context, r *rand.Rand) (string, error) {
	return "tables", rebase.New(a.Direct, nil).Migrate(ctx)
}
