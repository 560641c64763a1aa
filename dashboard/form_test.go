package dashboard_test

// Refused forms, and forms on pages that reload themselves.

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

var markedField = regexp.MustCompile(`<label>([^<]*)<bdi id="fault"[^>]*>([^<]*)</bdi><\w+ name="(\w+)"[^>]* aria-invalid="true" aria-describedby="fault" autofocus>`)

// fault returns the name of the field that has an error, with its label and its error.
func (a answer) fault() string {
	m := markedField.FindStringSubmatch(a.body)
	if m == nil {
		return ""
	}
	return html.UnescapeString(m[3] + ": " + m[1] + m[2])
}

func TestARefusedFormKeepsItsInputAndMarksItsField(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, c := range []struct {
		form  string
		typed url.Values
		fault string
	}{
		{"copy", url.Values{"payload": {"{\n  “to”: 1}"}}, "^payload: Payload .*line 2, column 3 has “, a typographic"},
		{"forget a step", url.Values{"payload": {"4711"}, "start": {"yesterday"}, "lane": {"acme"}}, `^start: Earliest start.*"yesterday" is not a time`},
		{"send an awaited signal", url.Values{"value": {"yes"}}, "^value: Value of the signal “go” .*line 1, column 1"},
		{"send another signal", url.Values{"signal": {"stop"}, "value": {"{"}}, "^value: Value .*ends too early"},
		{"send another signal", url.Values{"signal": {strings.Repeat("x", 300)}, "value": {"4711"}}, "^signal: Name "},
		{"set limits", url.Values{"lane": {"acme"}, "slots": {"7"}, "jobs": {"1,000"}, "per": {"day"}, "reason": {"slow"}}, "^jobs: Jobs started enter a number"},
		{"set limits", url.Values{"jobs": {"99999999999"}}, "^jobs: Jobs started "},
		{"set limits", url.Values{"slots": {"0"}}, "^slots: Slots .*above zero"},
		{"set limits", url.Values{"lane": {"acme "}}, "^lane: Lane .* blank"},
	} {
		s, _ := hookSite(t)
		button := formCases()[c.form]
		button.prepare(s)
		before := s.everything()
		a := s.send(s.form(s.get(button.page), button.button, c.typed))
		require.Equal(t, http.StatusBadRequest, a.code, c.form)
		require.Regexp(t, c.fault, a.fault(), c.form)
		for name := range c.typed {
			text := regexp.QuoteMeta(c.typed.Get(name))
			require.Regexp(t, `name="`+name+`"( value="`+text+`"|[^>]*>`+text+`</textarea>|.*<option selected>`+text+`<)`, html.UnescapeString(a.body))
		}
		require.NotRegexp(t, `role="alert"|Your input|<details>\s*<summary>Se`, a.body, c.form)
		require.Equal(t, before, s.everything())

		s.send(s.form(a, button.button, button.typed))
		require.NotEqual(t, before, s.everything(), "the corrected form of %s acts", c.form)
	}
}

func TestInputIsShownAlthoughItsFormIsGone(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for form, field := range map[string]string{"forget a step": "payload", "send an awaited signal": "value", "mark": "reason"} {
		for _, end := range []string{`update rebase.jobs set status = 'succeeded', dead = false, finished_at = now(), updated_at = now()`, `delete from rebase.jobs`} {
			s := newSite(t, ann())
			button := formCases()[form]
			button.prepare(s)
			f := s.form(s.get(button.page), button.button, url.Values{field: {`"my work"`}})
			s.Exec(end)
			a := s.send(f)
			require.Regexp(t, `(the job has changed|It does not exist).* Your input \w+"my work"`, a.text(), form)
			require.Equal(t, 1, strings.Count(a.text(), "my work"), form)
		}
	}
}

func TestARefusedEditDoesNotBringBackAPayloadThatTheOperatorHasNotTouched(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	id := harness.One(t)(s.Q.Enqueue(t.Context(), "a", "old", nil))
	f := s.form(s.get("edit?id=1"), "Save", url.Values{"payload": {`"old"`}, "start": {"in 1h"}})
	require.NoError(t, s.Q.Edit(t.Context(), id, rebase.Edit{Payload: 4711}))
	require.Regexp(t, `(?s)the job has changed.*>4711</textarea>.*value="in 1h"`, s.send(f).body)
}

func TestARefusedFilterOrSelectionStaysOnItsList(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.dead("a", "boom", 2)
	a := s.get("jobs?task=a&after=yesterday")
	require.Regexp(t, `^after: Created after "yesterday" is not a time`, a.fault())
	require.Equal(t, url.Values{"task": {"a"}, "after": {"yesterday"}}, submitted(a))
	require.Regexp(t, `^meta: Meta want`, s.get("jobs?meta=acme").fault())

	a = s.get("confirm?do=delete&which=picked&of=task%3Da")
	require.Equal(t, http.StatusBadRequest, a.code)
	require.Equal(t, "2 jobs of a, newest first", a.heading())
	require.Regexp(t, `(?s)id="fault"[^>]*>no job is selected.*value="picked" checked aria-invalid`, a.body)

	a = s.get("confirm?do=delete&which=all&of=&id=2")
	require.Regexp(t, `(?s)Select job 2" checked>.*Select job 1">.*has no condition.*value="all" checked aria-invalid`, a.body)
}

func TestAPageThatReloadsItselfHasNoFieldThatAReloadWouldErase(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	field := regexp.MustCompile(`<textarea|<select|<input (name|type="[^h])`)
	s := newSite(t, ann())
	formCases()["send an awaited signal"].prepare(s)
	for path := range s.crawl() {
		path = strings.TrimPrefix(path, prefix)
		address, err := url.Parse(path)
		require.NoError(t, err)
		address.RawQuery += "&every=5"
		if a := s.get(address.String()); a.refresh != "" {
			require.Empty(t, field.FindString(a.body), path)
		}
	}
	a := s.get("job?id=1&every=5")
	require.Equal(t, "5", a.refresh)
	require.Contains(t, a.body, `<a href="job?every=0&amp;id=1#journal">Stop the refresh to send a signal`)
}

func TestARefusedEditKeepsItsTickedSteps(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	formCases()["forget a step"].prepare(s)
	a := s.send(s.form(s.get("edit?id=1"), "Save", url.Values{"forget": {"charge"}, "start": {"soon"}}))
	require.Contains(t, a.body, `name="forget" value="charge" checked`)
}
