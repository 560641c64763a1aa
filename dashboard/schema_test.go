package dashboard_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestPagesAndTheirCommandsNameAnotherSchema(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	q := rebase.New(pgtest.Empty(t), &rebase.Options{Schema: "billing", Logger: pgtest.Logger(t)})
	board := dashboard.New(q, ann())
	text := func(path string) string {
		w := httptest.NewRecorder()
		board.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		return answer{body: w.Body.String()}.text()
	}
	require.Contains(t, text("/"), "rebase migrate --schema billing")
	require.NoError(t, q.Migrate(t.Context()))
	_, err := q.Enqueue(t.Context(), "rebase.jobs", nil, nil)
	require.NoError(t, err)
	require.Contains(t, text("/"), "rebase billing – ")
	require.Contains(t, text("/job?id=1"), "rebase show 1 --schema billing")
	require.Regexp(t, `--task rebase\.jobs .*--schema billing`, text("/confirm?do=cancel&of=task%3Drebase.jobs"), "the user's value stays")
}
