package progress

// The choice of seeds, and the course of a story.

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

const (
	defaultSeeds = "1-6"
	storyLength  = 30 // operations while workers run

	// A timer can expire just before a wake-up arrives, and then finds the job first. That is chance, whereas a missing wake-up
	// repeats itself. A seed fails if the same step needs a timer in this many plays of its story in a row. The workers do not
	// poll, so most missing wake-ups leave a job behind in the first play. The rechecks of a task that waits for a slot cannot be
	// switched off. Whether they are faster than a wake-up depends on the machine, so only ./check plays a story again.
	plays = 6
)

func TestEveryJobThatMayStartDoesStart(t *testing.T) {
	t.Parallel()
	for _, seed := range seeds(t) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			if os.Getenv("REBASE_PROGRESS_SEEDS") == "" {
				pgtest.InCheckExcept(t, "seed=1")
				pgtest.InLongUnless(t, seed <= 4)
			}
			t.Parallel()
			var suspects []position
			for i := 1; i == 1 || i <= plays && len(suspects) > 0 && !t.Failed(); i++ {
				t.Run(fmt.Sprint("play=", i), func(t *testing.T) {
					pgtest.InCheckExcept(t, "play=1")
					suspects = newWorld(t, seed).play(suspects)
					if i == plays && len(suspects) > 0 {
						t.Fatalf("broken rule: in each of %d plays, only a timer found the jobs of the steps %v", plays, suspects)
					}
				})
			}
		})
	}
}

// seeds reads a list such as "3,10-20".
func seeds(t *testing.T) (all []uint64) {
	for part := range strings.SplitSeq(cmp.Or(os.Getenv("REBASE_PROGRESS_SEEDS"), defaultSeeds), ",") {
		from, to, _ := strings.Cut(part, "-")
		first, err1 := strconv.ParseUint(from, 10, 32)
		last, err2 := strconv.ParseUint(cmp.Or(to, from), 10, 32)
		require.Truef(t, err1 == nil && err2 == nil && first <= last, "REBASE_PROGRESS_SEEDS: %q is not a number or a range", part)
		for seed := first; seed <= last; seed++ {
			all = append(all, seed)
		}
	}
	return all
}

// play returns the steps in which a timer found jobs. If there are suspects, it considers only these, and ends after the last.
func (w *world) play(suspects []position) []position {
	for range w.size {
		w.startWorker()
	}
	w.rescued = nil
	if len(suspects) > 0 {
		w.operate(suspects[len(suspects)-1].operation)
		return slices.DeleteFunc(suspects, func(p position) bool { return !slices.Contains(w.rescued, p) })
	}
	w.operate(storyLength)
	for len(w.workers) > 0 {
		w.stopWorker(w.workers[0])
	}
	w.operate(6)
	w.runOnce()
	return w.rescued
}

// operate draws n operations. Each has its own random numbers, so that plays remain alike although workers race for jobs.
func (w *world) operate(n int) {
	var urn []operation
	for _, f := range w.features {
		for _, o := range f.operations {
			urn = append(urn, slices.Repeat([]operation{o}, o.weight)...)
		}
	}
	for range n {
		w.at = position{operation: w.at.operation + 1}
		w.rand = random(w.seed, uint64(w.at.operation))
		pick(w, urn...).do(w)
	}
}
