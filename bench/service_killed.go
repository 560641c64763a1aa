package main

// Idle workers take turns to query. In service.killed, the worker that has run the last job is killed, because it is
// usually still its turn. The times do not include the jobs that it held; the scenario "recovery" measures those.

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/bench/internal/results"
	"github.com/rebasejobs/rebase/bench/internal/systems"
)

// lastStart is the time after the last enqueue for which late jobs are still counted.
const lastStart = 2 * time.Second

// measureKills kills workers at equal intervals of the measured phase, and reports the times until the start.
func measureKills(ctx context.Context, all []*deployment) error {
	from, until := all[0].stream.Window()
	kills := time.Duration(all[0].form.kills)
	waits := map[*deployment][]float64{}
	for i := range kills {
		at := from.Add(until.Sub(from) * i / kills)
		if err := pause(ctx, time.Until(at)); err != nil {
			return err
		}
		for _, d := range all {
			ofVictim, err := d.killLatest(ctx)
			if err != nil {
				return err
			}
			waits[d] = append(waits[d], inMilliseconds(ofVictim)...)
		}
	}
	if err := pause(ctx, time.Until(until.Add(lastStart))); err != nil {
		return err
	}
	for _, d := range all {
		ofOthers, err := d.waits(ctx)
		if err != nil {
			return err
		}
		times := slices.Concat(waits[d], ofOthers)
		if len(times) == 0 {
			return errors.New("no job ran during the measurement; use a larger -scale")
		}
		d.measured("p50", results.Quantile(times, 0.5), "ms")
		d.measured("p99", results.Quantile(times, 0.99), "ms")
		d.measured("max", slices.Max(times), "ms")
	}
	return nil
}

// killLatest kills the worker that has run the last job, and returns the times that it has recorded.
func (d *deployment) killLatest(ctx context.Context) ([]time.Duration, error) {
	victim := d.latest.Load()
	if !slices.Contains(d.workers(), victim) {
		return nil, errors.New("no live worker has run a job; use a larger -scale")
	}
	waits, err := victim.Waits(ctx)
	victim.Kill()
	d.children = slices.DeleteFunc(d.children, func(c *systems.Child) bool { return c == victim })
	return waits, err
}
