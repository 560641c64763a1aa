package schema

import (
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
)

// The deletion of a job takes between microseconds and many milliseconds, depending on its output. No caller knows that
// beforehand, so the server deletes in parts, and stops when its time is up. That time includes no round trip, so a distant
// server deletes as many jobs in a round as a near one.

// DeletionRows is the usual number of jobs in a part. With the most output that jobs can have, it takes about a second.
const DeletionRows = 50

// DeletionTime is the time after which a statement begins no further part.
const DeletionTime = 250 * time.Millisecond

// DeleteInParts returns a PL/pgSQL block that runs the statements of body for each "part" of the array ids. Unreached
// must follow in its transaction. The block is safe under any search_path.
func DeleteInParts(ids, rows, body string) string {
	return `
declare
  ids constant bigint[] := ` + ids + `;
  size constant int := ` + rows + `;
  deadline constant pg_catalog.timestamptz := pg_catalog.clock_timestamp() operator(pg_catalog.+) interval '` + DeletionTime.String() + `';
  part bigint[];
  rest bigint[] := '{}';
begin
  for i in 1 .. pg_catalog.cardinality(ids) by size loop
    part := ids[i : i operator(pg_catalog.+) size operator(pg_catalog.-) 1];` + body + `
    if pg_catalog.clock_timestamp() operator(pg_catalog.>) deadline then
      rest := ids[i operator(pg_catalog.+) size :];
      exit;
    end if;
  end loop;
  perform pg_catalog.set_config('rebase.unreached', rest::pg_catalog.text, true);
end;`
}

// Unreached returns the statement that reads the ids for which DeleteInParts had no time.
func Unreached(ids *[]int64) pg.Statement {
	return pg.Statement{SQL: `select pg_catalog.current_setting('rebase.unreached')::bigint[]`, Rows: pg.Scan(ids)}
}
