package rebase

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/store/insert"
)

// An older schema lacks the tables of newer features, and a role may lack privileges on them. Everything else continues
// to work. This file reports what does not: a warning for an option without effect or an incomplete answer, and a
// *SchemaError for a call that cannot store its arguments.

// A schemaOption is a field of TaskOptions that needs a feature.
type schemaOption struct {
	name    string
	feature *schema.Feature
	set     bool
}

// schemaOptions returns those of these options that the task has set.
func (t *taskConfig) schemaOptions() []schemaOption {
	all := []schemaOption{
		{"Rate", schema.ForLimits, t.rate.Jobs > 0},
		{"LaneRate", schema.ForLaneRates, t.laneRate.Jobs > 0},
		{"StartWithin", schema.ForActivity, t.startWithin > 0},
		{"PerStep", schema.ForTries, t.perStep},
		{"Strict", schema.ForPaths, t.strict},
		{"Version", schema.ForVersions, t.version > 0},
	}
	return slices.DeleteFunc(all, func(o schemaOption) bool { return !o.set })
}

// neededSchema returns the version of the schema that the options of the worker's tasks need, or 0.
func (w *Worker) neededSchema() (version int) {
	for _, t := range w.tasks {
		for _, o := range t.schemaOptions() {
			version = max(version, o.feature.Since())
		}
	}
	return version
}

// warnOfFeatures logs the options that do not work in this run.
func (r *run) warnOfFeatures() {
	f := r.schema.Features()
	var off, failing []string
	for _, lacking := range r.schema.Access().Lacking() {
		if lacking.Options != "" {
			off = append(off, lacking.Options)
		}
	}
	if !f.Sources && slices.ContainsFunc(r.w.topics, isCancelledTopic) {
		off = append(off, "Task.Cancelled")
	}
	for _, t := range r.w.tasks {
		for _, o := range t.schemaOptions() {
			switch {
			case r.schema.Access().Allows(o.feature):
			case o.feature == schema.ForVersions:
				failing = append(failing, t.name)
			default:
				off = append(off, fmt.Sprintf("TaskOptions.%s of %q", o.name, t.name))
			}
		}
	}
	if len(failing) > 0 {
		r.log.Warn("rebase: the schema or the role cannot store versions; each attempt of a task with a Version fails",
			"tasks", failing, "error", r.w.q.lacks(schema.ForVersions), "worker", r.id)
	}
	switch options := strings.Join(off, ", "); {
	case f.Missing != "":
		r.log.Warn("rebase: the role lacks privileges on some tables; functions that need them are off",
			"missing", r.w.q.pool.Schema.SQL(f.Missing), "options", options, "worker", r.id)
	case options != "":
		r.log.Warn("rebase: the schema is not migrated; some options have no effect", "options", options, "worker", r.id)
	}
}

// rereadFeatures is for a call that would otherwise fail its attempt. The run's features can be a minute old, and three
// attempts take only seconds. The wait is short, because the handler may hold the pool's last connection.
func (r *run) rereadFeatures(ctx context.Context) {
	if r.tx != nil { // rebasetest has just read them
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_ = r.schema.Read(ctx, r.w.q.pool) // after an error, the old reading stands
}

// readable returns the role's access for a call that only reads. It warns once if the answer omits a table that exists.
func (q *Queue) readable(ctx context.Context) (schema.Access, error) {
	access, err := schema.AccessOf(ctx, q.pool)
	if tables := access.Unreadable(); len(tables) > 0 {
		q.unreadable.Do(func() {
			q.log.Warn("rebase: the role cannot read some tables; Stats and Explain are incomplete",
				"tables", q.pool.Schema.SQL(strings.Join(tables, ", ")))
		})
	}
	return access, err
}

// checkTables returns a *SchemaError if the jobs need a table that does not exist. The transaction remains usable.
func (q *Queue) checkTables(ctx context.Context, tx pg.Querier, jobs []*insert.Job, event bool) error {
	f := insert.Needs(jobs, event)
	if f == nil {
		return nil
	}
	if migrated, err := q.tables.Migrated(ctx, tx, f); migrated || err != nil {
		return insert.Error(q.pool.Schema, err)
	}
	return q.lacks(f)
}

// lacks returns the error of a call that cannot use the feature.
func (q *Queue) lacks(f *schema.Feature) error { return (*SchemaError)(f.Err(q.pool.Schema)) }

// unmigrated makes err also match *SchemaError if the schema lacks a table that the call needs.
func (q *Queue) unmigrated(err error) error {
	if f := schema.FeatureOf(q.pool.Schema, err); f != nil {
		return fmt.Errorf("%w: %w", q.lacks(f), err)
	}
	return err
}
