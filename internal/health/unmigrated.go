package health

import (
	"fmt"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Migrate succeeds although it may have left out a migration, and the options that need it then do not work. Each
// worker's row has the version that its options need. A missing migration that no option needs is no finding.

// neededSQL returns the live worker that needs the newest version, and whether one of its tasks has a Version.
const neededSQL = `
select w.id, n.version, w.limits @? '$.*.version'
from rebase.workers w
cross join lateral (select (w.limits -> ` + schema.DefaultsKeySQL + ` ->> 'schema')::int) n (version)
where n.version is not null and ` + schema.Alive + `
order by n.version desc, w.id
limit 1`

// unmigrated reports a worker whose options do not work because a migration is missing.
func (st *state) unmigrated() []Finding {
	if st.access.Reaches(schema.NewestVersion()) {
		return nil
	}
	var worker string
	var needed int
	var versioned bool
	st.read(pg.Statement{SQL: neededSQL, Rows: pg.Scan(&worker, &needed, &versioned)})
	if st.access.Reaches(needed) {
		return nil
	}
	effect := "Some options of its tasks have no effect"
	if versioned {
		effect = "Each attempt of its tasks with a Version fails"
	}
	return []Finding{{Kind: KindUnmigrated, Short: "a migration is missing", Worker: worker,
		Text: "Worker " + worker + " needs ", Strong: fmt.Sprintf("version %d of the schema", needed),
		Rest: ", but that migration is missing. " + effect + ", and its log names them.",
		Next: "Run “" + st.reader.Pool.Schema.Command("migrate") + "”. If that applies nothing, it prints the reason."}}
}
