package replace

import (
	"slices"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// A replacement can move a waiting job to another lane or to the past, and so behind the bookmarks of workers. Most
// replacements move nothing, and must not cause a survey. So the jobs are compared before and after the step. The rows
// of rebase.replacements would not be enough, because more of them can arrive in between.

const (
	// lanedJobsSQL selects the unfinished jobs with the keys ($1, $2) that have a lane. It relies on jobs_key.
	lanedJobsSQL = `
from rows from (unnest($1::text[]), unnest($2::bytea[])) u (task, hash)
cross join lateral (
  select p.id, p.task, p.lane, p.run_at, p.status
  from rebase.jobs p
  where p.task = u.task and p.key_hash = u.hash and p.finished_at is null and p.key_hash is not null
  limit 1
) j
where j.lane <> ''`

	placeSQL = `(j.id, j.lane, j.run_at)::text`

	notePlacesSQL = `select set_config('rebase.places', array(select ` + placeSQL + lanedJobsSQL + `)::text, true) is null`
)

var announceMovesSQL = `select count(` + schema.AnnounceOverdue(`$3::int`) + `)` + lanedJobsSQL + `
and ` + placeSQL + ` <> all((select nullif(current_setting('rebase.places', true), '')::text[])::text[])`

// announcingMoves surrounds a step that changes the waiting jobs with these keys.
func (db DB) announcingMoves(step []pg.Statement, tasks []string, hashes [][]byte) []pg.Statement {
	before := pg.Statement{SQL: notePlacesSQL, Args: []any{tasks, hashes}}
	after := pg.Statement{SQL: announceMovesSQL, Args: []any{tasks, hashes, db.Notify}}
	return slices.Concat([]pg.Statement{before}, step, []pg.Statement{after})
}
