package schema

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rebasejobs/rebase/internal/lease"
	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
)

// Features caches Access.Allows for the features that a worker checks in its rounds. Other features need no field.
type Features struct {
	Topics, Replacements, Limits, Details, Nudges, LaneRates, Conditions bool
	Steps, Tries, Activity, DueIndex, Floors, Sources, Repairs, Children bool
	Output, Paths, Versions                                              bool

	// Missing lists the privileges that the role lacks on tables that exist.
	Missing string
}

// FeaturesOf returns the features that the role can use.
func FeaturesOf(ctx context.Context, db pg.Querier) (Features, error) {
	a, err := AccessIn(ctx, db)
	if err != nil {
		return Features{}, err
	}
	return a.Features(), nil
}

// Features returns the features that a worker with this access can use.
func (a Access) Features() Features {
	var missing []string
	for _, t := range tables {
		if a.Has(t.name) && !a.Can(t.worker, t.name) {
			missing = append(missing, strings.Join(a.lacking(t.worker, t.name), ", ")+" on rebase."+string(t.name))
		}
	}
	return Features{
		Topics:       a.Allows(ForTopics),
		Replacements: a.Allows(ForReplacements),
		Limits:       a.Allows(ForLimits),
		Details:      a.Allows(ForDetails),
		Nudges:       a.Allows(ForNudges),
		DueIndex:     a.Allows(ForDueIndex),
		LaneRates:    a.Allows(ForLaneRates),
		Conditions:   a.Allows(ForConditions),
		Steps:        a.Allows(ForSteps),
		Activity:     a.Allows(ForActivity),
		Floors:       a.Allows(ForFloors),
		Tries:        a.Allows(ForTries),
		Sources:      a.Allows(ForSources),
		Repairs:      a.Allows(ForRepairs),
		Children:     a.Allows(ForChildren),
		Output:       a.Allows(ForOutput),
		Paths:        a.Allows(ForPaths),
		Versions:     a.Allows(ForVersions),
		Missing:      strings.Join(missing, "; "),
	}
}

// A Watch is a duty of the recorder. While the role cannot use all features, it reads them again each minute: another
// process may migrate the schema, or the role may get a grant.
type Watch struct {
	*loop.Timer
	Session *pg.Session
	Lease   lease.Lease

	latest atomic.Pointer[reading]
}

// A reading is the result of one call of Read.
type reading struct {
	access   Access
	features Features
}

// Features returns the features. Before the first call of Read, there are none.
func (w *Watch) Features() *Features {
	if r := w.latest.Load(); r != nil {
		return &r.features
	}
	return new(Features)
}

// Access returns the access from which the features are derived.
func (w *Watch) Access() Access {
	if r := w.latest.Load(); r != nil {
		return r.access
	}
	return Access{}
}

// Read reads the features.
func (w *Watch) Read(ctx context.Context, db pg.Querier) error {
	a, err := AccessIn(ctx, db)
	if err == nil {
		w.latest.Store(&reading{access: a, features: a.Features()})
	}
	return err
}

// Do implements recorder.Duty.
func (w *Watch) Do(ctx context.Context, now time.Time) error {
	if len(w.Access().Lacking()) == 0 {
		w.Set(loop.Never)
		return nil
	}
	w.Set(now.Add(time.Minute))
	err := w.Session.Transaction(ctx, w.Lease.Round(), func(ctx context.Context, tx pg.Tx) error { return w.Read(ctx, tx) })
	if pg.IsRejected(err) {
		return nil
	}
	return err
}
