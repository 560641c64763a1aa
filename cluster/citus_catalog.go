package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/pg"
)

// A catalog is what the coordinator of Citus knows at one time: the nodes, and the shards of two tables. It never
// changes.
type catalog struct {
	primaries []primary // without the coordinator
	roster    []entry
	tenants   *layout  // the layout of the user's table
	anchors   *anchors // nil before Migrate
}

// A primary is the server of a group that accepts writes.
type primary struct {
	Group       int32
	Host        string
	Port        uint16
	HasMetadata bool
	Drained     bool
}

// A layout contains the shards of a distributed table, in the order of their hashes.
type layout struct {
	keyType string // the type of the distribution column in SQL, with its collation
	shards  []shard
}

// A shard has the keys whose hashes are at most Max, and above those of the previous shard.
type shard struct{ Max, Group int32 }

// shardOf returns the index of the shard that has a hash.
func (l *layout) shardOf(hash int32) int {
	i, _ := slices.BinarySearchFunc(l.shards, hash, func(s shard, hash int32) int { return cmp.Compare(s.Max, hash) })
	return min(i, len(l.shards)-1)
}

func (c *catalog) stateOf(p primary) State {
	switch {
	case c.anchors == nil || !entered(c.roster, nameOf(p.Group)):
		return Unmigrated
	case p.Drained:
		return Drained
	}
	return Active
}

// groupSQL fails with undefined_table without Citus.
const groupSQL = `select groupid from pg_catalog.pg_dist_local_group`

// primariesSQL omits nodes that have never been active. Reference tables are on all nodes, and do not count as their
// shards.
const primariesSQL = `
select n.groupid, n.nodename, n.nodeport, n.hasmetadata, not n.shouldhaveshards and not exists (
  select from pg_catalog.pg_dist_placement p
  join pg_catalog.pg_dist_shard s using (shardid)
  where p.groupid = n.groupid and s.shardminvalue is not null)
from pg_catalog.pg_dist_node n
where n.noderole = 'primary' and n.groupid <> 0 and (n.isactive or n.hasmetadata or 'group-' || n.groupid = any($1::text[]))
order by n.groupid`

// readCatalog reads the catalog. old is the previous one, or nil.
func readCatalog(ctx context.Context, pool *pgxpool.Pool, table string, old *catalog) (c *catalog, err error) {
	if old == nil {
		if err := checkCoordinator(ctx, pool); err != nil {
			return nil, err
		}
		old = new(catalog)
	}
	c = new(catalog)
	c.tenants, err = readLayout(ctx, pool, table)
	if err != nil {
		return nil, err
	}
	if c.tenants == nil {
		return nil, schemaError(fmt.Sprintf("table %.100q does not exist, or Citus does not distribute it by hash; schema-based sharding is not supported", table))
	}
	c.roster, err = readRoster(ctx, pool)
	if err != nil {
		return nil, err
	}
	c.anchors, err = readAnchors(ctx, pool, old.anchors)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range c.roster {
		names = append(names, e.Name)
	}
	rows, _ := pool.Query(ctx, primariesSQL, names) // CollectRows returns the error
	c.primaries, err = pgx.CollectRows(rows, pgx.RowToStructByPos[primary])
	return c, err
}

func checkCoordinator(ctx context.Context, pool *pgxpool.Pool) error {
	var group int32
	switch err := pool.QueryRow(ctx, groupSQL).Scan(&group); {
	case pg.SQLState(err) == "42P01":
		return schemaError("the database does not have the extension citus")
	case err != nil:
		return err
	case group != 0:
		return schemaError(fmt.Sprintf("the pool leads to the node %s of Citus; it must lead to the coordinator", nameOf(group)))
	}
	return nil
}

// layoutSQL uses one placement of each shard. The type has no modifier, because a cast to varchar(n) would cut a key.
const layoutSQL = `
select pg_catalog.format_type(a.atttypid, -1) || coalesce(' collate ' || nullif(a.attcollation, y.typcollation)::regcollation::text, ''),
  s.maxima, s.groups
from pg_catalog.pg_dist_partition t
join pg_catalog.pg_attribute a on a.attrelid = t.logicalrelid and a.attname = pg_catalog.column_to_column_name(t.logicalrelid, t.partkey)
join pg_catalog.pg_type y on y.oid = a.atttypid
cross join lateral (
  select pg_catalog.array_agg(x.max order by x.max) as maxima, pg_catalog.array_agg(x.groupid order by x.max) as groups
  from (
    select s.shardmaxvalue::integer as max, pg_catalog.min(p.groupid) as groupid
    from pg_catalog.pg_dist_shard s join pg_catalog.pg_dist_placement p using (shardid)
    where s.logicalrelid = t.logicalrelid
    group by 1) x) s
where t.logicalrelid = pg_catalog.to_regclass($1) and t.partmethod = 'h' and s.maxima is not null`

// readLayout returns nil if there is no such table that is distributed by hash.
func readLayout(ctx context.Context, pool *pgxpool.Pool, table string) (*layout, error) {
	l := new(layout)
	var maxima, groups []int32
	err := pool.QueryRow(ctx, layoutSQL, table).Scan(&l.keyType, &maxima, &groups)
	if errors.Is(err, pgx.ErrNoRows) || pg.SQLState(err) == "42602" { // invalid_name
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for i := range maxima {
		l.shards = append(l.shards, shard{Max: maxima[i], Group: groups[i]})
	}
	return l, nil
}
