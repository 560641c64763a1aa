//go:build unix

// No fault of a process, a network or a server may lose a nudge. So the walk that repairs jobs must never find one. Workers walk only once
// a minute, so the harness also asks during the chaos.

package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/rebasejobs/rebase/internal/test/child"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/verdict"
	"github.com/rebasejobs/rebase/internal/upkeep/passes"
)

// watchFaults notes the first jobs that need a repair.
func (r *run) watchFaults(ctx context.Context) {
	for r.unnudged == nil && child.Pause(ctx, 500*time.Millisecond) == nil {
		if faults := r.mixed.Faults(ctx); faults != "" {
			r.unnudged = append(r.unnudged, verdict.Violation{Rule: "repairs", Text: "a nudge is missing: " + faults})
		}
	}
}

// findRepairs adds these jobs to the report, and the repairs that workers have logged.
func (r *run) findRepairs(report *verdict.Report) error {
	report.Broken = append(report.Broken, r.unnudged...)
	logs, err := filepath.Glob(filepath.Join(r.dir, "*.log"))
	for _, name := range logs {
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		report.Counts["repairs"]++
		for line := range strings.Lines(string(text)) {
			if strings.Contains(line, passes.RepairMessage) {
				report.Broken = append(report.Broken, verdict.Violation{Rule: "repairs", Text: strings.TrimSpace(line)})
			}
		}
	}
	return err
}
