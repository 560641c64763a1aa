package health

import (
	"fmt"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Migrate succeeds although it may have left out a migration, and the worker then ignores the options that need it. Each
// worker's row has the version that its options need. A missing migration that no option needs is no finding.

// neededSQL returns the live worker that needs the newest version.
const neededSQL = `
select w.id, n.version
from rebase.workers w
cross join lateral (select (w.limits -> ` + schema.DefaultsKeySQL + ` ->> 'schema')::int) n (version)
where n.version is not null and ` + schema.Alive + `
order by n.version desc, w.id
limit 1`

// unmigrated reports a worker whose options have no effect because a migration is missing.
func (st *state) unmigrated() []Finding {
	if st.access.Reaches(schema.NewestVersion()) {
		return nil
	}
	var worker string
	var needed int
	st.read(pg.Statement{SQL: neededSQL, Rows: pg.Scan(&worker, &needed)})
	if st.access.Reaches(needed) {
		return nil
	}
	return []Finding{{Kind: KindUnmigrated, Short: "a migration is missing", Worker: worker,
		Text: "Worker " + worker + " needs ", Strong: fmt.Sprintf("version %d of the schema", needed),
		Rest: ", but that migration is missing. Some options of its tasks have no effect, and its log names them.",
		Next: "Run “" + st.reader.Pool.Schema.Command("migrate") + "”. If that applies nothing, it prints the reason."}}
}
