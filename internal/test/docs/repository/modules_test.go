package repository_test

import (
	"encoding/json"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// requirements returns the versions that a go.mod requires, by module.
func requirements(t *testing.T, file string) map[string]string {
	out, err := exec.CommandContext(t.Context(), "go", "mod", "edit", "-json", file).Output()
	require.NoError(t, err)
	var mod struct {
		Require []struct{ Path, Version string }
	}
	require.NoError(t, json.Unmarshal(out, &mod))
	versions := map[string]string{}
	for _, r := range mod.Require {
		versions[r.Path] = r.Version
	}
	return versions
}

// `go get` raises an application's modules to the versions in go.mod, even if only tests use them.
func TestTheRootModuleRaisesNothingAboveWhatPgxRequires(t *testing.T) {
	inRoot(t)
	t.Parallel()
	const pgx = "github.com/jackc/pgx/v5"
	list := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.GoMod}}", pgx)
	list.Env = append(list.Environ(), "GOWORK=off") // the version that this go.mod requires
	file, err := list.Output()
	require.NoError(t, err)
	ofPgx := requirements(t, strings.TrimSpace(string(file)))
	// The tests of testify's YAML package need these. pgx requires them through github.com/kr/pretty.
	ofPgx["github.com/kr/text"] = "v0.2.0"
	ofPgx["github.com/rogpeppe/go-internal"] = "v1.6.1"
	own := requirements(t, "go.mod")
	for _, name := range []string{pgx, "go.uber.org/goleak", "pgregory.net/rapid"} {
		delete(own, name)
	}
	require.Subset(t, ofPgx, own)
}

// modulesOf returns the modules of the packages that `go list -deps` finds with the arguments.
func modulesOf(t *testing.T, args ...string) []string {
	args = append([]string{"list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}"}, args...)
	out, err := exec.CommandContext(t.Context(), "go", args...).Output()
	require.NoError(t, err)
	return slices.Compact(slices.Sorted(strings.FieldsSeq(string(out))))
}

// `go mod tidy` downloads the modules that the tests of an imported package need, and adds them to the application's
// go.sum. A test that needs a large module belongs in an unpublished module, such as internal/test/interop/promrules.
func TestTheTestsOfPublishedModulesAddOnlySmallModules(t *testing.T) {
	pgtest.InCheck(t)
	inRoot(t)
	t.Parallel()
	everywhere := modulesOf(t, "github.com/stretchr/testify/require", "go.uber.org/goleak")
	for module, allowed := range map[string][]string{
		"prom":       modulesOf(t, "github.com/prometheus/client_golang/prometheus/testutil"),
		"otel":       modulesOf(t, "go.opentelemetry.io/otel/sdk/trace", "go.opentelemetry.io/otel/sdk/metric"), // its users need the SDK
		"cmd/rebase": {"github.com/creack/pty"},
	} {
		allowed = slices.Concat(allowed, everywhere, modulesOf(t, "./"+module))
		added := slices.DeleteFunc(modulesOf(t, "-test", "./"+module), func(m string) bool { return slices.Contains(allowed, m) })
		require.Empty(t, added, module)
	}
}
