package schema

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/lease"
	"github.com/rebasejobs/rebase/internal/loop"
	"github.com/rebasejobs/rebase/internal/pg"
)

// Features are parts of the schema that older versions do not have, or that the role may not use. A worker leaves out the statements
// that need them.
type Features struct {
	Topics       bool // rebase.subscriptions
	Replacements bool // rebase.replacements and rebase.keys
	Limits       bool // rebase.limits and rebase.buckets
	Details      bool // rebase.details
	Nudges       bool // rebase.nudges and rebase.pass
	LaneRates    bool // rebase.lane_buckets, and Limits
	Conditions   bool // rebase.conditions and rebase.dependencies, and Details
	Steps        bool // rebase.steps, and Conditions
	Tries        bool // rebase.journal, the functions and columns that came with it, and Steps
	Activity     bool // rebase.activity
	DueIndex     bool // rebase.jobs_due
	Floors       bool // rebase.first_nudge, rebase.claims_of, and the columns that they read
	Sources      bool // rebase.keep_source, and the trigger that publishes cancellations
	Repairs      bool // rebase.repair, and Nudges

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
	usable := map[Table]bool{}
	for _, t := range tables {
		usable[t.name] = a.Can(t.worker, t.name)
		if a.Has(t.name) && !usable[t.name] {
			missing = append(missing, strings.Join(a.lacking(t.worker, t.name), ", ")+" on rebase."+string(t.name))
		}
	}
	return Features{
		Topics:       usable[Subscriptions],
		Replacements: usable[Replacements] && usable[Keys],
		Limits:       usable[Limits] && usable[Buckets],
		Details:      usable[Details],
		Nudges:       usable[Nudges],
		LaneRates:    usable[Limits] && usable[Buckets] && usable[LaneBuckets],
		Conditions:   usable[Details] && usable[Conditions],
		Steps:        usable[Details] && usable[Conditions] && usable[Steps],
		Tries:        usable[Details] && usable[Conditions] && usable[Steps] && a.CanCall(Journal),
		Activity:     usable[Activity],
		DueIndex:     a.exists("jobs_due"),
		Floors:       a.CanCall(FirstNudge),
		Sources:      a.HasFunction(KeepSource),
		Repairs:      usable[Nudges] && a.CanCall(Repair),
		Missing:      strings.Join(missing, "; "),
	}
}

// A Watch is a duty of the recorder. While the role cannot use all features, it reads them again each minute: another process may migrate
// the schema, or the role may get a grant.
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
	f := w.Features()
	if f.Topics && f.Replacements && f.LaneRates && f.Tries && f.Nudges && f.DueIndex && f.Activity && f.Floors && f.Repairs && f.Sources {
		w.Set(loop.Never)
		return nil
	}
	w.Set(now.Add(time.Minute))
	err := w.Session.Transaction(ctx, w.Lease.Round(), func(ctx context.Context, tx pgx.Tx) error { return w.Read(ctx, tx) })
	if pg.IsRejected(err) {
		return nil
	}
	return err
}
