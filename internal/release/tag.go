// A release has two commits. The go.sum of a nested module contains the hash of the root module's content, so the root
// module is tagged first. The next commit requires that version, and gets the tags of the nested modules.

package main

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/mod/module"
)

// release tags all modules. If proxy is not empty, it also writes them into that directory.
func release(version, proxy string) error {
	if !isVersion(version) {
		return fmt.Errorf("%q is not require, check or a version such as v1.2.3", version)
	}
	if err := ready(version); err != nil {
		return err
	}
	commit, err := publish("", version, proxy)
	if err != nil {
		return err
	}
	if err := requireVersion(version, commit); err != nil {
		return err
	}
	if _, err := git("commit", "--quiet", "--all", "--message", "all: require version "+version); err != nil {
		return err
	}
	tags := []string{version}
	for _, name := range nested {
		if _, err := publish(name, version, proxy); err != nil {
			return err
		}
		tags = append(tags, path.Join(name, version))
	}
	fmt.Printf("Tagged. To publish, run:\n\n\tgit push --atomic origin HEAD %s\n", strings.Join(tags, " "))
	return nil
}

// ready reports why the repository cannot be released.
func ready(version string) error {
	if changes, err := git("status", "--porcelain"); err != nil || changes != "" {
		return errors.Join(errors.New("commit or remove these changes first:\n"+changes), err)
	}
	log, err := os.ReadFile("CHANGELOG.md")
	if err != nil {
		return err
	}
	section := "## [" + strings.TrimPrefix(version, "v") + "]"
	if !regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(section)).Match(log) {
		return fmt.Errorf("CHANGELOG.md has no section %q", section)
	}
	return nil
}

// publish tags a module at HEAD, and returns that commit. name is the module's directory, or "" for the root module.
func publish(name, version, proxy string) (commit string, err error) {
	if _, err := git("tag", path.Join(name, version)); err != nil {
		return "", err
	}
	if commit, err = git("rev-parse", "HEAD"); err != nil || proxy == "" {
		return commit, err
	}
	return commit, writeToProxy(proxy, name, version, commit)
}

func writeToProxy(proxy, name, version, commit string) error {
	m := module.Version{Path: path.Join(root, name), Version: version}
	versions := filepath.Join(proxy, filepath.FromSlash(m.Path), "@v")
	if err := os.MkdirAll(versions, 0o755); err != nil {
		return err
	}
	return errors.Join(
		writeZip(filepath.Join(versions, version+".zip"), m, commit, name),
		copyFile(filepath.Join(versions, version+".mod"), filepath.Join(name, "go.mod")),
		os.WriteFile(filepath.Join(versions, version+".info"), fmt.Appendf(nil, `{"Version": %q}`, version), 0o644),
		os.WriteFile(filepath.Join(versions, "list"), []byte(version+"\n"), 0o644))
}
