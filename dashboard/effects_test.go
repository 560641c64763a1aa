package dashboard_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/harness"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// entangled returns a site with the operator's role, and the owner's rig. Job 1 is running, and jobs 2 to 12 follow in its sequence.
// Job 13 waits for it with After, and a task subscribes to cancellations.
func entangled(t *testing.T) (*site, *harness.Rig) {
	r := harness.NewRig(t)
	r.Exec(`insert into rebase.subscriptions (topic, task) values ('cancelled:book', '<undo>')`)
	r.EnqueueMany("book", 12, &rebase.EnqueueOptions{Sequence: "s"})
	r.Enqueue("report", &rebase.EnqueueOptions{After: []int64{1}})
	r.Once("other", nil, harness.Succeed)
	r.Claimed(1)
	return siteOn(t, harness.NewRigOn(t, harness.PoolAs(t, r.Pool, "operator")), ann()), r
}

func TestARestartAffectsNoOtherJob(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s, r := entangled(t)
	require.Regexp(t, `attempt \d was restarted`, s.confirm("confirm?do=restart&id=1").text())
	r.Once("other", nil, harness.Succeed)
	require.Equal(t, 13, r.Jobs())
	require.Equal(t, 13, r.Count(`status = 'pending'`))
	require.True(t, r.Job(2).Parked())
}

func TestQuestionsNameTheJobsThatAnActionStartsOrCancels(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s, r := entangled(t)
	require.Regexp(t, `This also cancels 1 job .*: 13\..*comes next: 2\..*enqueues 1 job of task "<undo>"`, s.get("confirm?do=cancel&id=1").text())
	require.Regexp(t, `comes next: 2\..*After then ends: 13\.`, s.get("confirm?do=mark&id=1").text())
	require.Contains(t, s.get("confirm?do=cancel&of=task%3Dbook").text(), "This enqueues 12 jobs")

	require.NoError(t, r.Q.Restart(t.Context(), 1, 0))
	text := s.get("confirm?do=delete&of=sequence%3Ds").text()
	require.Contains(t, text, "“Only the first 10” starts 1 job whose turn in a sequence comes next: 11.")
	require.NotRegexp(t, "This starts|enqueues", text)
}

func TestARunningJobIsMarkedOnlyAfterAQuestionThatAnnouncesTheInterruption(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s, _ := entangled(t)
	require.Equal(t, http.StatusConflict, s.post("job?do=mark&id=1", nil).code)
	require.Contains(t, s.confirm(s.get(jobPath(1)).links("do=mark")[0]).text(), "The job was marked as succeeded.")
	require.Equal(t, rebase.StatusSucceeded, s.status(1))

	s, r := entangled(t)
	r.Exec(`alter table rebase.jobs add check (status <> 'succeeded')`)
	require.Contains(t, s.post("job?do=mark&id=1&force=1", nil).text(), "it is pending, and runs again in an hour")
	require.Equal(t, rebase.StatusPending, s.status(1))
}

func TestADeletionNamesAndLeavesAChildThatItsParentNeeds(t *testing.T) {
	t.Parallel()
	r := harness.NewRig(t)
	r.Enqueue("report", harness.Above(rebase.Item{Task: "part"}))
	r.Ended(2, rebase.StatusSucceeded)
	s := siteOn(t, harness.NewRigOn(t, harness.PoolAs(t, r.Pool, "operator")), ann())
	for _, page := range []string{"confirm?do=delete&id=2", "confirm?do=delete&of=task%3Dpart"} {
		require.Contains(t, s.get(page).text(), "This leaves 1 job whose success a parent still needs: 2.")
		require.NotContains(t, s.get(page).body, `method="post"`)
	}
	require.Equal(t, "Nothing was changed: job 1 still needs this child", s.post("job?do=delete&id=2", nil).heading())
}
