package main

// Jobs that wait for other jobs. Each of them needs a pass in addition to its claim and its result. The handlers check the
// order. A dependency that was already running when its dependent job was enqueued can delay that job by up to 50 ms, as
// in sequences.wake. Drains also report the CPU time of the server (.server) and of the worker (.client) for each job.

import (
	"context"

	"github.com/rebasejobs/rebase/bench/internal/systems"
)

const (
	manySequences, shortSequence = 1000, 20
	fewSequences, longSequence   = 20, 500
	parkedJobs                   = 100_000
)

var onlyRebase = []*systems.System{systems.Rebase}

var sequences = &scenario{
	name:    "sequences",
	about:   "1,000 sequences of 20 no-op jobs; River runs as many jobs in any order; .server, .client: processor time",
	asks:    "What does order cost?",
	systems: []*systems.System{systems.Rebase, systems.River},
	tuned:   true,
	warm:    true,
	run: func(ctx context.Context, t *trial) error {
		lines, client := t.scaled(manySequences), t.db.Client
		if o, ok := client.(systems.Orderer); ok {
			client = o.InSequences(lines)
		}
		_, err := t.costedDrain(ctx, load{client: client, jobs: lines * shortSequence})
		return err
	},
}

var oneSequence = &scenario{
	name:    "sequences.one",
	about:   "one sequence of 500 no-op jobs; .lane: one lane with LaneConcurrency 1 instead, .share of it",
	asks:    "How fast is a single sequence?",
	systems: onlyRebase,
	run: func(ctx context.Context, t *trial) error {
		o, n := t.db.Client.(systems.Orderer), t.scaled(longSequence)
		return t.compare(ctx, load{client: o.InSequences(1), jobs: n}, load{part: "lane", client: o.InOneLane(), jobs: n})
	},
}

var parked = &scenario{
	name:    "sequences.parked",
	about:   "100,000 plain no-op jobs alongside 100,000 parked jobs of the same task; .clean without them, .share of it",
	asks:    "Do parked jobs slow the others down?",
	systems: onlyRebase,
	warm:    true,
	run: func(ctx context.Context, t *trial) error {
		n := t.scaled(drainJobs)
		return t.compare(ctx, load{client: t.db.Client, jobs: n, parked: t.scaled(parkedJobs)}, load{part: "clean", client: t.db.Client, jobs: n})
	},
}

var heldSequences = &scenario{
	name:    "sequences.held",
	about:   "20 sequences of 500 no-op jobs while a snapshot is held; .clean without, .share of it",
	asks:    "Does an old snapshot slow long sequences down?",
	systems: onlyRebase,
	run: func(ctx context.Context, t *trial) error {
		o, n := t.db.Client.(systems.Orderer), fewSequences*t.scaled(longSequence)
		return t.compare(ctx, load{client: o.InSequences(fewSequences), jobs: n, held: true}, load{part: "clean", client: o.InSequences(fewSequences), jobs: n})
	},
}

var parkedWake = &scenario{
	name: "sequences.wake",
	about: "median time to the handler, 100 jobs each: .plain, in an .empty sequence, .after the end of a dependency, " +
		"a .parent whose last child is cancelled; .ratio to .plain",
	asks:    "How soon does a job begin when it no longer has to wait?",
	systems: onlyRebase,
	run: func(ctx context.Context, t *trial) error {
		return t.compareWakes(ctx, systems.EmptySequence, systems.DependencyEnds, systems.ChildCancelled)
	},
}
