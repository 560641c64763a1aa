package pg

import (
	"fmt"
	"hash/crc32"
	"log/slog"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// All statements and migrations are written for the schema "rebase". For a queue in another schema, Schema.SQL
// translates them where they are sent: in a Pool, a Session, a Tx and the listener. No other code replaces text in SQL.
// A statement must therefore contain no value of a user, and no argument may contain the schema's name.

// A Schema is the schema of a queue, with a channel, advisory locks and settings of its own. The zero value is
// "rebase".
type Schema struct {
	name     string
	replacer *strings.Replacer
}

// The first keys of the advisory locks in the schema "rebase". Package schema names them.
const firstLock, lastLock = 7236, 7240

// longestName leaves room for the prefix of the channel within the 63 bytes of an identifier.
const longestName = 63 - len(Channel+"_")

var plainName = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)

// NewSchema returns the schema with this name, or the reason why a queue cannot have it. "" means "rebase".
func NewSchema(name string) (s Schema, reason string) {
	switch {
	case name == "" || name == "rebase":
		return s, ""
	case !plainName.MatchString(name):
		return s, "a name has only the lower-case letters a to z, digits and underscores, and does not begin with a digit"
	case len(name) > longestName:
		return s, fmt.Sprintf("a name has at most %d characters", longestName)
	case slices.Contains(strings.Fields(keywords), name):
		return s, "it is a keyword of PostgreSQL"
	case strings.HasPrefix(name, "pg_") || slices.Contains([]string{"public", "information_schema", "plpgsql", "rebase_cluster"}, name):
		return s, "the name is taken, and a queue needs a schema of its own"
	}
	s.name = name
	pairs := []string{
		"rebase.", name + ".", // objects and settings
		"'rebase'", "'" + name + "'",
		"schema rebase", "schema " + name,
		"SCHEMA rebase", "SCHEMA " + name,
		"exists rebase;", "exists " + name + ";",
		Channel, Channel + "_" + name,
	}
	for key := firstLock; key <= lastLock; key++ {
		for _, before := range []string{"lock(", "lock_shared(", "classid = "} {
			pairs = append(pairs, before+strconv.Itoa(key), before+strconv.FormatInt(s.Lock(int64(key)), 10))
		}
	}
	s.replacer = strings.NewReplacer(pairs...)
	return s, ""
}

// Name returns the name of the schema.
func (s Schema) Name() string {
	if s.IsDefault() {
		return "rebase"
	}
	return s.name
}

// IsDefault reports whether the schema is "rebase".
func (s Schema) IsDefault() bool { return s.name == "" }

// SQL translates a statement, or a message that names objects of the schema and contains no text of a user.
func (s Schema) SQL(text string) string {
	if s.IsDefault() {
		return text
	}
	return s.replacer.Replace(text)
}

// Flag returns the end of a command line that selects the schema. It is "" for the default.
func (s Schema) Flag() string {
	if s.IsDefault() {
		return ""
	}
	return " --schema " + s.name
}

// Command returns the command line that a message suggests. args are its words after the name of the program.
func (s Schema) Command(args string) string {
	if strings.Contains(args, " -- ") { // a flag at the end would be an argument
		return "rebase" + s.Flag() + " " + args
	}
	return "rebase " + args + s.Flag()
}

// Logger returns the logger for messages about the queue. Ids of jobs repeat between the queues of a process.
func (s Schema) Logger(log *slog.Logger) *slog.Logger {
	if s.IsDefault() {
		return log
	}
	return log.With("schema", s.name)
}

// Lock translates the key of an advisory lock. A key of 31 bits keeps that size.
func (s Schema) Lock(key int64) int64 {
	if s.IsDefault() {
		return key
	}
	return key ^ int64(1<<30|crc32.ChecksumIEEE([]byte(s.name))>>2)
}

// keywords need quotes in SQL, up to PostgreSQL 18. The last line has those of PL/pgSQL.
const keywords = `
all analyse analyze and any array as asc asymmetric authorization between bigint binary bit boolean both case cast char character check
coalesce collate collation column concurrently constraint create cross current_catalog current_date current_role current_schema
current_time current_timestamp current_user dec decimal default deferrable desc distinct do else end except exists extract false fetch
float for foreign freeze from full grant greatest group grouping having ilike in initially inner inout int integer intersect interval into
is isnull join json json_array json_arrayagg json_exists json_object json_objectagg json_query json_scalar json_serialize json_table
json_value lateral leading least left like limit localtime localtimestamp merge_action national natural nchar none normalize not notnull
null nullif numeric offset on only or order out outer overlaps overlay placing position precision primary real references returning right
row select session_user setof similar smallint some substring symmetric system_user table tablesample then time timestamp to trailing
treat trim true union unique user using values varchar variadic verbose when where window with xmlattributes xmlconcat xmlelement
xmlexists xmlforest xmlnamespaces xmlparse xmlpi xmlroot xmlserialize xmltable
begin by declare execute foreach if loop strict while`
