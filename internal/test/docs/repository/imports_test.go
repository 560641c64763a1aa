package repository_test

import (
	"go/parser"
	"go/token"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// layers are the directories of internal/, from the highest to the lowest. A package belongs to the nearest directory that is listed. It
// may import packages of that directory and of lower layers. "." is the root package, "source" is schema/, and * makes each subdirectory an entry of its own.
var layers = []string{
	"health",
	"store/symptom",
	"display",
	".",
	"bridge",
	"worker/* upkeep",
	"store",
	"schema",
	"pg payload cron migrations source",
	"worker/dispatch", // the jobs that a worker holds, which all layers pass around
	"relay",
	"history lease loop",
}

// upward are the imports that may break the order.
var upward = []string{
	"health webhook",
}

// layerOf returns the directory to which a package belongs, and its index in layers.
func layerOf(t *testing.T, pkg string) (dir string, layer int) {
	for dir = pkg; ; dir = path.Dir(dir) {
		for _, entry := range []string{dir, path.Dir(dir) + "/*"} {
			layer = slices.IndexFunc(layers, func(l string) bool { return slices.Contains(strings.Fields(l), entry) })
			if layer >= 0 {
				return dir, layer
			}
		}
		require.Contains(t, dir, "/", "put %s into the directory of its layer", pkg)
	}
}

// ownImports returns the imports within the module, for the packages on which pkg depends and for pkg itself.
func ownImports(t *testing.T, pkg string) map[string][]string {
	const module = "github.com/rebasejobs/rebase"
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", `{{.ImportPath}} {{join .Imports " "}}`, pkg).Output()
	require.NoError(t, err)
	short := strings.NewReplacer(module+"/schema", "source", module+"/internal/", "", module+"/", "", module, ".")
	imports := map[string][]string{}
	for line := range strings.Lines(string(out)) {
		var own []string
		for name := range strings.FieldsSeq(line) {
			if strings.HasPrefix(name, module) {
				own = append(own, short.Replace(name))
			}
		}
		if own != nil {
			imports[own[0]] = own[1:]
		}
	}
	return imports
}

// An engineer who reads a directory needs to know only those below it.
func TestNoPackageImportsOneThatIsNotBelowIt(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	imports := ownImports(t, "./internal/health")
	require.Greater(t, len(imports), 15)
	for pkg, list := range imports {
		if strings.HasPrefix(pkg, "webhook") {
			continue
		}
		dir, layer := layerOf(t, pkg)
		for _, imported := range list {
			if slices.Contains(upward, pkg+" "+imported) {
				continue
			}
			if other, below := layerOf(t, imported); other != dir {
				require.Greater(t, below, layer, "%s imports %s", pkg, imported)
			}
		}
	}
}

// Readers copy the examples into their own modules, where internal packages cannot be imported.
func TestOnlyMainOfAnExampleImportsAnInternalPackage(t *testing.T) {
	inRoot(t)
	t.Parallel()
	names, err := filepath.Glob("examples/*/*.go")
	require.NoError(t, err)
	require.NotEmpty(t, names)
	for _, name := range names {
		if filepath.Base(name) == "main.go" || strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ImportsOnly)
		require.NoError(t, err)
		for _, imported := range file.Imports {
			require.NotContains(t, imported.Path.Value, "/internal/", name)
		}
	}
}

// The files testhooks.go are compiled into users' programs.
func TestUsersProgramsContainNoPackageForTests(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".", "./cluster", "./dashboard", "./sealed", "./webhook").Output()
	require.NoError(t, err)
	require.Contains(t, string(out), "/internal/worker/recorder\n")
	for pkg := range strings.FieldsSeq(string(out)) {
		require.NotRegexp(t, `^testing($|/)|/testify/|/rebase/internal/test/`, pkg)
	}
}
