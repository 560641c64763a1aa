//go:build unix

// The rows of waiting jobs, as the walk that repairs them sees them.

package mixed

import (
	"context"
	"time"

	"github.com/rebasejobs/rebase/internal/upkeep/passes"
)

// Faults describes the jobs whose nudges are missing. It returns "" if there is none, or if the server does not answer.
func (l *Load) Faults(ctx context.Context) (faults string) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	err := l.owner.QueryRow(ctx, passes.FaultsSQL).Scan(&faults)
	l.count("faults", err)
	return faults
}
