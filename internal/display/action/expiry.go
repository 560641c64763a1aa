package action

// Retry, Restart and the redrive of a cancelled job remove the job's expiry, so their previews say that. The redrive of a
// dead letter keeps it.

import (
	"context"
	"fmt"

	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/pg"
)

// An Expiry contains the jobs of a selection that have an expiry.
type Expiry struct {
	Jobs    []int64
	Expired []int64 // those of them whose time has passed
}

// expirySQL relies on the primary key.
const expirySQL = `
select array_agg(i.id order by i.id), array_agg(i.id order by i.id) filter (where j.expires_at <= now())
from (select distinct unnest($1::bigint[]) as id) i
cross join lateral (select p.status, p.expires_at from rebase.jobs p where p.id = i.id limit 1) j
where j.expires_at is not null and j.status = any($2::text[])`

// ExpiryOf reads the expiry of those jobs that have one of the statuses.
func ExpiryOf(ctx context.Context, pool pg.Pool, ids []int64, statuses ...string) (e Expiry, err error) {
	err = pool.Read(ctx, pg.Statement{SQL: expirySQL, Args: []any{ids, statuses}, Rows: pg.Scan(&e.Jobs, &e.Expired)})
	return e, err
}

// ExpiryWarnings returns a clause if the action removes the expiry of any of the jobs. It completes the sentence "This …".
func (a *Action) ExpiryWarnings(ctx context.Context, pool pg.Pool, ids []int64) []string {
	var statuses []string
	switch a {
	case Retry, Restart:
		statuses = a.Statuses
	case Redrive:
		statuses = a.Named
	default:
		return nil
	}
	e, err := ExpiryOf(ctx, pool, ids, statuses...)
	const clause = "removes the expiry of %s, which can then run at any later time"
	switch {
	case err != nil:
		return []string{"may remove the expiry of jobs; they could not be checked"}
	case len(e.Jobs) == 0:
		return nil
	case len(e.Expired) == 0:
		return []string{fmt.Sprintf(clause, jobs(e.Jobs))}
	}
	return []string{fmt.Sprintf(clause+". It has already passed for %s", jobs(e.Jobs), format.Plural(len(e.Expired), "job"))}
}
