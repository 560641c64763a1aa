package input

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/pg/dial"
)

// The flags that name a database or a cluster. Flags take precedence over the environment. Errors do not quote an
// address, because it contains a password.

// A Target contains the values of --database-url, --schema, --citus and --nodes.
type Target struct {
	URL, Schema, Citus string
	Nodes              []string
}

// A Node is a database of a cluster.
type Node struct {
	Name   string
	Config *pgxpool.Config
}

// QueueSchema returns the schema of the queue. It does no I/O.
func (t Target) QueueSchema(env func(string) string) (pg.Schema, error) {
	field, name := "--schema", t.Schema
	if name == "" {
		field, name = "REBASE_SCHEMA", env("REBASE_SCHEMA")
	}
	s, reason := pg.NewSchema(name)
	if reason != "" {
		return s, Invalid(field, name, reason)
	}
	if s.IsDefault() {
		return s, nil
	}
	table, nodes, err := t.Cluster(env)
	if table != "" || len(nodes) > 0 {
		err = Invalid(field, name, `a cluster works only in the schema "rebase"`)
	}
	return s, err
}

// Cluster returns the table of a Citus cluster, or the nodes of a cluster of plain databases. If both are empty, the
// target is one database. It does no I/O.
func (t Target) Cluster(env func(string) string) (table string, nodes []Node, err error) {
	hasAddress := t.Citus != "" || t.URL != ""
	switch listed := strings.Fields(env("REBASE_NODES")); {
	case len(t.Nodes) > 0 && hasAddress:
		err = errors.New("--nodes can't be used with --citus or --database-url")
	case len(t.Nodes) > 0:
		nodes, err = parseNodes("--nodes", t.Nodes)
	case hasAddress || len(listed) == 0:
		table = cmp.Or(t.Citus, env("REBASE_CITUS"))
	case env("REBASE_CITUS") != "":
		err = errors.New("REBASE_NODES and REBASE_CITUS are both set: unset one")
	default:
		nodes, err = parseNodes("REBASE_NODES", listed)
	}
	return table, nodes, err
}

// parseNodes requires URLs. With key=value pairs, a part of an address could be mistaken for a name.
func parseNodes(field string, values []string) (nodes []Node, err error) {
	for _, value := range values {
		name, address, _ := strings.Cut(value, "=")
		if !strings.HasPrefix(address, "postgres://") && !strings.HasPrefix(address, "postgresql://") {
			return nil, Invalid(field, "(not shown)", "want NAME=URL, and not key=value pairs")
		}
		if reason := payload.CheckNode(name); reason != "" {
			return nil, Invalid(field, "(not shown)", "want NAME=URL: "+reason)
		}
		if slices.ContainsFunc(nodes, func(n Node) bool { return n.Name == name }) {
			return nil, Invalid(field, name, "this name occurs twice")
		}
		config, err := parseAddress(field+": node "+name, address)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, Node{name, config})
	}
	return nodes, nil
}

// Address returns the pool's configuration. It does no I/O.
func (t Target) Address(env func(string) string) (*pgxpool.Config, error) {
	field := "--database-url"
	address := t.URL
	if address == "" {
		field = "DATABASE_URL"
		address = env(field)
	}
	if address == "" {
		return nil, &UsageError{"--database-url", "", "set it, or the environment variable DATABASE_URL. To use PGHOST and the like, set it to postgres://"}
	}
	return parseAddress(field, address)
}

func parseAddress(field, address string) (*pgxpool.Config, error) {
	config, err := dial.Parse(address)
	if err != nil {
		return nil, &UsageError{field, "(not shown)", err.Error()}
	}
	return config, nil
}
