package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/database"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/exit"
	"github.com/rebasejobs/rebase/cmd/rebase/internal/input"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The flag --id is a filter, but it also names jobs. If one of them does not exist, a command that changes jobs reports
// that, as it does for an argument. It still changes the others.

// changeByFlags changes the jobs that the flags select.
func (a *app) changeByFlags(ctx context.Context, d *database.DB, c *change, flags *input.Filter) error {
	missing, err := missingJobs(ctx, d, flags.IDs())
	if err != nil {
		return err
	}
	code := exit.OK
	if len(missing) > 0 {
		fmt.Fprintf(a.Err, "rebase: %s: there is no job %s\n", c.Name, format.IDs(missing, bulkExamples))
		code = exit.NotFound
	}
	return cmp.Or(a.bulk(ctx, d, c, flags), reported(code))
}

// missingJobs returns those of the ids that no job has.
func missingJobs(ctx context.Context, d *database.DB, ids []int64) ([]int64, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	found := listing.IDSet{}
	for j, err := range selection.Jobs(ctx, d.Queue, rebase.Filter{IDs: rebase.IDs(ids...)}, listing.View{}) {
		if err != nil {
			return nil, err
		}
		found.Add(j.ID)
	}
	return slices.DeleteFunc(ids, found.Has), nil
}
