package cluster

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
)

// The cluster moves transactions from the coordinator of Citus to its nodes, where some SQL fails that works on the
// coordinator. This file finds the known causes. They are only warnings, because the application may never use the
// table or the column on a node.

func init() {
	bridge.Preconditions = func(ctx context.Context, c any, node string) ([]string, error) {
		s, ok := c.(*Cluster).source.(*citus)
		if !ok {
			return nil, nil
		}
		n, err := c.(*Cluster).Named(ctx, node)
		if err != nil {
			return nil, err
		}
		if n == s.coordinator.node {
			return checkTables(ctx, n.Pool)
		}
		return checkReach(ctx, n.Pool, s.table)
	}
}

// narrowSQL finds the columns of Citus tables that are smaller than bigint, and get their values from a sequence.
const narrowSQL = `
select pg_catalog.format('%s.%I', a.attrelid::regclass, a.attname)
from pg_catalog.pg_dist_partition t
join pg_catalog.pg_attribute a on a.attrelid = t.logicalrelid and not a.attisdropped
left join pg_catalog.pg_attrdef d on d.adrelid = a.attrelid and d.adnum = a.attnum
where a.atttypid in ('integer'::regtype, 'smallint'::regtype)
  and (a.attidentity <> '' or pg_catalog.pg_get_expr(d.adbin, d.adrelid) like '%nextval(%')
order by 1`

// localSQL finds the application's tables that exist only on the coordinator. It omits shards, partitions and the
// tables of extensions.
const localSQL = `
select c.oid::regclass::text
from pg_catalog.pg_class c
join pg_catalog.pg_namespace n on n.oid = c.relnamespace
where c.relkind in ('r', 'p') and not c.relispartition
  and n.nspname !~ '^(pg_.*|information_schema|rebase|rebase_cluster)$'
  and not pg_catalog.relation_is_a_known_shard(c.oid)
  and not exists (select from pg_catalog.pg_dist_partition t where t.logicalrelid = c.oid)
  and not exists (select from pg_catalog.pg_depend e where e.classid = 'pg_class'::regclass and e.objid = c.oid and e.deptype = 'e')
order by 1`

func checkTables(ctx context.Context, coordinator *pgxpool.Pool) (warnings []string, err error) {
	for _, check := range []struct{ sql, warning string }{
		{narrowSQL, "a node cannot generate values for these columns: %s. Change them to bigint"},
		{localSQL, "transactions on a node cannot use these tables: %s. If they need one, call citus_add_local_table_to_metadata"},
	} {
		rows, _ := coordinator.Query(ctx, check.sql) // CollectRows returns the error
		names, err := pgx.CollectRows(rows, pgx.RowTo[string])
		if err != nil {
			return nil, err
		}
		if len(names) > maxNames {
			names = append(names[:maxNames], fmt.Sprintf("and %d more", len(names)-maxNames))
		}
		if len(names) > 0 {
			warnings = append(warnings, fmt.Sprintf(check.warning, strings.Join(names, ", ")))
		}
	}
	return warnings, nil
}

// maxNames limits the length of a warning.
const maxNames = 20

// unreachedSQL also asks the nodes that have no shards yet, and the coordinator.
const unreachedSQL = `
select pg_catalog.string_agg(pg_catalog.format('%s:%s', n.nodename, n.nodeport), ', ' order by n.groupid)
from pg_catalog.run_command_on_all_nodes('select 1') r
join pg_catalog.pg_dist_node n using (nodeid)
where not r.success`

// checkReach reads the table through a node. Until the first shard move, an application may never need a node to reach
// another one.
func checkReach(ctx context.Context, node *pgxpool.Pool, table string) ([]string, error) {
	var quoted, unreached *string
	err := node.QueryRow(ctx, `select pg_catalog.to_regclass($1)::text`, table).Scan(&quoted)
	if err == nil && quoted == nil {
		return []string{fmt.Sprintf("the node does not have the table %s", table)}, nil
	}
	if err == nil {
		_, err = node.Exec(ctx, `select 1 from `+*quoted+` limit 1`)
	}
	if err == nil {
		err = node.QueryRow(ctx, unreachedSQL).Scan(&unreached)
	}
	const advice = "Each node needs its own credentials for the others, in pg_dist_authinfo or .pgpass"
	switch code := pg.SQLState(err); {
	case strings.HasPrefix(code, "08"): // connection_exception
		return []string{fmt.Sprintf("the node cannot read the shards of other nodes as this role: %v. %s", err, advice)}, nil
	case code != "":
		return []string{fmt.Sprintf("the node cannot read %s as this role: %v", table, err)}, nil
	case unreached != nil:
		return []string{fmt.Sprintf("the node cannot connect to %s as this role. %s", *unreached, advice)}, nil
	}
	return nil, err
}
