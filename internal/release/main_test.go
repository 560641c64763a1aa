package main

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const requireCommand = "go run ./internal/release require"

// The go command computes the version and its hashes from git on its own, and rejects a go.mod or go.sum that differs.
func TestAModuleBuildsFromGitWithTheVersionThatRequireSets(t *testing.T) {
	for _, c := range []struct{ name, tag, version string }{
		{"without a tag", "", `^v0\.0\.0-\d{14}-[0-9a-f]{12}$`},
		{"after a tag", "v0.3.0", `^v0\.3\.1-0\.\d{14}-[0-9a-f]{12}$`},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := repository(t, "First")
			if c.tag != "" {
				mustGit(t, "tag", c.tag)
			}
			commit(t, map[string]string{"README.md": "a later commit"})
			require.NoError(t, run([]string{"require"}, ""))
			require.NoDirExists(t, filepath.Join(os.Getenv("GOMODCACHE"), "github.com"), "the cache has no version of the root module")
			for _, name := range append([]string{example}, nested...) {
				version, err := requiredVersion(name)
				require.NoError(t, err)
				require.Regexp(t, c.version, version)
			}
			mustGit(t, "config", "--global", "url.file://"+filepath.ToSlash(dir)+".insteadOf", "https://"+root)
			for _, args := range [][]string{{"build", "-o", os.DevNull, "."}, {"mod", "tidy", "-diff"}} {
				goInProm(t, []string{"GOPRIVATE=" + root}, args...)
			}
		})
	}
}

func TestCheckFailsUntilTheRequiredVersionHasWhatAModuleUses(t *testing.T) {
	required(t)
	mustGit(t, "switch", "--quiet", "--create", "feature")
	commit(t, map[string]string{"new.go": "package rebase\n\nfunc Second() {}\n", "otel/main.go": caller("Second")})
	err := check(io.Discard)
	require.ErrorContains(t, err, "undefined: rebase.Second")
	require.ErrorContains(t, err, requireCommand)
	require.ErrorContains(t, run([]string{"require"}, ""), "merge that change into main first")

	mustGit(t, "branch", "--force", "main")
	require.NoError(t, run([]string{"require"}, ""))
	require.NoError(t, check(io.Discard))
}

func TestCheckFindsWhatOnlyUsersWouldNotice(t *testing.T) {
	for want, damage := range map[string]func(*testing.T){
		"its go.sum lacks the line": func(t *testing.T) { commit(t, map[string]string{"prom/go.sum": ""}) },
		"migrations/0002.sql":       func(t *testing.T) { commit(t, map[string]string{"migrations/0002.sql": ""}) },
		"has a replace directive":   func(t *testing.T) { goInProm(t, nil, "mod", "edit", "-replace="+root+"=..") },
		"is not a commit of this branch": func(t *testing.T) {
			mustGit(t, "switch", "--quiet", "--orphan", "rewritten")
			mustGit(t, "checkout", "main", "--", ".")
			commit(t, nil)
			commit(t, map[string]string{"README.md": "a later commit"})
		},
	} {
		t.Run(want, func(t *testing.T) {
			required(t)
			damage(t)
			err := check(io.Discard)
			require.ErrorContains(t, err, want)
			require.ErrorContains(t, err, requireCommand)
		})
	}
}

func TestCheckWithoutTheHistoryPassesWithANotice(t *testing.T) {
	dir := required(t)
	requireNotice := func(want string) {
		t.Helper()
		var out strings.Builder
		require.NoError(t, check(&out))
		require.Equal(t, len(nested), strings.Count(out.String(), "cannot check"))
		require.Contains(t, out.String(), want)
	}
	shallow := t.TempDir()
	mustGit(t, "clone", "--quiet", "--depth=1", "file://"+filepath.ToSlash(dir), shallow)
	t.Chdir(shallow)
	requireNotice("git fetch --unshallow")
	require.NoError(t, os.RemoveAll(".git"))
	requireNotice("git finds no repository")
	mustGit(t, "init", "--quiet")
	commit(t, nil)
	requireNotice("is missing")
}

// A trial leaves its version in the module cache. The release must not take it from there, because the content may have changed.
func TestAReleaseAfterATrialHasItsOwnContent(t *testing.T) {
	cache := t.TempDir()
	sums := map[string]bool{}
	for _, name := range []string{"Trial", "Final"} {
		repository(t, name)
		t.Setenv("GOMODCACHE", cache)
		proxy := t.TempDir()
		require.NoError(t, run([]string{"v0.1.0"}, proxy))
		require.Equal(t, []string{"cmd/rebase/v0.1.0", "otel/v0.1.0", "prom/v0.1.0", "v0.1.0"}, strings.Fields(mustGit(t, "tag")))
		require.Empty(t, mustGit(t, "status", "--porcelain"))
		var out strings.Builder
		require.NoError(t, check(&out))
		require.Empty(t, out.String())
		sum, err := os.ReadFile(filepath.Join("prom", "go.sum"))
		require.NoError(t, err)
		sums[string(sum)] = true

		if name == "Trial" { // a user's command puts the version into the cache
			goInProm(t, []string{"GOPROXY=file://" + proxy, "GONOSUMDB=" + root}, "mod", "download")
		}
	}
	require.Len(t, sums, 2)
}

// repository creates a repository with the published modules, and makes it the working directory. Each nested module calls the
// function of the root module. Neither git nor go can reach the network.
func repository(t *testing.T, function string) (dir string) {
	for name, value := range map[string]string{
		"GOMODCACHE": t.TempDir(), "GOFLAGS": "-modcacherw", "GOPROXY": "off", "GOWORK": "off",
		"GIT_CONFIG_GLOBAL": filepath.Join(t.TempDir(), "config"), "GIT_CONFIG_NOSYSTEM": "1", "GIT_ALLOW_PROTOCOL": "file",
	} {
		t.Setenv(name, value)
	}
	dir = t.TempDir()
	t.Chdir(dir)
	mustGit(t, "config", "--global", "user.name", "n")
	mustGit(t, "config", "--global", "user.email", "n@example.com")
	mustGit(t, "init", "--quiet", "--initial-branch=main")
	files := map[string]string{
		"CHANGELOG.md":      "## [0.1.0]\n",
		"go.work":           "go 1.27\n",
		"go.mod":            "module " + root + "\n\ngo 1.27\n",
		"rebase.go":         "package rebase\n\nfunc " + function + "() {}\n",
		example + "/go.mod": "module " + root + "/" + example + "\n\ngo 1.27\n",
	}
	for _, name := range nested {
		files[name+"/go.mod"] = "module " + root + "/" + name + "\n\ngo 1.27\n"
		files[name+"/go.sum"] = ""
		files[name+"/main.go"] = caller(function)
	}
	commit(t, files)
	return dir
}

// required is like repository, but the nested modules require the first commit.
func required(t *testing.T) (dir string) {
	dir = repository(t, "First")
	require.NoError(t, run([]string{"require"}, ""))
	commit(t, nil)
	return dir
}

// caller returns a package that calls a function of the root module.
func caller(function string) string {
	return "package caller\n\nimport \"" + root + "\"\n\nfunc Call() { rebase." + function + "() }\n"
}

// commit writes files, and commits all changes.
func commit(t *testing.T, files map[string]string) {
	for name, text := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
		require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	}
	mustGit(t, "add", ".")
	mustGit(t, "commit", "--quiet", "--message", mustGit(t, "branch", "--show-current"))
}

func mustGit(t *testing.T, args ...string) string {
	t.Helper()
	out, err := git(args...)
	require.NoError(t, err)
	return out
}

func goInProm(t *testing.T, env []string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = "prom"
	cmd.Env = append(cmd.Environ(), env...)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
}
