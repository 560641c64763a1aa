package cluster

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/pg"
)

// The roster is a table on the home node with a row for each node that Migrate has admitted. A source forgets a node
// that is removed, but the roster does not. A removed node is reported unless its last count was 0, so that its jobs
// are never left behind silently.

// An entry is a row of the roster.
type entry struct {
	Name, Address string
	Left          int64 // the last count of a drained node, or unknown
}

// unknown is the count of a node that has not been drained.
const unknown = -1

const createRosterSQL = `
create schema if not exists rebase_cluster;
create table rebase_cluster.nodes (
  name      text primary key,
  address   text not null,
  jobs_left bigint
);
`

const readRosterSQL = `
select name, address, coalesce(jobs_left, -1)
from rebase_cluster.nodes
order by name`

// readRoster returns no entries if Migrate has not created the table.
func readRoster(ctx context.Context, home *pgxpool.Pool) ([]entry, error) {
	rows, _ := home.Query(ctx, readRosterSQL) // CollectRows returns the error
	entries, err := pgx.CollectRows(rows, pgx.RowToStructByPos[entry])
	if pg.SQLState(err) == "42P01" { // undefined_table
		return nil, nil
	}
	return entries, err
}

const storeLeftSQL = `
update rebase_cluster.nodes
set address = $2, jobs_left = nullif($3::bigint, -1)
where name = $1`

func storeLeft(ctx context.Context, home *pgxpool.Pool, e entry) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	_, err := home.Exec(ctx, storeLeftSQL, e.Name, e.Address, e.Left)
	return err
}
