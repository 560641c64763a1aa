package listing

import (
	"strconv"

	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// A parent that waits for a child is only as stuck as that child, which may wait for a child of its own. One search
// follows these waits for Explain and for the symptoms. It reads a family level by level, and stops after a number of
// jobs, so a large family costs no more than a small one.

const (
	searchedLevels   = `10`
	searchedChildren = `20` // of each job

	explainedDescendants = 200
)

// DescendantsSQL returns a relation with the unfinished descendants for which the job with the id waits. It reads at
// most the given number of them. The column children is empty unless the descendant itself waits for children.
//
// It relies on the primary keys and on details_open, which it reads from the end, as rebase.ready does.
func DescendantsSQL(id string, most int) string {
	return `(
  with recursive below (id, level, run_at, fails, awaits_signal, children) as (
    select 0::bigint, -1, now(), false, false, array[` + id + `]
    union all
    select p.id, b.level + 1, p.run_at,
      p.status = 'pending' and w.awaits is null and (` + history.RetriesItsError("p", history.LastEntry("p")) + `) is true,
      (l.waits_for = '` + ForSignal + `' and l.children[1] is null) is true,
      case when l.kind = 'children' or p.run_at = ` + schema.Parked + ` then array(
        select d.id from rebase.details d
        where d.parent between p.id and p.id and not d.ended
        order by d.parent desc, d.id desc
        limit ` + searchedChildren + `)
      else coalesce(l.children[:` + searchedChildren + `], '{}') end
    from below b
    cross join lateral unnest(b.children) child (id)
    cross join lateral (select x.* from rebase.jobs x where x.id = child.id limit 1) p
    left join lateral (
      select k.awaits from rebase.conditions k
      where p.status = 'pending' and p.run_at > now() and k.id = p.id and k.due = p.run_at
      limit 1) w on true
    left join lateral ` + schema.LatestWait("p.id", "w.awaits") + ` l on true
    where b.level < ` + searchedLevels + ` and p.finished_at is null
  )
  select * from below b where b.level > 0 limit ` + strconv.Itoa(most) + `)`
}

// decisiveSQL prefers a job that fails. Otherwise it returns one that waits for no child: first one that is running or
// due, then one that awaits a signal, and last one that only waits for its time.
var decisiveSQL = `
select d.id
from ` + DescendantsSQL("$1::bigint", explainedDescendants) + ` d
order by d.fails desc, d.children <> '{}', case when d.children <> '{}' then d.level end desc,
  d.run_at > now() and not d.awaits_signal, d.run_at, d.id
limit 1`

// ReadDescendant returns a statement that finds the descendant that best explains why a parent still waits. It leaves
// found unchanged if there is none.
func ReadDescendant(parent int64, found *int64) pg.Statement {
	return pg.Statement{SQL: decisiveSQL, Args: []any{parent}, Rows: pg.Scan(found)}
}
