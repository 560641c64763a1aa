package repository_test

// This test runs the logging middleware of docs/guides/handlers.md.

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

func logRuns(logger *slog.Logger) rebase.Middleware {
	return func(next rebase.Handler) rebase.Handler {
		return func(ctx context.Context, job *rebase.Job) error {
			start := time.Now()
			err := next(ctx, job)
			logger.InfoContext(ctx, "job ran", "job_id", job.ID, "task", job.Task, "took", time.Since(start), "error", err)
			return err
		}
	}
}

func TestTheDocumentedMiddlewareLogsARunAndKeepsItsOutcome(t *testing.T) {
	inRoot(t)
	t.Parallel()
	source, err := os.ReadFile("internal/test/docs/repository/docs_logging_test.go")
	require.NoError(t, err)
	recipe := regexp.MustCompile(`(?s)\nfunc logRuns\(.*?\n}\n`).Find(source)
	require.NotEmpty(t, recipe)
	require.Contains(t, documents(t)["docs/guides/handlers.md"], string(recipe))

	var logged strings.Builder
	logger := slog.New(slog.NewTextHandler(&logged, nil))
	opts := &rebase.WorkerOptions{Middleware: []rebase.Middleware{logRuns(logger)}}
	r := harness.NewRig(t)
	id := r.Enqueue("mail", nil)
	runs := r.Once("mail", opts, func(context.Context, *rebase.Job) error {
		return rebase.Permanent(errors.New("no such mailbox"))
	})
	require.Equal(t, 1, runs)
	require.Equal(t, rebase.StatusFailed, r.Job(id).Status)
	require.Regexp(t, `msg="job ran" job_id=\d+ task=mail took=\S+ error=.*no such mailbox`, logged.String())
}
