// Tests and examples get PostgreSQL in one way: from local binaries, else from a container, else from a download. If all
// three fail, the error contains the command that installs PostgreSQL.

package pgserver

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// Any starts a private server. It returns the address of the database postgres and a function that ends the server.
// Local binaries that do not work are an error, because a fallback would hide the fault.
func Any(ctx context.Context, cfg Config) (url string, stop func() error, err error) {
	var dockerErr error
	if _, err := Find(); Missing(err) && cfg.BinDir == "" {
		if url, stop, dockerErr = StartDocker(ctx, cfg); dockerErr == nil {
			return url, stop, nil
		}
	}
	s, err := Start(ctx, cfg)
	if err != nil {
		return "", nil, errors.Join(dockerErr, err)
	}
	return s.URL("postgres"), s.Close, nil
}

// Binaries is like Find, but downloads PostgreSQL if the machine has none.
func Binaries(ctx context.Context) (string, error) {
	dir, err := Find()
	if !Missing(err) {
		return dir, err
	}
	dir, downloadErr := download(ctx)
	if downloadErr != nil {
		return "", fmt.Errorf("%w\npgserver: downloading PostgreSQL failed: %w\n"+
			"Set REBASE_PG_BIN to a directory with initdb and postgres, or %s", err, downloadErr, advice())
	}
	return dir, nil
}

// Missing reports whether err means that this machine has no binaries for a server.
func Missing(err error) bool {
	_, missing := errors.AsType[*NotFoundError](err)
	return missing || errors.Is(err, errors.ErrUnsupported)
}

// advice returns the command that installs PostgreSQL on this system.
func advice() string {
	for _, c := range []struct{ program, command string }{
		{"apt-get", "sudo apt-get update && sudo apt-get install -y postgresql"},
		{"dnf", "sudo dnf install -y postgresql-server"},
		{"apk", "sudo apk add postgresql"},
		{"brew", "brew install postgresql@18"},
	} {
		if _, err := exec.LookPath(c.program); err != nil {
			continue
		}
		if os.Geteuid() == 0 {
			c.command = strings.ReplaceAll(c.command, "sudo ", "")
		}
		return "install PostgreSQL with this command:\n\t" + c.command
	}
	return "install PostgreSQL: https://www.postgresql.org/download/"
}
