package schema

// Migrate succeeds without a migration that finds one of its names taken. Another role would not help then, so the
// commands that report a missing migration look for such a name first.

import (
	"context"
	"regexp"

	"github.com/rebasejobs/rebase/internal/pg"
)

var newRelation = regexp.MustCompile(`(?m)^create (?:table|index|unique index) (?:rebase\.)?(\w+)`)

const takenSQL = `
select coalesce(pg_catalog.min(n.name), '')
from pg_catalog.unnest($1::pg_catalog.text[]) n (name)
where pg_catalog.to_regclass(pg_catalog.concat('rebase.', n.name)) is not null`

// TakenName returns a name that a migration after the version needs for a table or an index, but that exists in the
// schema. If there is none, it returns "".
func TakenName(ctx context.Context, db pg.Querier, version int) (name string, err error) {
	names := []string{}
	for _, m := range allMigrations() {
		if m.version <= version || !m.canWait() {
			continue
		}
		for _, match := range newRelation.FindAllStringSubmatch(m.sql, -1) {
			names = append(names, match[1])
		}
	}
	err = db.QueryRow(ctx, takenSQL, names).Scan(&name)
	return name, err
}
