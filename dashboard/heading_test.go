package dashboard_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// lead returns the heading of a job with the lines below it.
func (a answer) lead() string {
	_, rest, _ := strings.Cut(a.body, "<h1>")
	lead, _, _ := strings.Cut(rest, "</div>")
	return answer{body: lead}.text()
}

func TestTheHeadingOfAJobHasItsKeyAndItsNoteUnlessTheyAreHidden(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	path := jobPath(s.Enqueue("order", harness.Keyed("<i>order-17</i>")))
	s.Once("order", nil, func(_ context.Context, job *rebase.Job) error {
		job.SetProgress(1, 2, "<i>sent to Bob</i>")
		return nil
	})
	require.Contains(t, s.get(path).lead(), "Key <i>order-17</i> Latest note <i>sent to Bob</i>")
	require.NotRegexp(t, "Key|note", s.get(jobPath(s.Enqueue("plain", nil))).lead())

	reader := siteOn(t, s.Rig, nil).get(path)
	require.Contains(t, reader.lead(), "order-17")
	require.NotContains(t, reader.body, "Bob")

	opts := ann()
	opts.Redact = func(j *rebase.Job) {
		j.IdempotencyKey = ""
		j.Progress.Note = "sent"
	}
	redacted := siteOn(t, s.Rig, opts).get(path)
	require.Contains(t, redacted.lead(), "Latest note sent")
	require.NotRegexp(t, "order-17|Bob", redacted.body)
}

func TestTheHeadingOfAWaitingJobNamesTheCallThatCouldNotBegin(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	path := jobPath(s.Enqueue("order", nil))
	s.Once("order", nil, func(ctx context.Context, job *rebase.Job) error {
		_, _, err := rebase.Signal[int]("paid").Await(ctx, job, time.Hour)
		var branch sync.WaitGroup
		branch.Go(func() { _, _, _ = rebase.Signal[int]("packed").Await(ctx, job, time.Hour) })
		branch.Wait()
		return err
	})
	require.Regexp(t, "Last error .*packed", s.get(path).lead())
	require.Equal(t, 1, strings.Count(s.get(path).lead(), "packed"))
	require.NotContains(t, siteOn(t, s.Rig, nil).get(path).body, "packed", "a reader sees no errors")

	retried := jobPath(s.Enqueue("mail", nil))
	s.Once("mail", &rebase.WorkerOptions{Backoff: harness.At(time.Hour)}, func(context.Context, *rebase.Job) error { return harness.ErrBoom })
	require.Equal(t, 1, strings.Count(s.get(retried).lead(), "boom"), "the explanation has it")
}
