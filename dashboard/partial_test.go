package dashboard_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// Actions that may change only a part of their jobs.

func TestAnActionReportsJobsThatStayLocked(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.Hold(s.EnqueueMany("a", 3, nil)[0])
	text := s.post("confirm?do=cancel&of=task%3Da", nil).text()
	require.Contains(t, text, "2 jobs were cancelled. Another session has locked 1 job")
	require.Len(t, s.Log.Matching("an operator acted", "locked=1"), 1)
}

func TestAnActionWithRedactTakesAllJobsOfItsPreview(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	opts := ann()
	opts.Redact = func(*rebase.Job) {}
	s := newSite(t, opts)
	s.EnqueueMany("a", 1001, &rebase.EnqueueOptions{Lane: "x"})
	require.Contains(t, s.post("confirm?do=delete&of=lane%3Dx", nil).text(), "1,001 jobs were deleted.")
}
