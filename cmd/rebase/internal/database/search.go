package database

import (
	"cmp"
	"context"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// A Search reads the jobs that a filter selects, in pages. If no index serves the filter, the database may have to read
// the whole history to fill a page. Each page therefore has --timeout. A search that takes longer ends, and the command
// prints how far it came and a command that continues it.
type Search struct {
	DB     *DB
	Filter rebase.Filter
	listing.View
	Statuses []string               // still to read; Filter.Cursor is a place in the jobs with the first one
	Skip     func(*rebase.Job) bool // jobs that the filter cannot exclude; may be nil
	Last     *rebase.Job            // the last job with the first status that was examined
	Waits    map[int64]listing.Wait // gets the waits of the jobs, before they are visited

	budget pg.Budget
}

// searchPage is the maximum number of jobs in a page.
const searchPage = 200

// The library sorts the members of a family or a sequence again for each page, so these pages are larger.
const familyPage = 20_000

// Each calls visit for the next jobs, at most limit of them. If limit is zero, it calls visit for all. An error of the
// search comes after the jobs that were found before it.
func (s *Search) Each(ctx context.Context, limit int, visit func(*rebase.Job) error) error {
	for n := 0; limit == 0 || n < limit; {
		size := searchPage
		if s.Filter.Family != 0 || s.Filter.Parent != 0 || s.Filter.Sequence != "" {
			size = familyPage
		}
		if limit > 0 {
			size = min(size, limit-n)
		}
		jobs, err := s.page(ctx, size)
		if failure := s.DB.Waits(ctx, jobs, s.Waits); err == nil {
			err = failure
		}
		for _, j := range jobs {
			if err := visit(j); err != nil {
				return err
			}
		}
		n += len(jobs)
		if err != nil || s.Done() {
			return err
		}
	}
	return nil
}

// page returns the next jobs, at most size of them.
func (s *Search) page(ctx context.Context, size int) (jobs []*rebase.Job, err error) {
	limited, cancel := s.DB.Limit(ctx)
	defer cancel()
	s.budget.Begin()
	size = s.budget.Rows(size)
	view := s.View
	view.Page = s.budget.Rows(searchPage)
	for len(jobs) < size && len(s.Statuses) > 0 {
		s.Filter.Status = rebase.Status(s.Statuses[0])
		s.Filter.Limit = size - len(jobs)
		if s.Skip != nil {
			s.Filter.Limit = 0 // most jobs may be skipped
		}
		for j, err := range selection.Jobs(limited, s.DB.Queue, s.Filter, view) {
			if j != nil && j.Cursor() != "" {
				s.Last = j
				s.Filter.Cursor = j.Cursor()
			}
			if err != nil {
				return jobs, cmp.Or(context.Cause(limited), err)
			}
			if s.Skip == nil || !s.Skip(j) {
				jobs = append(jobs, j)
				s.budget.AddRow(sizeOf(j))
			}
			if len(jobs) == size || s.budget.Spent() {
				return jobs, nil
			}
		}
		s.Statuses = s.Statuses[1:]
		s.Filter.Cursor = ""
		s.Last = nil
	}
	return jobs, nil
}

// sizeOf returns the bytes in those fields of a job that can be large.
func sizeOf(j *rebase.Job) int {
	n := len(j.Payload) + len(j.Result) + len(j.LastError)
	for key, value := range j.Meta {
		n += len(key) + len(value)
	}
	for _, attempt := range j.History {
		n += len(attempt.Error)
	}
	return n
}

// Done reports whether the search has read all jobs.
func (s *Search) Done() bool { return len(s.Statuses) == 0 }
