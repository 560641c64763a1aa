package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/schema"
)

// Citus does not count writes to local tables when it chooses a two-phase commit. If a transaction writes to the queue
// and to one other node, Citus commits on that node first, and a failure of the local commit leaves the rows without
// their job. A statement that writes to two shards forces a two-phase commit. That statement is the anchor.
//
// The anchor inserts two rows that exist already, so it changes nothing and waits for no other anchor. If both shards
// are on the transaction's own node, and so are its other rows, Citus contacts no other server and prepares nothing.

const anchorTable = "rebase_cluster.anchors"

// anchorRows is the number of rows in the table. It is enough for two shards of each node.
const anchorRows = 1024

// An anchors contains the statements for one layout of the table. It uses the table's own shards, so it stays correct
// if the table is no longer colocated with the user's table.
type anchors struct {
	keyType  string
	hashes   []int32           // the hashes of the rows, which have the numbers 0, 1, 2 and so on
	local    map[string]string // the anchor of each node that has two shards
	anywhere string            // an anchor for the case that no node has two
}

// anchorID returns the expression for the id of a row. Colocation requires the type of the user's keys.
func anchorID(number, keyType string) string {
	if keyType == "uuid" {
		return `pg_catalog.lpad(` + number + `::text, 32, '0')::uuid`
	}
	return number + `::text::` + keyType
}

// anchorSQL has constants, because Citus finds the shards of an insert only from those.
func anchorSQL(keyType string, a, b int) string {
	format := `('%d')`
	if keyType == "uuid" {
		format = `('%032d')`
	}
	return fmt.Sprintf(`insert into `+anchorTable+` values `+format+`, `+format+` on conflict do nothing`, a, b)
}

func allAnchorsSQL(expression string) string {
	return fmt.Sprintf(`select %s from pg_catalog.generate_series(0, %d) n order by n`, expression, anchorRows-1)
}

// unmarkSQL stops Citus from copying the domain and the functions to new nodes. It marked them if an older Migrate has
// created them.
const unmarkSQL = `
select pg_catalog.citus_unmark_object_distributed(o.classid, o.objid, o.objsubid, false)
from pg_catalog.pg_dist_object o
cross join lateral pg_catalog.pg_identify_object(o.classid, o.objid, o.objsubid) i
where i.schema = 'rebase' and i.type in ('function', 'type')`

// prepare creates the table of anchors. It is colocated, so that each node with tenants also has anchors.
func (s *citus) prepare(ctx context.Context) error {
	r := s.read(ctx, patience)
	if r.catalog == nil {
		return r.err
	}
	if len(r.tenants.shards) < 2 {
		return schemaError(fmt.Sprintf("table %q must have at least two shards", s.table))
	}
	if _, err := s.coordinator.node.Pool.Exec(ctx, unmarkSQL); err != nil && pg.SQLState(err) != "42501" {
		// insufficient_privilege
		return fmt.Errorf("keep the functions of rebase local to the coordinator: %w", err)
	}
	keyType := r.tenants.keyType
	return createOnce(ctx, s.coordinator.node.Pool, anchorTable, func(tx pgx.Tx) error {
		create := `create table ` + anchorTable + ` (id ` + keyType + ` primary key);`
		if _, err := tx.Exec(ctx, create+schema.HandOverSQL(anchorTable)); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, `select pg_catalog.create_distributed_table('`+anchorTable+`', 'id', colocate_with => $1::text)`, s.table); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, `insert into `+anchorTable+` `+allAnchorsSQL(anchorID("n", keyType)))
		return err
	})
}

// readAnchors returns nil if the table does not exist. old is the previous result.
func readAnchors(ctx context.Context, pool *pgxpool.Pool, old *anchors) (*anchors, error) {
	l, err := readLayout(ctx, pool, anchorTable)
	if l == nil {
		return nil, err
	}
	a := &anchors{keyType: l.keyType, local: map[string]string{}}
	if old != nil && old.keyType == l.keyType {
		a.hashes = old.hashes
	} else {
		// CollectRows returns the error
		rows, _ := pool.Query(ctx, allAnchorsSQL(`pg_catalog.worker_hash(`+anchorID("n", l.keyType)+`)`))
		a.hashes, err = pgx.CollectRows(rows, pgx.RowTo[int32])
		if err != nil {
			return nil, err
		}
	}
	a.choose(l)
	if a.anywhere == "" {
		return nil, schemaError("table " + anchorTable + " must have at least two shards")
	}
	return a, nil
}

// choose finds two rows in different shards for each node.
func (a *anchors) choose(l *layout) {
	apart := func(x, y int) bool { return l.shardOf(a.hashes[x]) != l.shardOf(a.hashes[y]) }
	first := map[string]int{} // the first row of each node
	for row, hash := range a.hashes {
		node := nameOf(l.shards[l.shardOf(hash)].Group)
		if other, ok := first[node]; !ok {
			first[node] = row
		} else if a.local[node] == "" && apart(other, row) {
			a.local[node] = anchorSQL(a.keyType, other, row)
		}
		if a.anywhere == "" && apart(0, row) {
			a.anywhere = anchorSQL(a.keyType, 0, row)
		}
	}
}

// anchor sends the anchor of a node. It does not read the catalog again, because the caller holds a connection.
func (s *citus) anchor(ctx context.Context, tx pgx.Tx, node *Node) (err error) {
	r := s.last.Load()
	if r == nil || r.catalog == nil || r.anchors == nil {
		return errUnmigrated()
	}
	sql := r.anchors.local[node.Name]
	if sql == "" {
		sql = s.borrow(ctx, r)
	}
	if _, err = tx.Exec(ctx, sql); pg.SQLState(err) == "42501" { // insufficient_privilege
		return fmt.Errorf("grant INSERT on it and USAGE on its schema, on the coordinator and with citus.enable_ddl_propagation on: %w", err)
	}
	return err
}

// borrow returns an anchor for a node without two shards, such as the coordinator. It is that of a node that has just
// answered, because the transaction would fail with a node that is down. If none answers the application, Citus may
// still reach them.
func (s *citus) borrow(ctx context.Context, r *reading) string {
	sql := r.anchors.anywhere
	if at := s.unanswered.Load(); at != nil && time.Since(*at) < time.Minute {
		return sql
	}
	lenders := slices.DeleteFunc(slices.Clone(r.members), func(m member) bool { return r.anchors.local[m.Name] == "" })
	err := s.askAny(ctx, lenders, func(ctx context.Context, m member) error {
		if err := m.Pool.Ping(ctx); err != nil {
			return err
		}
		sql = r.anchors.local[m.Name]
		return nil
	})
	if err != nil && ctx.Err() == nil {
		s.unanswered.Store(new(time.Now()))
	}
	return sql
}
