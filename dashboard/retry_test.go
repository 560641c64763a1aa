package dashboard_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/test/harness"
)

// versions adds finished jobs with one key.
func (s *site) versions(statuses ...rebase.Status) {
	for _, status := range statuses {
		s.Ended(s.Enqueue("a", harness.Keyed("k")), status)
	}
}

func TestARedriveCountsAndRunsOnlyTheNewestJobOfAKey(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.versions(rebase.StatusFailed, rebase.StatusFailed, rebase.StatusCancelled)
	const preview = "confirm?do=redrive&id=1+2+3"
	require.Equal(t, "Redrive job 3 of a?", s.get(preview).heading())
	require.Contains(t, s.get(preview).text(), "For jobs 1, 2: a newer job has the key")
	require.Contains(t, s.confirm(preview).text(), "1 job was redriven.")
	require.Equal(t, rebase.StatusPending, s.Status(3))
	require.Contains(t, s.post("job?do=retry&id=2", nil).text(), "For job 2: a newer job")
	require.NotContains(t, s.get(preview).body, `method="post"`)

	s.dead("b", "boom", 12)
	require.Equal(t, "Redrive 12 dead letters?", s.get("confirm?do=redrive&of=status%3Dfailed").heading())
}

func TestAButtonAsksBeforeItRunsAnOldPayloadAfterANewerOne(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.versions(rebase.StatusFailed, rebase.StatusSucceeded)
	question := s.post("job?do=retry&id=1", nil)
	require.Contains(t, question.text(), "can overwrite newer data: job 1")
	require.Equal(t, rebase.StatusFailed, s.Status(1))
	s.post(question.links("do=")[0], nil)
	require.Equal(t, rebase.StatusPending, s.Status(1))
}

func TestARedriveLeavesAnOldPayloadEvenIfTheNewerOneSucceedsAfterThePreview(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.versions(rebase.StatusFailed)
	const preview = "confirm?do=redrive&of=task%3Da"
	question := s.get(preview)
	s.versions(rebase.StatusSucceeded)
	s.send(s.form(question, "Redrive", nil))
	require.Equal(t, rebase.StatusFailed, s.Status(1))
	require.Contains(t, s.get(preview).text(), "leaves out 1 job, because a newer job with the same key has succeeded")
}

func TestADeletionAndItsPreviewLeaveTheSuccessThatSupersedesADeadLetter(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.versions(rebase.StatusFailed, rebase.StatusSucceeded, rebase.StatusSucceeded)
	const preview = "confirm?do=delete&of=status%3Dsucceeded"
	require.Contains(t, s.get(preview).text(), "leaves out 1 job whose success keeps a redrive")
	require.Contains(t, s.confirm(preview).text(), "1 job was deleted")
	require.Equal(t, 2, s.Count(`id in (1, 3)`))
}

func TestARedriveCountsExpiredDeadLettersApartAndARetryAsksBeforeItRemovesTheExpiry(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	for range 3 {
		s.Ended(s.Enqueue("a", &rebase.EnqueueOptions{ExpiresIn: time.Hour}), rebase.StatusFailed)
	}
	s.Exec(`update rebase.jobs set expires_at = now() where id = 1`)
	require.Contains(t, s.get("").text(), "A redrive leaves out 1 job whose expiry has passed")
	const preview = "confirm?do=redrive&of=status%3Dfailed"
	require.Equal(t, "Redrive 2 dead letters?", s.get(preview).heading())
	require.Contains(t, s.get(preview).text(), "leaves out 1 job whose expiry has passed")
	s.confirm(preview)
	require.Equal(t, 2, s.Count(`status = 'pending' and expires_at > now()`))
	require.Contains(t, s.get("").text(), "All these jobs have expired, so a redrive leaves them")

	question := s.post("job?do=retry&id=1", nil)
	require.Contains(t, question.text(), "removes the expiry of job 1")
	require.Equal(t, rebase.StatusFailed, s.Status(1))
	s.post(question.links("do=")[0], nil)
	require.Nil(t, s.Job(1).ExpiresAt)
}

func TestOnlyASequenceGetsTheAdviceToDeleteTheNewerJob(t *testing.T) {
	t.Parallel()
	for sequence, advice := range map[string]string{"": "delete the older job", "s": "delete the job that has the key"} {
		s := newSite(t, ann())
		options := &rebase.EnqueueOptions{IdempotencyKey: "k", Sequence: sequence}
		s.Ended(s.Enqueue("a", options), rebase.StatusFailed)
		s.Enqueue("a", options)
		require.Contains(t, s.post("job?do=retry&id=1", nil).text(), advice)
		require.Contains(t, s.get("confirm?do=redrive&of=status%3Dfailed").text(), advice)
	}
}

func TestThePageAfterARedriveWarnsIfThereWasNoTimeToCompareTheKeys(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.versions(rebase.StatusFailed, rebase.StatusFailed)
	const redrive, warning = "confirm?do=redrive&of=status%3Dfailed", "jobs with one key may run out of order"
	require.NotContains(t, s.post(redrive, nil).text(), warning)

	s.Ended(2, rebase.StatusFailed)
	pool, _ := bridge.Queue(s.Q)
	ctx := pool.ReadWith(t.Context(), func(_ context.Context, statements ...pg.Statement) error {
		if strings.Contains(statements[len(statements)-1].SQL, "as holder") {
			return context.DeadlineExceeded
		}
		return pool.Read(t.Context(), statements...)
	})
	next := s.do(harness.Press(ctx, prefix+redrive, url.Values{"counted": {"1 2"}})).location
	page := s.do(httptest.NewRequest(http.MethodGet, next, nil)).text()
	require.Contains(t, page, "1 job was redriven")
	require.Contains(t, page, warning)
}

// The forms are sent without their time, so only the status of the job can refuse them.
func TestTheButtonsOfADeadLetterRunNoSuccessAgain(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	formCases()["repair from the task"].prepare(s)
	forms := []form{s.form(s.get("job?id=1"), "Run again", nil), s.form(s.get("task?task=a"), "Run again", nil)}
	s.Ended(1, rebase.StatusSucceeded)
	for _, f := range forms {
		require.Equal(t, "Nothing was changed: the job is succeeded", s.post(f.address, nil).heading(), f.address)
	}
}

func TestThePreviewOfAnotherActionOnADeadLetterHasItsOwnCommand(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.dead("a", "boom", 1)
	require.Contains(t, s.get("confirm?do=delete&id=1").text(), "rebase delete 1")
}
