package systems

// Another commit of rebase as a system. A program cannot contain two versions of a module, so the benchmark builds itself a
// second time, with the library of that commit and the build tag "base". In that program, rebase has the name "base".

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

const baseName = "base"

// BuildBase builds this program with the library in the directory checkout. It writes only to the directory scratch.
func BuildBase(ctx context.Context, checkout, scratch string) (*System, error) {
	source, err := dirOf("scenario.go")
	if err != nil {
		return nil, err
	}
	if source, err = filepath.Abs(source); err != nil {
		return nil, err
	}
	if checkout, err = filepath.Abs(checkout); err != nil {
		return nil, err
	}
	workspace := filepath.Join(scratch, "go.work")
	program := filepath.Join(scratch, baseName)
	for _, args := range [][]string{
		{"work", "init", source, checkout},
		{"build", "-buildvcs=false", "-tags", baseName, "-o", program, "."},
	} {
		cmd := exec.CommandContext(ctx, "go", args...)
		cmd.Dir = source
		cmd.Env = append(os.Environ(), "GOWORK="+workspace)
		if out, err := cmd.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("building with the library in %s: %w\n%s", checkout, err, out)
		}
	}
	base := &System{Name: baseName, About: "rebase with the library in " + checkout, Program: program}
	base.Open = func(ctx context.Context, url string, _ int) (Client, error) {
		child, err := base.StartChild(ctx, url)
		if err != nil {
			return nil, err
		}
		return &remoteClient{Child: child, url: url, what: remoteQueue{retain: retainRebaseSQL}}, nil
	}
	return base, nil
}
