package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/exit"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/webhook"
	"github.com/spf13/cobra"
)

// The flags that select jobs, and the search for these jobs.

func (a *app) addFilter(cmd *cobra.Command, f *input.Filter, limit int) {
	f.AddTo(cmd, limit)
	completeFlag(cmd, "task", a.taskNames)
	completeFlag(cmd, "waits-for", fixed(listing.Kinds...))
	completeFlag(cmd, "status", fixed(slices.Concat(f.Statuses, f.Named, []string{"all"})...))
}

// A search reads the jobs that the flags select.
type search struct {
	database.Search
	flags *input.Filter
	now   time.Time       // the time of the database when the search began
	whole database.Search // the search before its first page; set by restrict
}

func newSearch(ctx context.Context, d *database.DB, f *input.Filter) (*search, error) {
	now, err := d.Now(ctx)
	if err != nil {
		return nil, err
	}
	s := database.Search{DB: d, Filter: f.Filter(now), Statuses: f.Wanted(), Waits: terminal.Waits{}}
	return &search{Search: s, flags: f, now: now}, nil
}

// rewind returns a restricted search to its first page.
func (s *search) rewind() { s.Search = s.whole }

// parts returns the whole selection of a restricted search, however far the search has come.
func (s *search) parts() (parts []listing.Part, err error) {
	f := s.whole.Filter
	for _, status := range s.whole.Statuses {
		f.Status = rebase.Status(status)
		part, err := bridge.Part(s.DB.Queue, f)
		if err != nil {
			return nil, err
		}
		parts = append(parts, part)
		f.Cursor = ""
	}
	return parts, nil
}

// listing returns what a table of the found jobs needs.
func (s *search) listing(payloads bool) terminal.Listing {
	return terminal.Listing{Now: s.now, Waits: s.Waits, Payloads: payloads, Sought: s.Filter.PayloadContains}
}

// noteBodies prints a note if a search cannot see the bodies of webhooks.
func (a *app) noteBodies(ctx context.Context, s *search) {
	if !a.JSON && selection.SearchesPayloads(s.Filter) && selection.MissesBodies(s.Filter, webhook.Task, s.DB.SendsWebhooks(ctx)) {
		fmt.Fprintln(a.Err, "note: a search in payloads does not see the bodies of webhooks. To find a delivery, use --meta, or --lane with its endpoint")
	}
}

// endedEarly prints how far a search came that err has ended, and the command that continues it. It returns the error
// of the command. left is the number of jobs that are missing to --limit.
func (a *app) endedEarly(s *search, left int, err error) error {
	if s.Last == nil {
		return err
	}
	why := terminal.Clean(a.message(err)) + ". "
	if errors.Is(err, context.Canceled) {
		why = ""
	}
	at := "enqueued at " + terminal.Instant(s.Last.CreatedAt) + ", " + terminal.Since(s.now, s.Last.CreatedAt)
	if s.Last.FinishedAt != nil {
		at = "which ended at " + terminal.Instant(*s.Last.FinishedAt) + ", " + terminal.Since(s.now, *s.Last.FinishedAt)
	}
	_ = a.Out.Flush() // the jobs come first; the error is reported at the end
	fmt.Fprintf(a.Err, "rebase: %sThe search reached job %d, %s. This command continues it:\n  %s\n", why, s.Last.ID, at, a.Schema.Command(s.flags.Continue(left, s.Statuses, s.Filter.Cursor)))
	return reported(exit.Code(err))
}
