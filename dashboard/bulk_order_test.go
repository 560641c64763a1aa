package dashboard_test

import (
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// With only the first page of the search, the action would start the next job.
func TestAnActionOnAStateTakesAllJobsOfASequence(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.EnqueueMany("a", 1010, &rebase.EnqueueOptions{Sequence: "s"})
	s.confirm("confirm?do=cancel&of=" + url.QueryEscape("task=a&status=pending&state=scheduled"))
	require.Zero(t, s.Count(`status = 'pending'`))
}
