// A module is built with a version of the root module by a temporary go.mod, which replaces the root module with a
// directory. The version therefore never enters the module cache. Go assumes that a cached version never changes, but
// the content of a version changes between a trial of a release and the release.

package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"
	"golang.org/x/mod/zip"
)

// A snapshot is a version of the root module, as users download it.
type snapshot struct {
	version string
	dir     string   // temporary; contains the module's files in root, and the temporary go.mod
	sums    []string // the version's lines of a go.sum
}

// withSnapshot calls f with the root module of a commit.
func withSnapshot(version, commit string, f func(*snapshot) error) error {
	dir, err := os.MkdirTemp("", "release")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	s := &snapshot{version: version, dir: dir}
	if err := s.unpack(commit); err != nil {
		return err
	}
	return f(s)
}

func (s *snapshot) unpack(commit string) error {
	m := module.Version{Path: root, Version: s.version}
	archive := filepath.Join(s.dir, "root.zip")
	if err := writeZip(archive, m, commit, ""); err != nil {
		return err
	}
	if err := zip.Unzip(s.files(), m, archive); err != nil {
		return err
	}
	content, err := dirhash.HashZip(archive, dirhash.Hash1)
	if err != nil {
		return err
	}
	mod, err := dirhash.Hash1([]string{"go.mod"}, func(name string) (io.ReadCloser, error) {
		return os.Open(filepath.Join(s.files(), name))
	})
	s.sums = []string{
		fmt.Sprintf("%s %s %s\n", root, s.version, content),
		fmt.Sprintf("%s %s/go.mod %s\n", root, s.version, mod),
	}
	return err
}

func (s *snapshot) files() string   { return filepath.Join(s.dir, "root") }
func (s *snapshot) modFile() string { return filepath.Join(s.dir, "module.mod") }
func (s *snapshot) sumFile() string { return filepath.Join(s.dir, "module.sum") }

// writeZip writes the archive of the module in subdir, which is empty for the root module.
func writeZip(path string, m module.Version, commit, subdir string) error {
	// Package zip does not accept a linked worktree, so it gets the main one.
	gitDir, err := git("rev-parse", "--path-format=absolute", "--git-common-dir")
	if err != nil {
		return err
	}
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	return errors.Join(zip.CreateFromVCS(file, m, filepath.Dir(gitDir), commit, subdir), file.Close())
}

// prepare writes the temporary go.mod and go.sum of a nested module.
func (s *snapshot) prepare(name string) error {
	if err := copyFile(s.modFile(), filepath.Join(name, "go.mod")); err != nil {
		return err
	}
	if err := copyFile(s.sumFile(), filepath.Join(name, "go.sum")); err != nil {
		return err
	}
	return s.goIn(name, "mod", "edit", "-require="+root+"@"+s.version, "-replace="+root+"="+s.files())
}

// build compiles a prepared module. With -trimpath, the build cache ignores that the directory is new. The code
// never runs, so it is not optimised.
func (s *snapshot) build(name string) error {
	return s.goIn(name, "build", "-trimpath", "-gcflags=all=-N -l -dwarf=false", "-buildvcs=false", "-mod=readonly", "-o", os.DevNull, "./...")
}

// save makes the temporary go.mod and go.sum the module's own, without the replacement.
func (s *snapshot) save(name string) error {
	if err := s.goIn(name, "mod", "edit", "-dropreplace="+root); err != nil {
		return err
	}
	sums, err := readLines(s.sumFile())
	if err != nil {
		return err
	}
	// The lines are sorted by module. After go mod tidy, a replaced module has none.
	at := slices.IndexFunc(sums, func(line string) bool { return line > s.sums[0] })
	if at < 0 {
		at = len(sums)
	}
	sums = slices.Insert(sums, at, s.sums...)
	if err := os.WriteFile(filepath.Join(name, "go.sum"), []byte(strings.Join(sums, "")), 0o644); err != nil {
		return err
	}
	return copyFile(filepath.Join(name, "go.mod"), s.modFile())
}

// goIn runs the go command in a nested module, with the temporary go.mod. It cannot download any module of this
// repository.
func (s *snapshot) goIn(name string, args ...string) error {
	cmd := exec.Command("go", args...)
	cmd.Dir = name
	cmd.Env = append(cmd.Environ(), "GOWORK=off", "GOFLAGS='-modfile="+s.modFile()+"'", "GONOPROXY="+root, "GOVCS="+root+":off")
	_, err := output(cmd)
	return err
}

func copyFile(to, from string) error {
	content, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, content, 0o644)
}

// readLines returns the lines of a file. Each ends with \n, even if git has checked the file out with \r\n.
func readLines(path string) ([]string, error) {
	content, err := os.ReadFile(path)
	return slices.Collect(strings.Lines(strings.ReplaceAll(string(content), "\r\n", "\n"))), err
}
