package listing

import (
	"context"
	"math"
	"slices"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// A rival of a job is another selected job with the same key. The search for rivals is linear, so the server does it,
// and returns only the ids that it finds. A listing would need four times as long, because it sorts and numbers the
// rows that it examines.

// candidates describes the jobs whose rivals are sought.
type candidates struct {
	hashes  [][]byte // of their keys
	tooMany bool     // there are more keys than each statement should send, and hashes is incomplete
}

func (c *candidates) add(j keyedJob) {
	if j.holder != 0 { // no rival could get the key
		return
	}
	c.tooMany = len(c.hashes) == stretch
	if !c.tooMany {
		c.hashes = append(c.hashes, j.hash)
	}
}

// rivalStretch replaces stretch in rivalsSQL and successesSQL, which read no value that can be large.
const rivalStretch = 50_000

// rivalPage is the number of rivals that one statement reads. One key can have very many.
const rivalPage = 1000

// rivalsSQL examines the jobs of a walk that ended next after @after. It returns the possible rivals among them, and
// the last of their times, or null if it has reached the end. It relies on jobs_dead or on jobs_finished_at.
func (w *walk) rivalsSQL() string {
	return `
select
  array_agg(j.id) filter (where j.key_hash = any(@hashes::bytea[]) and j.status = @status::text),
  case when count(*) >= @stretch::bigint then max(j.finished_at) end
from (
  select j.id, j.key_hash, j.status, j.finished_at
  from rebase.jobs j
  where ` + w.where + ` and j.finished_at > @after::timestamptz
  order by j.finished_at
  fetch first (@stretch::bigint) rows with ties
) j`
}

// eachRival calls visit for the rivals in a part, and possibly for other jobs of that part.
func (c *candidates) eachRival(ctx context.Context, pool pg.Pool, whole Part, visit func(keyedJob)) error {
	if c.tooMany || whole.Filter.hasMembers() {
		return eachKeyed(ctx, pool, []Part{whole}, math.MaxInt, visit)
	}
	w := whole.Filter.walks()[0]
	from := w.start()
	if whole.From != nil {
		from = *whole.From
	}
	args := whole.Filter.args(nil, from, 0)
	args["stretch"] = rivalStretch
	args["hashes"] = c.hashes
	for after := new(schema.FirstTime); after != nil; {
		args["after"] = *after
		var ids []int64
		st := pg.Number(w.rivalsSQL()).With(args)
		st.Rows = pg.Scan(&ids, &after)
		if err := pool.Read(ctx, st); err != nil {
			return err
		}
		var parts []Part
		for some := range slices.Chunk(ids, rivalPage) {
			found := *whole.Filter
			found.IDs = some
			parts = append(parts, Part{&found, whole.From})
		}
		if err := eachKeyed(ctx, pool, parts, math.MaxInt, visit); err != nil {
			return err
		}
	}
	return nil
}
