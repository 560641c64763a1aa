package repository_test

// These tests check what the documents claim. The program that README.md and doc.go show is
// one, and is built and run here as a reader would run it. Links, headings, figures, and the
// names of tests and messages must exist.

import (
	"bufio"
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// shownProgram is the first Go block of README.md.
func shownProgram(t *testing.T) string {
	t.Helper()
	blocks, _ := split("README.md", documents(t)["README.md"])
	i := slices.IndexFunc(blocks, func(b block) bool { return b.info == "go" })
	require.NotEqual(t, -1, i)
	return blocks[i].text
}

func TestPackageCommentShowsTheReadmesProgram(t *testing.T) {
	inRoot(t)
	t.Parallel()
	doc, err := os.ReadFile("doc.go")
	require.NoError(t, err)
	var code strings.Builder
	for line := range strings.Lines(shownProgram(t)) {
		if line != "\n" {
			code.WriteString("//\t" + line)
		} else {
			code.WriteString("//\n")
		}
	}
	require.Contains(t, string(doc), code.String())
}

// The job that it enqueues in a transaction runs, and an interrupt ends it cleanly.
func TestShownProgramRunsAndEndsCleanly(t *testing.T) {
	inRoot(t)
	pgtest.InCheck(t)
	t.Parallel()
	dir := t.TempDir()
	source, binary := filepath.Join(dir, "main.go"), filepath.Join(dir, "program")
	require.NoError(t, os.WriteFile(source, []byte(shownProgram(t)), 0o600))
	out, err := exec.CommandContext(t.Context(), "go", "build", "-o", binary, source).CombinedOutput()
	require.NoError(t, err, "%s", out)

	pool := pgtest.Empty(t)
	cmd := exec.CommandContext(t.Context(), binary)
	cmd.Env = append(os.Environ(), "DATABASE_URL="+pgtest.URL(t, pool))
	cmd.Stderr = t.Output()
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	lines := bufio.NewScanner(stdout)
	require.True(t, lines.Scan(), "it ended before its job ran")
	require.Equal(t, "welcome, ada@example.org", lines.Text())
	require.NoError(t, cmd.Process.Signal(os.Interrupt))
	require.False(t, lines.Scan())
	require.NoError(t, cmd.Wait())

	var status string
	require.NoError(t, pool.QueryRow(t.Context(), `select status from rebase.jobs`).Scan(&status))
	require.Equal(t, "succeeded", status)
}

// anchors are the names by which a document's headings can be reached.
func anchors(prose string) map[string]bool {
	names := map[string]bool{}
	for line := range strings.Lines(prose) {
		level := strings.TrimLeft(line, "#")
		if len(level) == len(line) || !strings.HasPrefix(level, " ") {
			continue
		}
		name := strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsNumber(r):
				return unicode.ToLower(r)
			}
			return -1
		}, strings.TrimSpace(level))
		unique := name
		for n := 1; names[unique]; n++ {
			unique = fmt.Sprintf("%s-%d", name, n)
		}
		names[unique] = true
	}
	return names
}

var (
	linked = regexp.MustCompile(`\]\(([^)#\s]*)(?:#([^)\s]*))?\)`)
	inCode = regexp.MustCompile("`[^`\n]*`")
)

func TestDocumentsLinkToFilesAndHeadingsThatAreThere(t *testing.T) {
	inRoot(t)
	t.Parallel()
	texts := documents(t)
	names, err := filepath.Glob("*/README.md")
	require.NoError(t, err)
	for _, name := range names {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		texts[filepath.ToSlash(name)] = string(text)
	}
	require.Regexp(t, linked, texts["README.md"])
	for doc, text := range texts {
		_, prose := split(doc, text)
		for _, m := range linked.FindAllStringSubmatch(inCode.ReplaceAllString(prose, ""), -1) {
			if strings.Contains(m[1], ":") {
				continue // somewhere else
			}
			target := doc
			if m[1] != "" {
				target = filepath.Join(filepath.Dir(doc), m[1])
				_, err := os.Stat(target)
				require.NoError(t, err, "linked from %s", doc)
			}
			if m[2] != "" {
				raw, err := os.ReadFile(target)
				require.NoError(t, err)
				_, aim := split(target, string(raw))
				if !anchors(aim)[m[2]] {
					t.Errorf("%s links to %s#%s", doc, target, m[2])
				}
			}
		}
	}
}

// Released binaries, migrations and package comments name these pages and headings, so they cannot move.
func TestPagesThatReleasesNameAreThere(t *testing.T) {
	inRoot(t)
	t.Parallel()
	texts := documents(t)
	for page, headings := range map[string][]string{
		"docs/README.md":     nil,
		"docs/guarantees.md": nil,
		"docs/deploying.md":  {"citus"},
		"docs/scaling.md":    {"one-queue-on-citus"},
		"docs/testing.md":    {"a-second-run", "common-mistakes"},
		"docs/upgrading.md":  nil,
	} {
		require.Contains(t, texts, page)
		_, prose := split(page, texts[page])
		for _, heading := range headings {
			require.Contains(t, anchors(prose), heading, page)
		}
	}
	for n := 1; n <= 18; n++ {
		require.Contains(t, texts["docs/guarantees.md"], fmt.Sprintf("\n## %d. ", n), "comments cite the guarantees by their numbers")
	}
}

// Each page and heading that a comment, a message or a template names must exist.
func TestSourcesNamePagesThatAreThere(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	page := regexp.MustCompile(`\b(docs/[\w/-]+\.md)(?:#([a-z0-9-]+))?`)
	texts := documents(t)
	found := 0
	for name, text := range sources(t) {
		for _, named := range page.FindAllStringSubmatch(text, -1) {
			doc, heading := named[1], named[2]
			require.FileExists(t, doc, "named in %s", name)
			if heading != "" {
				_, prose := split(doc, texts[doc])
				require.Contains(t, anchors(prose), heading, "%s names %s", name, named[0])
			}
			found++
		}
	}
	require.NotZero(t, found, "the pattern finds no page")
}

// sources returns the texts of the repository's code and configuration, including the tests, by name.
func sources(t *testing.T) map[string]string {
	t.Helper()
	texts := map[string]string{}
	require.NoError(t, filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", "node_modules", "testdata"}, d.Name()):
			return fs.SkipDir
		case !slices.Contains([]string{".go", ".sql", ".yml", ".html"}, filepath.Ext(name)):
			return nil
		}
		text, err := os.ReadFile(name)
		texts[filepath.ToSlash(name)] = string(text)
		return err
	}))
	return texts
}

// The index links to each page of the manual, and README.md links to the index and to the other documents.
func TestReadmesLinkToEveryDocument(t *testing.T) {
	inRoot(t)
	t.Parallel()
	texts := documents(t)
	for doc := range texts {
		page, inManual := strings.CutPrefix(doc, "docs/")
		switch {
		case doc == "README.md", strings.HasPrefix(doc, "examples/"):
		case inManual && page != "README.md":
			require.Contains(t, texts["docs/README.md"], "]("+page+")")
		default:
			require.Contains(t, texts["README.md"], "]("+doc+")")
		}
	}
}

// figures are the measured values of docs/about/performance.md: by scenario, then by system.
func figures(t *testing.T) map[string]map[string]string {
	t.Helper()
	values := map[string]map[string]string{}
	var head []string
	for line := range strings.Lines(documents(t)["docs/about/performance.md"]) {
		cells := tableCells(line)
		switch {
		case len(cells) == 0:
			head = nil
		case head == nil:
			head = cells
		case head[0] == "scenario" && len(cells) == len(head):
			row := map[string]string{}
			for i, system := range head {
				row[system] = cells[i]
			}
			values[strings.Trim(cells[0], "`")] = row
		}
	}
	return values
}

// tableCells are the cells of a table's row; any other line has none.
func tableCells(line string) []string {
	line = strings.TrimSpace(line)
	if !strings.HasPrefix(line, "|") {
		return nil
	}
	cells := strings.Split(strings.Trim(line, "|"), "|")
	for i := range cells {
		cells[i] = strings.TrimSpace(cells[i])
	}
	return cells
}

// Each figure that README.md or a page copies is the one in docs/about/performance.md. A comment above the
// table names the scenarios of its rows, whose first column describes them in words.
func TestCopiedDocumentFiguresStandInPerformance(t *testing.T) {
	inRoot(t)
	t.Parallel()
	measured := figures(t)
	copied := regexp.MustCompile(`(?s)<!-- figures: ([^\n]+) -->\n(.+?)<!-- end -->`)
	texts := documents(t)
	require.Regexp(t, copied, texts["README.md"])
	for doc, text := range texts {
		for _, m := range copied.FindAllStringSubmatch(text, -1) {
			requireFigures(t, measured, doc, strings.Fields(m[1]), slices.Collect(strings.Lines(m[2])))
		}
	}
}

func requireFigures(t *testing.T, measured map[string]map[string]string, doc string, scenarios, rows []string) {
	t.Helper()
	require.Len(t, rows, 2+len(scenarios), doc)
	systems := tableCells(rows[0])
	for i, scenario := range scenarios {
		cells := tableCells(rows[2+i])
		require.Len(t, cells, len(systems), "%s: %s", doc, scenario)
		for j, system := range systems[1:] {
			value, found := measured[scenario][system]
			require.True(t, found, "docs/about/performance.md has no figure %s of %s", scenario, system)
			require.Equal(t, cmp.Or(value, "–"), cells[j+1], "%s: %s of %s", doc, scenario, system)
		}
	}
}

// A reader searches the manual for an alert or a log message, so each one that it lists must exist.
func TestDocumentedAlertsAndLogMessagesExist(t *testing.T) {
	inRoot(t)
	t.Parallel()
	var code strings.Builder
	for name, text := range sources(t) {
		if !strings.HasSuffix(name, "_test.go") && !strings.HasPrefix(name, "internal/test/") {
			code.WriteString(text)
		}
	}
	texts := documents(t)
	for _, page := range []string{"docs/operations/monitoring.md", "docs/reference/log-messages.md"} {
		listed := regexp.MustCompile("(?m)^\\| (`.*?) \\|").FindAllString(texts[page], -1)
		require.NotEmpty(t, listed, page)
		for _, name := range inCode.FindAllString(strings.Join(listed, "\n"), -1) {
			require.True(t, strings.Contains(code.String(), strings.Trim(name, "`")), "%s lists %s", page, name)
		}
	}
}

func TestDocumentsNameTestsThatExist(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	code := strings.Join(slices.Collect(maps.Values(sources(t))), "\n")
	named := regexp.MustCompile(`\bTest[A-Z]\w+`)
	for doc, text := range documents(t) {
		_, prose := split(doc, text)
		for _, name := range named.FindAllString(prose, -1) {
			require.True(t, strings.Contains(code, "\nfunc "+name+"("), "%s names %s", doc, name)
		}
	}
}
