package dashboard_test

// Each place at which a page shows a text that can be hidden, for each kind of user.

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/dashboard"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// A place is a page with texts that an operator sees. Those that begin with "hush-" are hidden from readers by default.
// Those that begin with "name-" are lanes and sequences, which only Redact hides.
type place struct {
	path  string
	texts []string
}

// places creates the jobs for each place.
func (s *site) places() []place {
	rejected := s.Enqueue("audit", nil)
	s.Exec(`insert into rebase.workers (id, host, tasks, lease, concurrency, limits) values ('w', 'h', '{mail,backfill,audit}', '5 min', 5,
		jsonb_build_object('mail', '{"lane_priorities": {"name-urgent": 5}}'::jsonb,
			`+schema.RejectedKeySQL+`, jsonb_build_array(jsonb_build_object('id', $1::bigint, 'task', 'audit', 'error', 'hush-rejection'))))`, rejected)
	s.Enqueue("mail", &rebase.EnqueueOptions{Lane: "name-urgent"})
	outranked := s.Enqueue("backfill", nil)

	paused := s.Enqueue("post", &rebase.EnqueueOptions{Lane: "name-lane"})
	for _, lane := range []string{"name-lane", "name-limit"} {
		require.NoError(s.t, s.Q.PauseLane(s.t.Context(), "post", lane))
	}
	sequence := s.EnqueueMany("post", 2, &rebase.EnqueueOptions{Sequence: "name-sequence"})
	s.Ended(sequence[0], rebase.StatusFailed)

	run := s.fired("bill")
	s.Ended(run, rebase.StatusFailed)
	s.Exec(`update rebase.jobs set last_error = 'hush-last', history = '[{"attempt": 1, "run": 1, "outcome": "failed", "error": "hush-first"},
		{"attempt": 2, "run": 2, "outcome": "dead", "error": "hush-last"}]' where id = $1`, run)

	flow := s.Enqueue("flow", nil)
	s.Once("flow", nil, func(ctx context.Context, job *rebase.Job) error {
		refuse := func(context.Context) (any, error) { return nil, errors.New("hush-try") }
		if _, _, err := rebase.Try(ctx, job, "deposit", refuse, &rebase.TryOptions{MaxAttempts: 1}); err != nil {
			return err
		}
		return awaiting("ask", "hush-value", "approved")(ctx, job)
	})
	require.NoError(s.t, rebase.Signal[string]("other").Send(s.t.Context(), s.Q, flow, "hush-signal"))

	purchase, _, charge := s.Nested(func(context.Context, *rebase.Job) error { return errors.New("hush-grandchild") })
	waiter := s.Enqueue("post", &rebase.EnqueueOptions{Children: []rebase.Item{{Task: "post", Options: &rebase.EnqueueOptions{Lane: "name-lane"}}}})

	return []place{
		{path: jobPath(purchase), texts: []string{"last error: hush-grandchild", "job " + harness.Itoa(charge) + ", retrying hush-grandchild"}},
		{path: jobPath(waiter), texts: []string{`lane "name-lane" is paused`}},
		{path: "", texts: []string{"hush-rejection"}},
		{path: jobPath(rejected), texts: []string{"hush-rejection"}},
		{path: jobPath(run), texts: []string{"hush-first", "hush-last"}},
		{path: "schedule?schedule=bill", texts: []string{"hush-last"}},
		{path: jobPath(flow), texts: []string{`Checkpoint"hush-value"`, `is done "hush-value"`, "try 1 hush-try", "hush-signal"}},
		{path: jobPath(outranked), texts: []string{`lane "name-urgent"`}},
		{path: jobPath(paused), texts: []string{`ane "name-lane" is paused`}},
		{path: jobPath(sequence[1]), texts: []string{`sequence "name-sequence"`}},
		{path: "task?task=post", texts: []string{"name-lane 2", "name-limit", "name-sequence job"}},
	}
}

func redactTexts(j *rebase.Job) {
	j.Lane = ""
	j.Sequence = ""
	j.LastError = ""
	for i := range j.History {
		j.History[i].Error = ""
	}
}

func TestEachPlaceShowsItsTextOnlyToUsersWhoMaySeeIt(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	operator := newSite(t, ann())
	users := map[string]struct {
		opts   *dashboard.Options
		hidden string
	}{
		"a reader":             {nil, `hush-\w+`},
		"a reader with Redact": {&dashboard.Options{Redact: redactTexts}, `(hush|name)-\w+`},
		"a reader with a Redact that removes nothing": {&dashboard.Options{Redact: func(*rebase.Job) {}}, `hush-\w+`},
		"an operator with Redact":                     {&dashboard.Options{Redact: redactTexts, Operator: ann().Operator}, `(hush|name)-\w+`},
	}
	for _, p := range operator.places() {
		whole := operator.get(p.path).text()
		for _, text := range p.texts {
			require.Contains(t, whole, text, p.path)
		}
		for name, user := range users {
			a := siteOn(t, operator.Rig, user.opts).get(p.path)
			require.Equal(t, http.StatusOK, a.code, "%q for %s", p.path, name)
			require.Empty(t, regexp.MustCompile(user.hidden).FindAllString(a.body, -1), "%q for %s", p.path, name)
		}
	}
}

func TestRedactRevealsNothingThatTheDefaultHides(t *testing.T) {
	t.Parallel()
	redact := func(j *rebase.Job) { j.Payload = nil }
	operator := redacting(t, redact)
	path := jobPath(operator.dead("mail", "no such mailbox", 1)[0])
	require.Contains(t, operator.get(path).text(), "no such mailbox")
	reader := siteOn(t, operator.Rig, &dashboard.Options{Redact: redact})
	for _, path := range []string{path, "", "dead", "jobs?status=failed"} {
		require.NotContains(t, reader.get(path).text(), "no such mailbox", path)
	}
}

// Redact may decide by a field that readers do not see whether to hide one that they do see.
func TestAReaderSeesNothingThatRedactHidesFromOperators(t *testing.T) {
	t.Parallel()
	for name, isPersonal := range map[string]func(*rebase.Job) bool{
		"Meta":    func(j *rebase.Job) bool { return j.Meta["personal"] == "yes" },
		"payload": func(j *rebase.Job) bool { return strings.Contains(string(j.Payload), "personal") },
		"error":   func(j *rebase.Job) bool { return j.LastError == "personal" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			redact := func(j *rebase.Job) {
				if isPersonal(j) {
					j.IdempotencyKey = ""
				}
			}
			reader := newSite(t, &dashboard.Options{Redact: redact})
			opts := &rebase.EnqueueOptions{IdempotencyKey: "hush-key", Meta: map[string]string{"personal": "yes"}}
			job, err := reader.Q.Enqueue(t.Context(), "mail", "personal", opts)
			require.NoError(t, err)
			reader.Exec(`update rebase.jobs set last_error = 'personal'`)
			for _, path := range []string{jobPath(job.ID), "jobs?task=mail"} {
				require.Contains(t, siteOn(t, reader.Rig, nil).get(path).text(), "hush-key", path)
				require.NotRegexp(t, "hush-key|personal", reader.get(path).body, path)
			}
		})
	}
}

func TestTheFormForLimitsDoesNotConfirmAHiddenLane(t *testing.T) {
	t.Parallel()
	s := redacting(t, redactTexts)
	require.NoError(t, s.Q.SetLimits(t.Context(), rebase.Limits{Task: "mail", Lane: "guessed", Slots: 731}))
	const path, filled = "task?task=mail&lane=guessed", `value="731"`
	require.Contains(t, siteOn(t, s.Rig, ann()).get(path).body, filled)
	require.NotContains(t, s.get(path).body, filled)
}

func TestACopyGetsNeitherAHiddenTextNorItsMask(t *testing.T) {
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) {
		j.Sequence = strings.ReplaceAll(j.Sequence, "hush", "****")
		for name, value := range j.Meta {
			j.Meta[name] = strings.ReplaceAll(value, "hush", "****") // in place
		}
	})
	id := s.Enqueue("mail", &rebase.EnqueueOptions{Sequence: "hush", Meta: map[string]string{"card": "hush", "to": "bob"}})
	s.post("copy?do=copy&id="+harness.Itoa(id), url.Values{"payload": {"1"}})
	copied := s.Job(id + 1)
	require.Empty(t, copied.Sequence)
	require.Equal(t, map[string]string{"to": "bob"}, copied.Meta)
}

func TestQuestionsAndFormsDoNotNameAHiddenTask(t *testing.T) {
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) { j.Task = "****" })
	id := s.Enqueue("hush", nil)
	s.Claimed(id)
	number := harness.Itoa(id)
	require.Equal(t, "Restart job "+number+" of ****?", s.get("confirm?do=restart&id="+number).heading())
	require.Equal(t, "Mark job "+number+" of **** as succeeded?", s.get("confirm?do=mark&id="+number).heading())
	require.Contains(t, s.get("copy?id="+number).text(), "the task of this job is hidden")
}

func TestRedactHidesWhyTheMarkOfAnInterruptedJobFailed(t *testing.T) {
	t.Parallel()
	redacted := redacting(t, redactTexts)
	redacted.Refuse("status = 'succeeded'")
	for s, cause := range map[*site]string{siteOn(t, redacted.Rig, ann()): "refused by a trigger", redacted: "an error that you may not see"} {
		id := s.Enqueue("a", nil)
		s.Claimed(id)
		require.Regexp(t, "was interrupted.*The cause: .*"+cause, s.post("job?do=mark&force=1&id="+harness.Itoa(id), nil).text())
	}
}

// A missing entry of Meta is not an entry with an empty value.
func TestASearchDoesNotFindHiddenMetaWithoutAValue(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", &rebase.EnqueueOptions{Meta: map[string]string{"bankrupt": ""}})
	s.Enqueue("a", nil)
	const search = "jobs?meta=bankrupt%3D"
	require.Equal(t, []string{jobPath(1)}, s.get(search).jobs())
	require.Empty(t, siteOn(t, s.Rig, nil).get(search).jobs())
}
