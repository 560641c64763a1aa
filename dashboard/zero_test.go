package dashboard_test

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A Filter ignores zero values, but a user who enters one does not mean every job.
func TestAZeroIDOrUpperBoundSelectsNoJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	require.NoError(t, s.Q.Cancel(t.Context(), s.Enqueue("t", nil), ""))
	for _, of := range []string{"family=0", "parent=0", "before=0001-01-01", "ended-before=0001-01-01"} {
		require.Equal(t, http.StatusOK, s.get("jobs?"+of).code, of)
		require.Contains(t, s.get("confirm?do=delete&of="+url.QueryEscape(of)).heading(), "No job", of)
		require.Contains(t, s.post("confirm?do=delete&of="+url.QueryEscape(of), url.Values{"counted": {"1"}}).text(), "No job was deleted", of)
	}
	require.Equal(t, 1, s.Count("true"))
}
