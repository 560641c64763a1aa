// Release sets and checks the version of the root module that prom, otel and cmd/rebase require, and tags releases.
//
//	go run ./internal/release require   # require the newest commit of main that HEAD contains
//	go run ./internal/release check     # build each module with the version that it requires
//	go run ./internal/release v1.2.3    # tag the root module, require this version, and tag the other modules
//
// go.work hides these requirements in the repository, but users get exactly the required version, or a newer one. The
// program reads the root module from git and never from the network. It pushes nothing.
//
// If a module needs a newer root module, merge that change into main first. Then run the command require, and commit.
// Until the first tag, also do this after each migration, and after each fix that the command line needs. prom and otel
// must compile with each later version, so they use only the internal names in api/internal_*.txt.
//
// # Tag a release
//
//  1. Rename "## [Unreleased]" in CHANGELOG.md to "## [1.2.3]", and commit. For the first tag, also update the first
//     sentence of that section, and the README's limits.
//  2. Upgrade pgx in all modules, run the command require, and commit. Users cannot upgrade the pgx of an installed
//     program. Read its changelog for changes in configurations, errors and cancellation.
//  3. Run ./check long.
//  4. Run this program with the version. It prints the command that publishes the tags.
//  5. Add the release to internal/test/interop/compat, whose package comment has the steps.
//
// # Rehearse a release
//
// Run the program in another clone with -proxy DIR. The directory is then a module proxy:
//
//	export GOPROXY=file://DIR,https://proxy.golang.org GONOSUMDB=github.com/rebasejobs/rebase
//	go get github.com/rebasejobs/rebase@v1.2.3
//
// Set GOMODCACHE to a new directory for each try, because Go assumes that a version never changes.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

const root = "github.com/rebasejobs/rebase"

// nested are the published modules that require the root module.
var nested = []string{"prom", "otel", "cmd/rebase"}

func main() {
	proxy := flag.String("proxy", "", "directory to which a release is also written, as a module proxy")
	flag.Parse()
	if err := run(flag.Args(), *proxy); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func run(args []string, proxy string) error {
	if len(args) != 1 {
		return errors.New("usage: go run ./internal/release [-proxy DIR] require | check | v1.2.3")
	}
	if _, err := os.Stat("go.work"); err != nil {
		return fmt.Errorf("run this program in the top directory of the repository: %w", err)
	}
	switch args[0] {
	case "require":
		return requireMain()
	case "check":
		return check(os.Stdout)
	}
	return release(args[0], proxy)
}

// git runs a git command and returns its output.
func git(args ...string) (string, error) { return output(exec.Command("git", args...)) }

// output runs a command and returns its output. An error contains the command's messages.
func output(cmd *exec.Cmd) (string, error) {
	var messages strings.Builder
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", cmd.Args[0], cmd.Args[1], err, strings.TrimSpace(messages.String()))
	}
	return strings.TrimSpace(string(out)), nil
}
