package dashboard_test

// Editing a job, marking it as succeeded, and forms that cannot be read.

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// declined makes job 1, a dead letter with a step, and job 2 behind it.
func (s *site) declined() {
	for range 2 {
		_, err := s.Q.Enqueue(s.t.Context(), "pay", map[string]string{"kind": "card", "to": "hush"}, &rebase.EnqueueOptions{Sequence: "s"})
		require.NoError(s.t, err)
	}
	s.Once("pay", nil, func(ctx context.Context, job *rebase.Job) error {
		_, err := rebase.Step(ctx, job, "quote & \u202e", func(context.Context) (string, error) { return "hush", nil })
		return rebase.Permanent(errors.Join(err, errors.New("4242 declined")))
	})
}

func (s *site) editAction() string { return s.get("edit?id=1").links("do=edit")[0] }

func TestAnOperatorEditsADeadLetterAndMarksIt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.declined()
	require.NotEmpty(t, s.get(jobPath(1)).links("edit?id=1"))
	action := s.editAction()
	a := s.post(action, url.Values{"payload": {`{"typed":`}, "forget": {url.QueryEscape("quote & \u202e")}})
	require.Equal(t, http.StatusBadRequest, a.code)
	require.Regexp(t, `(?s)it is not JSON.*typed.* checked>`, a.body)

	a = s.post(action, url.Values{"payload": {`{"n": 1}`}, "forget": {url.QueryEscape("quote & \u202e")}})
	require.Regexp(t, `(?s)The job was edited.*edited changed the payload; forgot the steps: quote`, a.text())
	require.JSONEq(t, `{"n": 1}`, string(s.Job(1).Payload))
	require.Empty(t, s.Explain(1).Steps)
	require.Equal(t, rebase.StatusFailed, s.status(1))

	question := s.get(s.get(jobPath(2)).links("do=mark&id=1")[0])
	require.Equal(t, "Mark job 1 of pay as succeeded?", question.heading())
	a = s.post(question.links("do=mark")[0], url.Values{"reason": {"paid by hand"}})
	require.Regexp(t, `Job 1 was marked as succeeded .*: marked by ann: paid by hand`, a.heading()+" "+a.why())
	require.NotContains(t, a.text(), "attempt 1 succeeded")
	require.Contains(t, a.text(), "The job was marked as succeeded.")
	require.Equal(t, 1, s.Once("pay", nil, harness.Succeed))
	require.Contains(t, s.post("job?do=mark&id=2", nil).text(), "The job had already run and succeeded")
	require.Equal(t, http.StatusConflict, s.get("edit?id=1").code)
}

func TestAnOldFormDoesNotOverwriteANewerPayload(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.declined()
	action := s.editAction()
	require.NoError(t, s.Q.Edit(t.Context(), 1, rebase.Edit{Payload: 7}))
	a := s.post(action, url.Values{"payload": {"8"}})
	require.Contains(t, a.text(), "the job has changed since you opened the page")
	require.Contains(t, a.text(), "The job as it is now 7 ")
	untouched := "{\r\n  \"to\": \"hush\",\r\n  \"kind\": \"card\"\r\n}"
	require.Equal(t, http.StatusOK, s.post(action, url.Values{"payload": {untouched}, "forget": {url.QueryEscape("quote & \u202e")}}).code)
	require.JSONEq(t, "7", string(s.Job(1).Payload))

	s.post(a.links("do=edit")[0], url.Values{"payload": {"8"}})
	require.JSONEq(t, "8", string(s.Job(1).Payload))
}

func TestAnEditNeitherRevealsNorOverwritesWhatRedactHides(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) {
		copy(j.Payload, bytes.ReplaceAll(j.Payload, []byte("hush"), []byte("****")))
		for i := range j.History {
			j.History[i].Error = strings.ReplaceAll(j.History[i].Error, "hush", "****")
		}
	})
	s.declined()
	stored := s.Job(1).Payload
	form := s.get("edit?id=1")
	require.NotContains(t, form.body, "<textarea")
	refused := s.post(s.editAction(), url.Values{"payload": {"1"}})
	require.Equal(t, http.StatusBadRequest, refused.code)
	edited := s.post(s.editAction(), url.Values{"forget": {url.QueryEscape("quote & \u202e")}})
	require.Contains(t, edited.text(), "The job was edited")
	require.Equal(t, stored, s.Job(1).Payload)
	marked := s.post("job?do=mark&id=1", url.Values{"reason": {"paid to hush"}})
	require.NotContains(t, form.body+refused.body+edited.body+marked.body, "hush")

	s = redacting(t, func(j *rebase.Job) {
		if bytes.Contains(j.Payload, []byte("card")) {
			j.LastError = "hidden"
			j.History = nil
		}
	})
	s.declined()
	require.Contains(t, s.post(s.editAction(), url.Values{"payload": {`"cash"`}}).text(), "which other parts of the job are hidden")
	a := s.post(s.editAction(), url.Values{"payload": {`"card"`}})
	require.Contains(t, a.text(), "The job was edited")
	require.NotContains(t, a.body, "4242")
}

func TestAnOperatorMovesAJobInTimeAndBetweenLanes(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("pay", &rebase.EnqueueOptions{Lane: "a"})
	old := s.editAction()
	for _, start := range []string{"soon", "0001-01-01", "in 20000w"} {
		require.Regexp(t, `(?s)is not a time.*value="`+start+`".*value="b"`, s.post(old, url.Values{"start": {start}, "lane": {"b"}}).body)
	}
	s.post(old, url.Values{"start": {"in 2h"}, "lane": {"b"}})
	require.Equal(t, 1, s.Count(`lane = 'b' and run_at > now() + interval '1 hour'`))
	s.post(old, url.Values{"start": {"2100-03-01 12:00"}, "lane": {"a"}})
	require.Equal(t, "b", s.Job(1).Lane, "the field of the old form is untouched")
	s.post(s.editAction(), url.Values{"start": {""}, "lane": {""}})
	require.Equal(t, 1, s.Count(`lane = '' and run_at = '2100-03-01 12:00Z'`))
	s.post(s.editAction(), url.Values{"start": {"now"}})
	require.Equal(t, 1, s.Once("pay", nil, harness.Succeed))
}

func TestAnEditOfTheLaneRevealsNothingThatRedactHides(t *testing.T) {
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) {
		j.Lane = strings.ReplaceAll(j.Lane, "hush", "****")
		if j.Lane == "clinic" {
			j.Payload = nil
		}
	})
	for lane, fault := range map[string]string{"hush": "it cannot be edited here", "a\u202e": "it cannot be edited here", "clinic": "which other parts"} {
		id := s.Enqueue("pay", &rebase.EnqueueOptions{Lane: lane})
		a := s.post("edit?do=edit&id="+harness.Itoa(id), url.Values{"lane": {"open"}})
		require.Contains(t, a.text(), fault)
		require.NotContains(t, a.body, "hush")
		require.Equal(t, lane, s.Job(id).Lane)
	}
}

func TestAReaderCannotRepair(t *testing.T) {
	t.Parallel()
	s := newSite(t, nil)
	s.declined()
	for _, a := range []answer{s.get("edit?id=1"), s.get("confirm?do=mark&id=1"), s.post("edit?do=edit&id=1", nil), s.post("job?do=mark&id=1", nil)} {
		require.Equal(t, http.StatusForbidden, a.code)
	}
}

func TestAFormThatCannotBeReadSendsNoSignal(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", &rebase.EnqueueOptions{Delay: time.Hour})
	const form = "application/x-www-form-urlencoded"
	for _, c := range []struct{ contentType, body string }{
		{form, "value=" + strings.Repeat("1", 11<<20)}, {form, "a=1&value=%zz"}, {"application/json", `{"value": 1}`}, {"multipart/form-data; boundary=x", "1"},
	} {
		r := httptest.NewRequest(http.MethodPost, prefix+"job?do=signal&id=1&signal=go", strings.NewReader(c.body))
		r.Header.Set("Content-Type", c.contentType)
		require.Equal(t, http.StatusBadRequest, s.do(r).code, c.contentType)
	}
	require.Empty(t, s.Explain(1).Signals)
}

func TestThePageAfterARedriveNamesTheJobsThatStayed(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Ended(s.Enqueue("a", harness.Keyed("k")), rebase.StatusFailed)
	s.dead("a", "boom", 1)
	f := s.form(s.get("confirm?do=redrive&from=dead&id=1+2"), "Redrive 2 jobs", nil)
	s.Enqueue("a", harness.Keyed("k"))
	a := s.send(f)
	require.Contains(t, a.text(), "1 job was redriven. The action had to skip 1 job. Close skipped Job 1: job 3 has its idempotency key. See job 3")
	require.NotContains(t, a.text(), "failed again")
}

func TestAFormThatIsTooLongIsReadOnlyUpToTheLimitThatItsErrorNames(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", &rebase.EnqueueOptions{Delay: time.Hour})
	form := strings.NewReader(strings.Repeat("1", 11<<20))
	r := httptest.NewRequest(http.MethodPost, prefix+"job?do=signal&id=1&signal=go", form)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	require.Contains(t, s.do(r).body, "10 MiB")
	require.Equal(t, 1<<20-1, form.Len())
}

// Most of the large payload is one string. With the race detector, half a million numbers can use up the time of an action.
func TestAPayloadOfTheMaximumSizeCanBeCopied(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	for _, limit := range []int{1000, 1 << 20} {
		s := siteOn(t, harness.NewRigWith(t, pgtest.New(t), &rebase.Options{MaxPayload: limit}), ann())
		open := strings.Repeat("[", 10) + "\"\u200b"
		end := `"` + strings.Repeat(",1", 480) + strings.Repeat("]", 10)
		raw := open + strings.Repeat("x", limit-len(open+end)) + end
		id := harness.Itoa(harness.One(t)(s.Q.Enqueue(t.Context(), "import", json.RawMessage(raw), nil)))
		page := httptest.NewRecorder()
		s.ServeHTTP(page, httptest.NewRequest(http.MethodGet, prefix+"copy?id="+id, nil))
		_, text, _ := strings.Cut(page.Body.String(), "<textarea")
		_, text, _ = strings.Cut(text, ">")
		text, _, _ = strings.Cut(text, "</textarea>")
		typed := strings.ReplaceAll(html.UnescapeString(text), "\n", "\r\n")
		indented := strings.Contains(typed, "\n  ")
		require.Equal(t, limit == 1000, indented, "indentation can make a large payload exceed the limit of a form")
		require.Equal(t, http.StatusOK, s.post("copy?do=copy&id="+id, url.Values{"payload": {typed}}).code, limit)
		require.Equal(t, 2, s.Count(`payload = (select payload from rebase.jobs where id = `+id+`)`))
	}
}

func TestAnEditThatATriggerBreaksBlamesTheTriggerAndLeadsBackToTheJob(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	id := harness.Itoa(s.Enqueue("mail", nil))
	s.Exec(`create function audit() returns trigger language plpgsql as 'begin perform from public.activity_log; return null; end';
		create trigger audit after update on rebase.jobs for each statement execute function audit()`)
	page := s.post("edit?do=edit&id="+id, url.Values{"start": {"1h"}})
	require.Contains(t, page.body, `href="job?id=`+id+`"`)
	require.Contains(t, page.text(), "Nothing was changed: the database has rejected the action")
}
