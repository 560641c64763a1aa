package rebasetest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/details"
)

// This file describes the path of a job in lines of text, for CheckPath. The same code must get the same lines in each run
// of a test, so they omit values, ids and the order of parallel work. Users commit these lines, so their form must not
// change.

const versionSQL = `select coalesce(rebase.job_version($1), 0)`

// pathSQL leaves out the wait for a child, which exists only if the child had not ended yet. It also leaves out the failed
// tries of a step that has succeeded since.
const pathSQL = `
select p.call, p.waits, p.name, coalesce(p.value, 'null'), not p.waits and p.value is null
from rebase.read_path($1, 2147483647) p
where p.call not in ('tolerated', 'Child')
and (p.waits or p.value is not null or not exists (select from rebase.steps s where s.job = $1 and s.kind = 'step' and s.name = p.name collate "C"))
order by p.at, p.name collate "C", p.n`

// A pathEntry is a stored step or wait.
type pathEntry struct {
	Call   string
	Waits  bool
	Name   string
	Value  string
	Failed bool // a Try without a value
}

// readPath returns the job's version, and the lines of its path.
func readPath(ctx context.Context, tx pg.Tx, job *rebase.Job) (version int, lines []string, err error) {
	var entries []pathEntry
	err = exec(ctx, tx,
		pg.Statement{SQL: versionSQL, Args: []any{job.ID}, Rows: pg.Scan(&version)},
		pg.Statement{SQL: pathSQL, Args: []any{job.ID}, Rows: pg.Structs(&entries)})
	if err != nil {
		return 0, nil, err
	}
	lines = []string{"payload" + fieldList(job.Payload)}
	for len(entries) > 0 {
		n := 1
		for n < len(entries) && entries[0].commutesWith(entries[n]) {
			n++
		}
		lines = append(lines, unordered(entries[:n])...)
		entries = entries[n:]
	}
	if fields := fieldList(job.Result); fields != "" {
		lines = append(lines, "result"+fields)
	}
	return version, lines, nil
}

// commutesWith reports whether two neighbours may have any order: both are steps, or both are outcomes of children.
func (e pathEntry) commutesWith(next pathEntry) bool {
	return !e.Waits && !next.Waits && e.isOutcome() == next.isOutcome()
}

func (e pathEntry) isOutcome() bool { return strings.HasPrefix(e.Name, details.ResultStep) }

func (e pathEntry) line() string {
	name := withoutIDs(e.Name)
	switch {
	case e.Failed:
		return fmt.Sprintf("failed Try %+q", name)
	case e.Waits && e.Name == "":
		return "AwaitChildren"
	case e.Waits: // the value is [v] after an event, and [] after the timeout
		value := strings.TrimSuffix(strings.TrimPrefix(e.Value, "["), "]")
		return fmt.Sprintf("%s %+q%s", e.Call, name, fieldList([]byte(value)))
	}
	return fmt.Sprintf("%s %+q%s", e.Call, name, fieldList([]byte(e.Value)))
}

// unordered returns the sorted lines of the entries. Equal lines, such as those of a loop, become one with their number.
func unordered(entries []pathEntry) []string {
	counts := map[string]int{}
	for _, e := range entries {
		counts[e.line()]++
	}
	lines := slices.Sorted(maps.Keys(counts))
	for i, line := range lines {
		if counts[line] > 1 {
			lines[i] = fmt.Sprintf("%s (%d times)", line, counts[line])
		}
	}
	return lines
}

var (
	idPattern  = regexp.MustCompile(`(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|\b[0-9]+\b`)
	plainField = regexp.MustCompile(`^[\w#-]+$`)
)

func withoutIDs(name string) string { return idPattern.ReplaceAllString(name, "#") }

// fieldList returns the names of all fields in a JSON value, such as " {items, items[].sku}", or "" if it has none.
func fieldList(value []byte) string {
	decoder := json.NewDecoder(bytes.NewReader(value))
	decoder.UseNumber() // a float64 cannot hold every number
	var decoded any
	_ = decoder.Decode(&decoded) // the database has checked the value, and an absent one has no fields
	fields := map[string]bool{}
	addFields(fields, "", decoded)
	if len(fields) == 0 {
		return ""
	}
	return " {" + strings.Join(slices.Sorted(maps.Keys(fields)), ", ") + "}"
}

func addFields(fields map[string]bool, at string, value any) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			addFields(fields, at+"[]", item)
		}
	case map[string]any:
		for key, item := range value {
			field := strings.TrimPrefix(at+"."+fieldName(key), ".")
			fields[field] = true
			addFields(fields, field, item)
		}
	}
}

func fieldName(key string) string {
	if key != "" && '0' <= key[0] && key[0] <= '9' { // the key of a map, such as an id or a time
		return "#"
	}
	key = withoutIDs(key)
	if plainField.MatchString(key) {
		return key
	}
	return strconv.QuoteToASCII(key)
}
