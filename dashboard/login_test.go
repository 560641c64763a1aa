// These tests mount the dashboard in an application that has a login, and that requires its own token in each POST.

package dashboard_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

type adminKey struct{}

func staffOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		session, err := r.Cookie("session")
		if err != nil {
			http.Error(w, "log in first", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), adminKey{}, session.Value)))
	})
}

func adminName(r *http.Request) string {
	name, _ := r.Context().Value(adminKey{}).(string)
	return name
}

func checkCSRF(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost && r.PostFormValue("csrf") != "token" {
			http.Error(w, "no CSRF token", http.StatusBadRequest)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func mountAsDocumented(mux *http.ServeMux, queue *rebase.Queue, app http.Handler) {
	jobs := dashboard.New(queue, &dashboard.Options{Operator: adminName})
	mux.Handle("/admin/jobs/", staffOnly(http.StripPrefix("/admin/jobs", jobs)))
	mux.Handle("/", checkCSRF(app)) // your own pages
}

func TestTheManualAndThePackageCommentMountTheDashboardAsThisTestDoes(t *testing.T) {
	t.Parallel()
	read := func(name string) string {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		return string(text)
	}
	recipe := regexp.MustCompile(`(?s)\nfunc mountAsDocumented.*?\n(.*?)\n}\n`).FindStringSubmatch(read("login_test.go"))[1]
	require.Contains(t, read("../docs/operations/monitoring.md"), strings.ReplaceAll(recipe, "\t", ""))
	require.Contains(t, read("dashboard.go"), strings.ReplaceAll(recipe, "\t", "//\t"))
}

func TestOutsideCSRFMiddlewareAButtonWorksOnlyForStaffOnTheSameOrigin(t *testing.T) {
	t.Parallel()
	rig := harness.NewRig(t)
	id := rig.Enqueue("mail", nil)
	mux := http.NewServeMux()
	mountAsDocumented(mux, rig.Q, http.NotFoundHandler())
	post := func(h http.Handler, path, cookie, from string) int {
		r := harness.Press(t.Context(), path, nil)
		r.Header.Set("Cookie", cookie)
		r.Header.Set("Sec-Fetch-Site", from)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Code
	}
	cancel := fmt.Sprint(prefix, "job?do=cancel&id=", id)

	require.Equal(t, http.StatusBadRequest, post(checkCSRF(mux), cancel, "session=ann", "same-origin"), "inside the middleware")
	require.Equal(t, http.StatusBadRequest, post(mux, "/settings", "session=ann", "same-origin"), "the application's own page")
	require.Equal(t, http.StatusUnauthorized, post(mux, cancel, "", "same-origin"))
	require.Equal(t, http.StatusForbidden, post(mux, cancel, "session=ann", "cross-site"))
	require.Equal(t, http.StatusForbidden, post(mux, cancel, "session=ann", "same-site"))
	require.Equal(t, rebase.StatusPending, rig.Job(id).Status)

	require.Equal(t, http.StatusSeeOther, post(mux, cancel, "session=ann", "same-origin"))
	require.Equal(t, rebase.StatusCancelled, rig.Job(id).Status)
	require.Contains(t, rig.Job(id).LastError, "ann")
}
