// Between releases, the nested modules require a commit. It must be a commit of main, because a commit of another
// branch gets a new hash when the branch is rebased or squashed, and users could then not download it.

package main

import (
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// example imports prom. Outside the workspace, it builds only if it requires the same version of the root module as
// prom.
const example = "examples/service"

// requireMain makes the nested modules require the newest commit of main that HEAD contains. It commits nothing.
func requireMain() error {
	commit, err := mainCommit()
	if err != nil {
		return err
	}
	version, err := versionOf(commit)
	if err != nil {
		return err
	}
	if err := requireVersion(version, commit); err != nil {
		return fmt.Errorf("%w\nIf the module needs a change of the root module, merge that change into main first", err)
	}
	fmt.Printf("%s now require %s. Commit the changes.\n", strings.Join(nested, ", "), version)
	return nil
}

// requireVersion makes each nested module require a version. It stops at a module that does not build with it.
func requireVersion(version, commit string) error {
	return withSnapshot(version, commit, func(s *snapshot) error {
		for _, name := range nested {
			if err := s.requireIn(name); err != nil {
				return fmt.Errorf("%s with %s: %w", name, version, err)
			}
		}
		_, err := output(exec.Command("go", "mod", "edit", "-require="+root+"@"+version, example+"/go.mod"))
		return err
	})
}

func (s *snapshot) requireIn(name string) error {
	if err := s.prepare(name); err != nil {
		return err
	}
	if err := s.goIn(name, "mod", "tidy"); err != nil {
		return err
	}
	if err := s.build(name); err != nil {
		return err
	}
	return s.save(name)
}

// mainCommit returns the newest commit of main that HEAD contains.
func mainCommit() (string, error) {
	branches, err := git("for-each-ref", "--format=%(refname)", "refs/heads/main", "refs/remotes/origin/main")
	if err != nil {
		return "", err
	}
	if branches == "" {
		return "", errors.New("this clone has neither the branch main nor origin/main")
	}
	return git(append([]string{"merge-base", "HEAD"}, strings.Fields(branches)...)...)
}

// versionOf returns the version that the go command gives a commit: its tag, or a pseudo-version after the highest
// earlier tag.
func versionOf(commit string) (string, error) {
	tag, err := highestTag("--points-at", commit)
	if tag != "" || err != nil {
		return tag, err
	}
	earlier, err := highestTag("--merged", commit)
	if err != nil {
		return "", err
	}
	committed, err := git("log", "-1", "--no-show-signature", "--format=%ct", commit)
	if err != nil {
		return "", err
	}
	seconds, err := strconv.ParseInt(committed, 10, 64)
	return module.PseudoVersion("", earlier, time.Unix(seconds, 0), commit[:12]), err
}

// highestTag returns the highest version of the root module among the tags that a filter of git tag selects, or "".
func highestTag(filter, commit string) (highest string, err error) {
	tags, err := git("tag", filter, commit)
	for tag := range strings.FieldsSeq(tags) {
		if isVersion(tag) && semver.Compare(tag, highest) > 0 {
			highest = tag
		}
	}
	return highest, err
}

// isVersion reports whether the root module can have the version.
func isVersion(version string) bool {
	return module.Check(root, version) == nil && semver.Canonical(version) == version
}
