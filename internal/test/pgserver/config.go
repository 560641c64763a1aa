// Package pgserver runs a private PostgreSQL server for tests, benchmarks and examples.
//
// The one invariant: a server never outlives its owner. When the process
// that started it ends, even by SIGKILL, a guard (see guard.go) stops the server
// and removes its directory within seconds. An interrupted run therefore needs
// no cleanup.
package pgserver

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Config is the configuration of a server. Its zero value is right for tests.
type Config struct {
	// BinDir holds initdb and postgres. If empty, Binaries provides it.
	BinDir string

	// Settings go into postgresql.conf and win over the defaults below.
	Settings map[string]string

	// Durable switches fsync, synchronous_commit and full_page_writes back on.
	// Tests do without, because they never outlive a crash of the machine;
	// benchmarks need the true price of a commit.
	Durable bool

	// Dir is where the server's own directory is made; the server's user must be
	// able to reach it. If empty: in memory on Linux if there is room and the
	// server is not durable, else TempDir.
	Dir string

	// Owner is the process whose end ends the server. If zero it is the calling
	// process. With another owner the server survives the caller, so that
	// several processes of one run can share it.
	Owner int

	// AlsoRemove is a directory that is removed together with the server's own.
	// If empty, there is none.
	AlsoRemove string

	// StandbyOf is the port of another private server. If it is not zero, the new
	// server is a streaming standby of that one.
	StandbyOf int
}

// settings returns everything that is written into postgresql.conf, apart from
// the addresses. Other settings (jit, autovacuum) keep the server's
// default, because users' servers also run with those.
func (c Config) settings() map[string]string {
	durability := "off"
	if c.Durable {
		durability = "on"
	}
	set := map[string]string{
		"fsync":              durability,
		"synchronous_commit": durability,
		"full_page_writes":   durability,

		"max_connections":           "300",
		"shared_buffers":            "256MB",
		"max_prepared_transactions": "10",
		"wal_level":                 "logical", // for tests that make replication slots
		"timezone":                  "UTC",     // not this machine's: the same everywhere
		"log_timezone":              "UTC",
	}
	maps.Copy(set, c.Settings)
	return set
}

// render writes settings as lines of postgresql.conf. Every value is quoted, so
// that units, paths and empty strings all go the same way.
func render(set map[string]string) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(set)) {
		value := strings.ReplaceAll(set[name], "'", "''")
		fmt.Fprintf(&b, "%s = '%s'\n", name, value)
	}
	return b.String()
}
