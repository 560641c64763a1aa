package dashboard_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

func TestTheListMarksAScheduleThatNoWorkerDeclares(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	declaring := func(id string) *rebase.Worker {
		w := rebase.NewWorker(s.Q, nil)
		w.Register("report", func(context.Context, *rebase.Job) error { return nil }, nil)
		w.Schedule(rebase.Schedule{ID: id, Task: "report", Cron: "@yearly"})
		return w
	}
	_, err := declaring("removed").RunOnce(t.Context())
	require.NoError(t, err)
	s.Start(declaring("kept"))
	s.Until(func() bool {
		text := s.get("schedules").text()
		return strings.Contains(text, "removed no worker declares it") && strings.Contains(text, "kept next")
	}, "only the removed schedule is marked")
	require.Equal(t, 1, strings.Count(s.get("schedules").text(), "Delete…"))
	require.Contains(t, s.get("schedules?delete=removed").text(), "A worker that declares it later creates it again.")
}
