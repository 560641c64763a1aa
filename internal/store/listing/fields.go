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
// first accepts only a stretch of them. If it must then walk far, the matches are not near, and it asks once more, for all
// of them. More questions would not help, because each reads the same first matches again.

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

const (
	// farWalk is the number of examined rows after which a scan asks the index again.
	farWalk = stretch
	// mostIndexed is the maximum number of ids that it then accepts.
	mostIndexed = 32 * stretch
)

// A lookup is the state of a scan's questions to the index.
type lookup struct {
	examined int  // at most so many rows were examined by the walk
	noIndex  bool // the planner has no index for the fields
}

// narrow gives the scan's filter the ids of the jobs that have its Fields, if an index finds them and they are few. The
// scan calls it before each statement.
func (s *scan[T]) narrow(ctx context.Context) error {
	l := &s.lookup
	if s.filter.Fields == nil || s.filter.hasMembers() || len(s.ids) > 0 || l.noIndex {
		return nil
	}
	first := l.examined == 0
	again := l.examined == farWalk
	l.examined += payloadStretch
	if !first && !again {
		return nil
	}
	most := stretch
	if again {
		most = mostIndexed
	}
	args := []any{s.filter.Fields, s.filter.Task, most + 1}
	if first {
		indexed, err := hasIndex(ctx, s.pool, args)
		l.noIndex = !indexed
		if err != nil || !indexed {
			return err
		}
	}
	var ids []int64
	err := s.pool.Read(ctx, pg.Statement{SQL: bitmapsSQL}, pg.Statement{SQL: containingSQL, Args: args, Rows: pg.Column(&ids)})
	if err != nil || len(ids) > most {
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
