package dashboard_test

// The durations and the notes of the list of jobs.

import (
	"context"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/display/selection"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestTheListShowsTheDurationOfTheLastRunWithoutLaterWaits(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	ids := s.EnqueueMany("fetch", 4, nil)
	require.NotContains(t, s.get("jobs").text(), "Duration")

	s.Exec(`update rebase.jobs set attempts = 1, runs = 1, started_at = now() - interval '1 hour', history = jsonb_build_array(jsonb_build_object(
		'attempt', 1, 'run', 1, 'outcome', 'failed', 'started_at', now() - interval '1 hour', 'ended_at', now() - interval '3591.6 s'))`)
	require.NoError(t, s.Q.Cancel(t.Context(), ids[0], ""))
	require.NoError(t, s.Q.MarkSucceeded(t.Context(), ids[1], ""))
	require.Equal(t, 4, strings.Count(s.get("jobs").text(), "ran 8.4 s"))

	s.Exec(`update rebase.jobs set status = 'succeeded', started_at = now() - interval '2.5 s', finished_at = now() where id = $1`, ids[2])
	require.Contains(t, s.get("jobs?status=succeeded").text(), "ran 2.5 s")
	s.Exec(`update rebase.jobs set history = jsonb_set(history, '{0,outcome}', '"crashed"') where id = $1`, ids[3])
	require.NotContains(t, s.get("jobs?status=pending").text(), "Duration")

	s.Enqueue("mail", nil)
	s.Once("mail", nil, func(context.Context, *rebase.Job) error { return rebase.Permanent(harness.ErrBoom) })
	require.Contains(t, s.get("jobs?status=failed").text(), "attempts ran ")
}

func TestASearchInPayloadsStatesThatItMissesTheBodiesOfWebhooks(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("mail", nil)
	require.NotContains(t, s.get("jobs?payload=A-4711").text(), "bodies of webhooks", "no worker sends any")
	s.serve("webhook-delivery")
	for query, want := range map[string]bool{"payload=A-4711": true, "payload=x&task=webhook-delivery": true, "payload=x&task=mail": false, "error=x": false} {
		require.Equal(t, want, strings.Contains(s.get("jobs?"+query).text(), "does not see the bodies of webhooks"), query)
	}
}

// submitted returns the values that a browser sends for the filter form of a page.
func submitted(page answer) url.Values {
	_, form, _ := strings.Cut(page.body, `<form class="filter"`)
	form, _, _ = strings.Cut(form, "</form>")
	values := url.Values{}
	field := regexp.MustCompile(`<input [^>]*?name="([^"]+)"[^>]* value="([^"]+)"|<select name="([^"]+)">.*?value="([^"]+)" selected`)
	for _, m := range field.FindAllStringSubmatch(form, -1) {
		values.Add(m[1]+m[3], html.UnescapeString(m[2]+m[4]))
	}
	return values
}

func TestTheFilterFormKeepsEachConditionOfTheAddress(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, user := range []*dashboard.Options{ann(), nil} {
		s := newSite(t, user)
		for _, status := range []string{"pending", "failed"} {
			q := url.Values{}
			for _, c := range selection.Fields {
				q.Set(c.Param, "7")
				if _, isTime := c.In(new(rebase.Filter)).(*time.Time); isTime {
					q.Set(c.Param, "7d")
				}
			}
			q["id"] = []string{"7 8", "9"}
			q.Set("status", status)
			q.Set("meta", "a=b")
			q.Set("waits", "signal")
			if status == "pending" {
				q.Set("state", "ready")
			} else {
				q.Del("waits")
				q.Del("signal")
				q.Del("unreceived")
			}
			if user == nil {
				q.Del("payload")
				q.Del("fields")
			}
			page := s.get("jobs?" + q.Encode())
			require.Equal(t, http.StatusOK, page.code, page.text())
			q.Del("id") // a new search drops them
			require.Equal(t, q, submitted(page))
		}
	}
}

func TestWhiteSpaceAroundIDsAndWordsIsIgnoredButIsPartOfAName(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	id := harness.Itoa(s.Enqueue("mail", nil))
	for _, query := range []string{"id=+" + id + "%0D%0A", "id=" + id + "%0A999", "family=" + id + "%0A", "status=pending%0D%0A&state=+ready"} {
		require.Regexp(t, `^1 (\w+ )?job`, s.get("jobs?"+query).heading(), query)
	}
	for _, query := range []string{"parent=" + id + "+", "waits=signal%0A", "task=mail+", "lane=+"} {
		require.Regexp(t, `^No `, s.get("jobs?"+query).heading(), query)
	}
	require.Equal(t, http.StatusOK, s.get("job?id="+id+"%0D%0A").code)
	for _, query := range []string{"id=+", "parent=%0A", "status=+"} {
		require.Equal(t, http.StatusBadRequest, s.get("jobs?"+query).code, "%s must not select every job", query)
	}
}

func TestOnlyAListWithErrorsShortensItsKeys(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	id := s.dead("a", "boom", 1)[0]
	s.Enqueue("b", harness.Keyed("k"))
	require.Regexp(t, `(?s)<table class="flows errors">.*<td class="name key">`, s.get("jobs?task=a").body)
	require.Contains(t, s.get("jobs?task=b").body, `<table class="flows">`)
	require.NoError(t, s.Q.Retry(t.Context(), id))
	s.Claimed(id)
	require.Contains(t, s.get("jobs?status=running").body, `<table class="flows">`)
}

func TestASearchWithoutAResultNamesItsLikelyMistake(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	require.Contains(t, s.get("jobs?payload="+url.QueryEscape(`{id: 7}`)).text(), "The text is not a JSON object, so it cannot select jobs by their fields: line 1, column 2")
	require.Contains(t, s.get("jobs?key="+url.QueryEscape(`{"id": 7`)).text(), "The text is not a JSON object")
	require.Contains(t, s.get("jobs?payload="+url.QueryEscape(`say "hi"`)).text(), `after a backslash: say \"hi\"`)
	require.Contains(t, s.get("jobs?key=refused").links("error="), "jobs?error=refused")
}
