package dashboard_test

// The search by the fields of a payload.

import (
	"html"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
)

func (s *site) customers() {
	s.Exec(`insert into rebase.jobs (task, payload) values
		('mail', '{"customer": 7, "to": "ann"}'), ('mail', '{"customer": 70}'), ('mail', '{"for": {"customer": 7}}')`)
}

// search returns the list to which a search leads.
func (s *site) search(param, text string) answer {
	page := s.get("jobs?" + url.Values{param: {text}}.Encode())
	if page.location != "" {
		_, query, _ := strings.Cut(page.location, "?")
		return s.get("jobs?" + query)
	}
	return page
}

func TestAJSONObjectSelectsByFieldsAndAnyOtherTextIsSearched(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.customers()
	for _, param := range []string{"payload", "find", "fields"} {
		page := s.search(param, `{"customer":7}`)
		require.Equal(t, []string{"job?id=1"}, page.jobs(), param)
		require.Equal(t, `1 job whose payload has {"customer":7}`, page.heading(), param)
		require.Equal(t, url.Values{"fields": {`{"customer":7}`}}, submitted(page), param)
	}
	require.Equal(t, []string{"job?id=3", "job?id=2", "job?id=1"}, s.search("payload", `"customer": 7`).jobs())
	require.Equal(t, []string{"job?id=3", "job?id=2"}, s.search("payload", `{"customer": 7`).jobs())
	require.Contains(t, s.search("payload", `{"customer": "7"}`).text(), "types of the fields must be exact")

	s.Enqueue("mail", &rebase.EnqueueOptions{IdempotencyKey: `{"customer":7}`})
	require.Equal(t, []string{"job?id=4"}, s.search("find", `{"customer":7}`).jobs(), "a key can be JSON")

	for text, reason := range map[string]string{`{}`: "empty object", `{"customer": null}`: "is null"} {
		page := s.search("payload", text)
		require.Equal(t, http.StatusBadRequest, page.code, text)
		require.Contains(t, page.text(), reason)
		require.Equal(t, url.Values{"fields": {text}}, submitted(page))
	}
	require.Equal(t, http.StatusBadRequest, s.search("fields", `{"customer`).code)
}

func TestAnActionChangesTheJobsWithTheFields(t *testing.T) {
	t.Parallel()
	for _, of := range []url.Values{{"fields": {`{"customer": 7}`}}, {"fields": {`{"customer": 7}`}, "status": {"pending"}, "state": {"ready"}}} {
		s := newSite(t, ann())
		s.customers()
		path := "confirm?do=cancel&of=" + url.QueryEscape(of.Encode())
		if !of.Has("state") {
			require.Contains(t, html.UnescapeString(s.get(path).body), `--payload-fields '{"customer": 7}'`)
		}
		s.confirm(path)
		require.Equal(t, []int64{1}, s.Listed(rebase.Filter{Status: rebase.StatusCancelled}))
	}
}

// The database's answer would reveal the hidden values.
func TestOnlyAUserWhoSeesWholePayloadsSelectsByFields(t *testing.T) {
	t.Parallel()
	redacted := ann()
	redacted.Redact = func(j *rebase.Job) { j.Meta = nil }
	query := url.Values{"fields": {`{"customer": 7}`}}.Encode()
	for _, user := range []*dashboard.Options{redacted, nil} {
		s := newSite(t, user)
		s.customers()
		page := s.get("jobs?" + query)
		require.Equal(t, http.StatusBadRequest, page.code)
		require.Contains(t, page.text(), "you cannot select jobs by their fields")
		require.Empty(t, s.search("find", `{"customer": 7}`).jobs())
		require.GreaterOrEqual(t, s.get("confirm?do=cancel&of="+url.QueryEscape(query)).code, http.StatusBadRequest)
		if user != nil {
			require.Equal(t, []string{"job?id=3"}, s.search("payload", `{"customer": 7}`).jobs(), "the object is a text")
		}
	}
}
