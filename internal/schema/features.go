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
	Activity     bool // rebase.activity
	DueIndex     bool // rebase.jobs_due

	// Missing lists the privileges that the role lacks on tables that exist.
	Missing string
}

// featuresSQL returns for each of the tables $1 whether it exists, and those of the privileges $2 that the role lacks.
const featuresSQL = `
select t.name, pg_catalog.to_regclass(pg_catalog.concat('rebase.', t.name)) is not null,
  pg_catalog.array_to_string(array(
    select p.name
    from pg_catalog.unnest(pg_catalog.string_to_array(t.wanted, ' ')) p (name)
    where not pg_catalog.has_table_privilege(pg_catalog.to_regclass(pg_catalog.concat('rebase.', t.name)), p.name)
  ), ', ')
from rows from (pg_catalog.unnest($1::pg_catalog.text[]), pg_catalog.unnest($2::pg_catalog.text[])) t (name, wanted)`

// dueIndexSQL ignores an index that is still being built.
const dueIndexSQL = `
select exists (
  select from pg_catalog.pg_index i
  where i.indexrelid operator(pg_catalog.=) pg_catalog.to_regclass('rebase.jobs_due') and i.indisvalid
)`

// FeaturesOf returns the features that the role can use.
func FeaturesOf(ctx context.Context, db pg.Querier) (Features, error) {
	const all = "select insert update delete"
	tables := []string{"subscriptions", "replacements", "keys", "limits", "buckets", "details", "nudges", "lane_buckets", "conditions", "steps", "activity"}
	rows, err := db.Query(ctx, featuresSQL, tables, []string{"select insert delete", all, all, all, all, all, "select", all, all, all, all})
	if err != nil {
		return Features{}, err
	}
	var name, lacks string // no array: the transaction may be of database/sql
	var exists bool
	var missing []string
	usable := map[string]bool{}
	_, err = pgx.ForEachRow(rows, []any{&name, &exists, &lacks}, func() error {
		usable[name] = exists && lacks == ""
		if lacks != "" {
			missing = append(missing, lacks+" on rebase."+name)
		}
		return nil
	})
	var dueIndex bool
	if err == nil {
		err = db.QueryRow(ctx, dueIndexSQL).Scan(&dueIndex)
	}
	return Features{
		DueIndex:     dueIndex,
		Topics:       usable["subscriptions"],
		Replacements: usable["replacements"] && usable["keys"],
		Limits:       usable["limits"] && usable["buckets"],
		Details:      usable["details"],
		Nudges:       usable["nudges"],
		LaneRates:    usable["limits"] && usable["buckets"] && usable["lane_buckets"],
		Conditions:   usable["details"] && usable["conditions"],
		Steps:        usable["details"] && usable["conditions"] && usable["steps"],
		Activity:     usable["activity"],
		Missing:      strings.Join(missing, "; "),
	}, err
}

// A Watch is a duty of the recorder. While the role cannot use all features, it reads them again each minute: another process may migrate
// the schema, or the role may get a grant.
type Watch struct {
	*loop.Timer
	Session *pg.Session
	Lease   lease.Lease

	now atomic.Pointer[Features]
}

// Features returns the features. Before the first call of Read, there are none.
func (w *Watch) Features() *Features {
	if f := w.now.Load(); f != nil {
		return f
	}
	return new(Features)
}

// Read reads the features.
func (w *Watch) Read(ctx context.Context, db pg.Querier) error {
	f, err := FeaturesOf(ctx, db)
	if err == nil {
		w.now.Store(&f)
	}
	return err
}

// Do implements recorder.Duty.
func (w *Watch) Do(ctx context.Context, now time.Time) error {
	f := w.Features()
	if f.Topics && f.Replacements && f.LaneRates && f.Steps && f.Nudges && f.DueIndex && f.Activity {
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
