package listing

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase/internal/history"
)

// An action must not change a job that has entered its filter since the preview. Usually the ids of the preview ensure
// that. If there are too many for a form, the stored times of each job take their place.

// A Preview limits a filter to the jobs that it has selected at a time. The zero value is no limit.
type Preview struct {
	At       time.Time // a job must have no later edit
	ByStatus bool      // a run can bring a job into the filter, so its status must not have changed since At
	Due      bool      // the filter selects due jobs, so a job must have been due at At
}

// sql returns the conditions on the job j.
func (p Preview) sql() (sql string) {
	if p.At.IsZero() {
		return ""
	}
	if p.ByStatus {
		sql += `
  and j.updated_at < @previewed::timestamptz`
	}
	if p.Due {
		sql += `
  and j.run_at <= @previewed::timestamptz`
	}
	return sql + `
  and (
    select true from jsonb_array_elements(j.history) e
    where e ->> 'outcome' = '` + string(history.Edited) + `' and (e ->> 'ended_at')::timestamptz >= @previewed::timestamptz
    limit 1) is null`
}

type previewKey struct{}

// WithPreview returns a context in which the operations on many jobs add the preview to their filters.
func WithPreview(ctx context.Context, p Preview) context.Context {
	return context.WithValue(ctx, previewKey{}, p)
}

// PreviewOf returns the preview of WithPreview, or zero.
func PreviewOf(ctx context.Context) Preview {
	p, _ := ctx.Value(previewKey{}).(Preview)
	return p
}
