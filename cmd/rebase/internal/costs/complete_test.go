package costs_test

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/webhook"
)

// withoutRow are the entry points that need no row.
var withoutRow = []string{
	"Schema", "Wake", "Dispatcher.Register", "rebase help", "rebase completion", // send no statement
	"Dispatcher.Ping",              // reads one endpoint, as PGStore.Endpoint does
	"rebase dashboard",             // serves the pages
	"rebase nodes", "rebase adopt", // need a cluster
}

func TestEachEntryPointHasARow(t *testing.T) {
	t.Parallel()
	q := &queue{Rig: harness.NewRig(t), ctx: t.Context()}
	var missing []string
	// need searches for a row whose name begins with the entry point, and also has the word.
	need := func(entry, word string) {
		name := regexp.MustCompile(`^` + regexp.QuoteMeta(entry) + `($|[ ?&,])`)
		has := func(r row) bool {
			return name.MatchString(r.name) && regexp.MustCompile(`\b`+word+`\b`).MatchString(r.name)
		}
		if !slices.ContainsFunc(table, has) && !slices.Contains(withoutRow, entry) {
			missing = append(missing, entry+" "+word)
		}
	}

	for prefix, v := range map[string]any{"": q.Q, "Dispatcher.": new(webhook.Dispatcher), "PGStore.": new(webhook.PGStore)} {
		for method := range reflect.TypeOf(v).Methods() {
			need(prefix+method.Name, "")
		}
	}
	for field := range reflect.TypeFor[rebase.EnqueueOptions]().Fields() {
		need("Enqueue", field.Name)
	}
	for _, field := range selection.Fields {
		need("Jobs", field.Name)
	}
	s := q.stepper(nil)
	defer s.Close()
	for _, d := range s.Recorder.Duties {
		need("duty "+dutyName(d), "")
	}
	for _, name := range q.commands() {
		need("rebase "+name, "")
	}
	for _, name := range q.commands("schedules") {
		need("rebase schedules "+name, "")
	}
	for _, name := range screens(t) {
		need("GET /"+name, "")
	}
	for _, state := range selection.States {
		need("GET /jobs", "state="+state)
	}
	require.Empty(t, missing, "add rows to table_test.go")
}

// commands returns the commands that the help lists.
func (q *queue) commands(parent ...string) (names []string) {
	_, help := q.rebase(append(parent, "--help")...)
	_, list, found := strings.Cut(help, "Available Commands:\n")
	require.True(q.T, found, help)
	list, _, _ = strings.Cut(list, "\n\n")
	for line := range strings.Lines(list) {
		names = append(names, strings.Fields(line)[0])
	}
	return names
}

// screens returns the paths of the dashboard, which does not export them.
func screens(t *testing.T) (paths []string) {
	source, err := os.ReadFile(filepath.Join("..", "..", "..", "..", "dashboard", "view.go"))
	require.NoError(t, err)
	for _, match := range regexp.MustCompile(`"([^"]*)": +\(\*view\)\.`).FindAllSubmatch(source, -1) {
		paths = append(paths, string(match[1]))
	}
	require.Greater(t, len(paths), 10)
	return paths
}
