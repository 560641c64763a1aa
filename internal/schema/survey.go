package schema

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A database can have several queues, and a user who forgets to name a schema gets the default one. A survey lets the
// command line and rebasetest report that. It reads only the catalog and the sizes of files, so it needs no grant. It
// does not wait for locks, and leaves the caller's transaction as it was.

// A Presence is the state of the chosen queue.
type Presence int

// The values of Presence.
const (
	Used      Presence = iota // also if the survey has failed
	Unused                    // no job, schedule or worker has left a trace
	Forbidden                 // the role has no usage on the schema
	Missing
)

// A Survey describes the chosen queue and its neighbours.
type Survey struct {
	Schema   pg.Schema
	Presence Presence
	Others   []string // the schemas of the other queues that the role can use, in their order
}

const surveySettingsSQL = `
select pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
  pg_catalog.set_config('lock_timeout', '10ms', true), pg_catalog.set_config('statement_timeout', '1s', true)`

// surveySQL finds the queues by a type of the first migration, with pg_type_typname_nsp_index. Deleted and rolled-back
// rows leave pages until a vacuum, and ids leave their mark in the sequence indefinitely. The case fixes the order
// of the conditions, so that the statement locks nothing of another queue.
const surveySQL = `
select n.nspname::text, has_schema_privilege(n.oid, 'usage'), exists (
  select
  from pg_class c
  where c.relnamespace = n.oid and c.relname in ('jobs', 'schedules', 'workers', 'counters', 'jobs_id_seq') and case
    when c.relnamespace is distinct from to_regnamespace('rebase') then false
    when c.relname in ('jobs', 'schedules', 'workers', 'counters') then pg_relation_size(c.oid) > 0
    when c.relkind <> 'S' then false
    when has_sequence_privilege(c.oid, 'select, usage') then pg_sequence_last_value(c.oid) is not null end)
from pg_type t
join pg_namespace n on n.oid = t.typnamespace
where t.typname = 'run_time' and exists (select from pg_class j where j.relname = 'jobs' and j.relnamespace = n.oid)
order by n.nspname`

// A Beginner is a pool, a connection or a transaction.
type Beginner interface {
	Begin(context.Context) (pgx.Tx, error)
}

// TakeSurvey returns the survey for the queue in a schema. If it fails, the result reports nothing unusual.
func TakeSurvey(ctx context.Context, db Beginner, chosen pg.Schema) Survey {
	raw, err := db.Begin(ctx)
	if err != nil {
		return Survey{Schema: chosen}
	}
	defer raw.Rollback(ctx) // also restores the settings
	s := Survey{Schema: chosen, Presence: Missing}
	var name string
	var allowed, used bool
	add := pg.Each(func() {
		_, invalid := pg.NewSchema(name) // a schema that was renamed can have any name, but no program can choose it
		switch {
		case name != s.Schema.Name():
			if allowed && invalid == "" {
				s.Others = append(s.Others, name)
			}
		case !allowed:
			s.Presence = Forbidden
		case used:
			s.Presence = Used
		default:
			s.Presence = Unused
		}
	}, &name, &allowed, &used)
	if pg.Run(ctx, pg.Tx{Raw: raw, Schema: chosen}, pg.Statement{SQL: surveySettingsSQL}, pg.Statement{SQL: surveySQL, Rows: add}) != nil {
		return Survey{Schema: chosen}
	}
	return s
}

// namedOthers is the number of other queues that a sentence names.
const namedOthers = 10

// Sentence describes the survey. means is the way in which the reader chooses a schema.
func (s Survey) Sentence(means string) string {
	text := fmt.Sprintf([]string{
		Used:      "this is the queue in the schema %q",
		Unused:    "the queue in the schema %q has never been used",
		Forbidden: "the role cannot use the schema %q",
		Missing:   "the schema %q has no queue",
	}[s.Presence], s.Schema.Name())
	if len(s.Others) == 0 {
		return text
	}
	var names []string
	for _, name := range s.Others[:min(len(s.Others), namedOthers)] {
		names = append(names, strconv.Quote(name))
	}
	list := strings.Join(names, ", ")
	if more := len(s.Others) - len(names); more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	return text + "; other queues in this database: " + list + "; choose one with " + means
}
