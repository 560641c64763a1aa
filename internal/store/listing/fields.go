package listing

import (
	"context"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase/internal/pg"
)

// The schema has no index on payloads, because each enqueue would pay for it. If the user has built a GIN index, a scan
// takes the jobs with the filter's Fields from it, and treats them as members. The planner decides whether an index
// fits, so its name, its operator class and its predicate do not matter.
//
// Such an index returns all matches at once, and in no order. If there are many, a walk fills a page sooner. So a scan
// accepts only as many matches as a stretch and the rows that it has examined so far. It asks again each time that
// number has doubled, so the questions together read at most twice as many rows as the walk.

const (
	// bitmapsSQL allows the only kind of scan that a GIN index has.
	bitmapsSQL = `select pg_catalog.set_config('enable_bitmapscan', 'on', true)`
	// containingSQL has no condition that another index of the schema could serve.
	containingSQL = `
select j.id
from rebase.jobs j
where j.payload @> $1::jsonb and ($2::text = '' or j.task = $2::text)
limit $3`
)

// mostIndexed is the maximum number of ids that a scan takes from the index.
const mostIndexed = 32 * stretch

// A lookup is the state of a scan's questions to the index.
type lookup struct {
	examined int  // at most so many rows were examined by the walk
	refused  int  // there are more matches than this
	noIndex  bool // the planner has no index for the fields
}

// narrow gives the scan's filter the ids of the jobs that have its Fields, if an index finds them and they are few. The
// scan calls it before each statement.
func (s *scan[T]) narrow(ctx context.Context) error {
	l := &s.lookup
	if s.filter.Fields == nil || s.filter.hasMembers() || len(s.ids) > 0 || l.noIndex {
		return nil
	}
	most := stretch + l.examined
	l.examined += payloadStretch
	if most < 2*l.refused || most > mostIndexed {
		return nil
	}
	args := []any{s.filter.Fields, s.filter.Task, most + 1}
	if l.refused == 0 {
		indexed, err := hasIndex(ctx, s.pool, args)
		l.noIndex = !indexed
		if err != nil || !indexed {
			return err
		}
	}
	var ids []int64
	err := s.pool.Read(ctx, pg.Statement{SQL: bitmapsSQL}, pg.Statement{SQL: containingSQL, Args: args, Rows: pg.Column(&ids)})
	if err != nil || len(ids) > most {
		l.refused = most
		return err
	}
	narrowed := *s.filter
	narrowed.IDs = append([]int64{}, ids...) // nil would be no condition
	s.filter = &narrowed
	s.partial = false
	return nil
}

// hasIndex reports whether an index serves the containment in containingSQL.
func hasIndex(ctx context.Context, pool pg.Pool, args []any) (bool, error) {
	var plan []string
	err := pool.Read(ctx, pg.Statement{SQL: bitmapsSQL}, pg.Statement{SQL: `explain (costs off)` + containingSQL, Args: args, Rows: pg.Column(&plan)})
	return slices.ContainsFunc(plan, func(line string) bool {
		return strings.HasPrefix(strings.TrimSpace(line), "Index Cond:") && strings.Contains(line, "payload @>")
	}), err
}
