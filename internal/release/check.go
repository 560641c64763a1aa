// The check builds each nested module as go install and go get do: without the workspace, and with the required version
// of the root module. That version comes from git's history. A copy of the repository without the history passes, with
// a notice.

package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
)

const repair = "To repair this, run the following command and commit its changes:\n\n\tgo run ./internal/release require"

var errNoHistory = errors.New("this copy of the repository lacks the history")

func check(out io.Writer) error {
	for _, name := range nested {
		err := checkModule(name)
		if errors.Is(err, errNoHistory) {
			fmt.Fprintf(out, "cannot check %s: %v\n", name, err)
		} else if err != nil {
			return fmt.Errorf("%s does not work for users outside this repository: %w\n%s", name, err, repair)
		}
	}
	return nil
}

func checkModule(name string) error {
	version, err := requiredVersion(name)
	if err != nil {
		return err
	}
	commit, err := commitOf(version)
	if err != nil {
		return err
	}
	if name == "cmd/rebase" {
		if err := checkMigrations(version, commit); err != nil {
			return err
		}
	}
	return withSnapshot(version, commit, func(s *snapshot) error {
		if err := s.checkSums(name); err != nil {
			return err
		}
		if err := s.prepare(name); err != nil {
			return err
		}
		if err := s.build(name); err != nil {
			return fmt.Errorf("it does not build with %s: %w", version, err)
		}
		return nil
	})
}

// requiredVersion returns the version of the root module that a nested module requires.
func requiredVersion(name string) (string, error) {
	path := filepath.Join(name, "go.mod")
	content, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	file, err := modfile.Parse(path, content, nil)
	if err != nil {
		return "", err
	}
	if len(file.Replace) > 0 {
		return "", fmt.Errorf("%s has a replace directive, which does not apply to users; remove it first", path)
	}
	for _, r := range file.Require {
		if r.Mod.Path == root {
			return r.Mod.Version, nil
		}
	}
	return "", fmt.Errorf("%s does not require %s", path, root)
}

// commitOf returns the commit of a version. HEAD must contain it.
func commitOf(version string) (string, error) {
	if prefix, err := git("rev-parse", "--show-prefix"); err != nil || prefix != "" {
		return "", fmt.Errorf("%w: git finds no repository that begins in this directory", errNoHistory)
	}
	revision, err := module.PseudoVersionRev(version)
	tagged := err != nil
	if tagged {
		revision = "refs/tags/" + version
	}
	commit, err := git("rev-parse", "--verify", revision+"^{commit}")
	if err != nil && tagged {
		return "", fmt.Errorf("%w: the tag %s is missing; git fetch --tags gets it", errNoHistory, version)
	}
	if err == nil {
		_, err = git("merge-base", "--is-ancestor", commit, "HEAD")
	}
	if err == nil {
		return commit, nil
	}
	if historyIsCut() {
		return "", fmt.Errorf("%w: the commit of %s is missing; git fetch --unshallow gets it", errNoHistory, version)
	}
	return "", fmt.Errorf("it requires %s, which is not a commit of this branch", version)
}

// historyIsCut reports whether the clone is shallow, or is a single commit that was made from a copy of the files.
func historyIsCut() bool {
	shallow, _ := git("rev-parse", "--is-shallow-repository") // after an error, the second command also fails
	_, noParent := git("rev-parse", "--verify", "HEAD^")
	return shallow == "true" || noParent != nil
}

// checkMigrations fails if main has a migration that the command line would not apply. Before the first tag, users get
// the library from main, so rebase migrate must not be older. Afterwards, they get both from the same release.
func checkMigrations(version, commit string) error {
	if !strings.HasPrefix(version, "v0.0.0-") {
		return nil
	}
	newest, err := mainCommit()
	if err != nil {
		return nil // a checkout of another branch alone; the check of main covers this
	}
	added, err := git("diff", "--name-only", "--diff-filter=AM", commit+"..."+newest, "--", "migrations/*.sql")
	if added != "" {
		return fmt.Errorf("it requires %s, which lacks these migrations of main:\n%s", version, added)
	}
	return err
}

// checkSums fails unless the module's go.sum has the hashes of the snapshot.
func (s *snapshot) checkSums(name string) error {
	sums, err := readLines(filepath.Join(name, "go.sum"))
	if err != nil {
		return err
	}
	for _, line := range s.sums {
		if !slices.Contains(sums, line) {
			return fmt.Errorf("its go.sum lacks the line %s", strings.TrimSpace(line))
		}
	}
	return nil
}
