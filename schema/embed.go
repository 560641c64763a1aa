// Package schema holds the present definitions of the queue's tables and functions, from which Queue.Migrate creates a
// new queue. It is only for the library's own use. For another migration tool, use `rebase migrate --sql` or package
// migrations, which also record the schema's version.
package schema

import (
	"embed"
	"strings"
)

//go:embed *.sql
var files embed.FS

// order lists the files so that each needs only the objects of those before it.
var order = []string{
	"base", "jobs", "floors", "workers", "limits", "schedules", "enqueue", "topics", "keys", "replacements",
	"cancel", "passes", "details", "order", "steps", "signals", "tries", "children", "path", "reconcile", "edit",
	"moves", "expiry", "output", "demand", "retention", "presses", "node", "compression",
}

// SQL returns the statements of all files. Each file begins with a comment that contains its name.
func SQL() string {
	var b strings.Builder
	for _, name := range order {
		sql, _ := files.ReadFile(name + ".sql") // a test compares the names with the directory
		b.WriteString("-- " + name + ".sql\n" + string(sql) + "\n")
	}
	return b.String()
}
