//go:build unix

// Two real processes under a limit of 2 jobs a lane. Each notes when every handler began and
// ended and prints that when it ends; both use the machine's one clock, so the two
// lists together show how many jobs of a lane ran at the same time.

package fleet

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/test/child"
)

// laneLimit is the limit of part limit.
const laneLimit = 2

// A limited is what a run came to.
type limited struct {
	jobs, most int
	shared     bool // both processes ran some
	claims     int64
}

// limitedRun starts two processes on a full table and ends them when it is empty.
func (b *bench) limitedRun(ctx context.Context) (*limited, error) {
	err := b.fillLanes(ctx, b.limited*b.laneJobs, func(i int) string { return fmt.Sprintf("tenant %d", i%b.limited) })
	if err != nil {
		return nil, err
	}
	before, _, err := b.claims(ctx)
	if err != nil {
		return nil, err
	}
	allowed := b.limited * laneLimit
	slots := allowed * 3 / 4 // one process cannot reach the limits, and two could exceed them
	f, err := b.laneFleet(ctx, 2, workerConfig{Slots: slots, Handler: b.laneHandler, LaneLimit: laneLimit, Gated: true})
	if err != nil {
		return nil, err
	}
	defer f.close()
	if err := f.openGateAfter(ctx, allowed); err != nil {
		return nil, err
	}
	if err := b.drained(ctx); err != nil {
		return nil, err
	}
	reports, err := f.end(ctx)
	if err != nil {
		return nil, err
	}
	r := &limited{shared: true}
	var all []run
	for _, p := range reports {
		r.shared = r.shared && len(p.Laned) > 0
		all = append(all, p.Laned...)
	}
	after, _, err := b.claims(ctx)
	r.claims, r.jobs, r.most = after-before, len(all), atOnce(all)
	if r.jobs != b.limited*b.laneJobs {
		return nil, fmt.Errorf("%d runs of %d jobs", r.jobs, b.limited*b.laneJobs)
	}
	return r, err
}

// openGateAfter lets the handlers continue when n of them have begun. These n overlap, however slow the machine is.
func (f *fleet) openGateAfter(ctx context.Context, n int) error {
	for {
		reports, err := f.reports(ctx)
		if err != nil {
			return err
		}
		begun := total(reports).Runs
		if begun >= int64(n) {
			_, err := f.send(ctx, openGate)
			return err
		}
		if err := child.Pause(ctx, 20*time.Millisecond); err != nil {
			return fmt.Errorf("%d of %d handlers have begun: %w", begun, n, err)
		}
	}
}

// A run is one run of a handler.
type run struct {
	Lane         string
	Began, Ended time.Time
}

// atOnce is the maximum number of runs of one lane at the same time. A run that begins when
// another ends comes after it.
func atOnce(runs []run) (most int) {
	type edge struct {
		at   time.Time
		step int
	}
	lanes := map[string][]edge{}
	for _, r := range runs {
		lanes[r.Lane] = append(lanes[r.Lane], edge{r.Began, 1}, edge{r.Ended, -1})
	}
	for _, edges := range lanes {
		slices.SortFunc(edges, func(a, b edge) int { return cmp.Or(a.at.Compare(b.at), a.step-b.step) })
		n := 0
		for _, e := range edges {
			n += e.step
			most = max(most, n)
		}
	}
	return most
}
