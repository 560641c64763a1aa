package dashboard_test

// The pages name the priority for which a job waits, unless Redact hides its lane.

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

// outranked returns the address of a job that has waited for the lane <b>bob@example.org of the task mail.
func (s *site) outranked() string {
	s.Exec(`insert into rebase.workers (id, host, tasks, lease, concurrency, limits)
		values ('w', 'h', '{mail,backfill}', '5 min', 5, '{"mail": {"priority": 2, "lane_priorities": {"<b>bob@example.org": 5}}}')`)
	s.Enqueue("mail", &rebase.EnqueueOptions{Lane: "<b>bob@example.org"})
	return fmt.Sprintf("job?id=%d", s.Enqueue("backfill", &rebase.EnqueueOptions{RunAt: time.Now().Add(-10 * time.Minute)}))
}

func TestThePagesNameTheHigherPriority(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	job := s.get(s.outranked())
	require.Contains(t, job.why(), `It has priority 0, and waits for the jobs of lane "<b>bob@example.org" of task "mail", which have priority 7`)
	require.NotContains(t, job.body, "<b>bob")
	require.Equal(t, "Watch: backfill waits for higher priorities", s.get("").heading())
	require.Contains(t, s.get("").text(), `waits for the jobs of lane "<b>bob@example.org" of task "mail"`)
	require.Contains(t, s.get("task?task=mail").text(), "bob@example.org 7")
	require.Contains(t, s.get("task?task=mail").body, `w</a></th><td class="n">2</td>`)
	require.NotContains(t, s.get("task?task=backfill").text(), "Priority")
}

func TestThePageOfATaskNamesTheGroupThatCompetesForItsSlots(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	s.outranked()
	s.Exec(`update rebase.workers set limits = '{"mail": {"slots": 2, "group": "<b>"}}'`)
	require.Contains(t, s.get("task?task=mail").body, "2, shared by the group &lt;b&gt;")
}

func TestRedactHidesTheLaneWithTheHigherPriority(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := redacting(t, func(j *rebase.Job) { j.Lane = "" })
	require.Contains(t, s.get(s.outranked()).why(), `waits for the jobs of a lane of task "mail"`)
	for address, a := range s.crawl() {
		require.NotContains(t, a.body, "bob@", address)
	}
}
