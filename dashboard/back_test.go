package dashboard_test

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/pgtest"
)

func TestAnActionReturnsToTheListThatTheOperatorCameFrom(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	of := "&of=" + url.QueryEscape("status=failed&task=a") + "&list=" + url.QueryEscape("status=failed&task=a")
	for _, c := range []struct{ list, preview, button string }{
		{"jobs?status=failed&task=a", "confirm?do=redrive&which=all" + of, "Redrive 3 jobs"},
		{"jobs?status=failed&task=a", "confirm?do=redrive&which=picked&id=1" + of, "Redrive"},
		{"jobs?status=failed&task=a", "confirm?do=delete&which=picked&id=1&id=2" + of, "Delete 2 jobs"},
		{"jobs?status=failed&task=a", "confirm?do=delete&which=picked&id=1" + of, "Delete"},
		{"jobs", "confirm?do=redrive&which=picked&id=1&id=2&of=&list=", "Redrive 2 jobs"},
		{"dead?task=a", "", "Redrive 3 jobs"},
	} {
		s := newSite(t, ann())
		s.dead("a", "boom", 3)
		if c.preview == "" {
			c.preview = s.get(c.list).links("do=redrive")[0]
		}
		preview := s.get(c.preview)
		require.Contains(t, preview.links(""), c.list, "the link that leads back")
		f := s.form(preview, c.button, nil)
		require.Contains(t, s.send(f).body, `class="did"`)
		arrived, err := url.Parse(s.last)
		require.NoError(t, err)
		filter := arrived.Query()
		for _, report := range []string{"did", "n", "job", "tried", "of"} {
			filter.Del(report)
		}
		arrived.RawQuery = filter.Encode()
		require.Equal(t, prefix+c.list, arrived.String(), c.preview)
		s.send(f)
		require.True(t, strings.HasPrefix(s.last, arrived.Path+"?again=1&did="), "after a double click: %s", s.last)
	}
}

func TestRunNowStatesThatASleepingJobSleepsAgain(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s := newSite(t, ann())
	formCases()["end a sleep"].prepare(s)
	require.Contains(t, s.confirm("confirm?do=run&of=waits%3Dsleep").text(), "1 job was made due. A job that sleeps or awaits something runs, and then waits again.")
}

func TestThePageAfterRunNowExplainsWaitsOnlyInAListWithChangedJobs(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Enqueue("a", &rebase.EnqueueOptions{Delay: time.Hour})
	for page, explains := range map[string]bool{
		"jobs?did=run&n=2": true, "confirm?do=run&id=1": true,
		"jobs?did=run&n=0": false, "jobs?did=cancel&n=2": false, "job?id=1&did=run&n=1": false,
	} {
		require.Equal(t, explains, strings.Contains(s.get(page).text(), "and then waits again"), page)
	}
}

func TestAnActionAndItsSecondClickLeadToTheScreenOfTheButton(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	s, _ := hookSite(t)
	s.dead("a", "boom", 6)
	for _, c := range [][2]string{
		{"job?do=redrive&id=1", "job?did=redrive&id=1&n=1"},
		{"task?do=redrive&id=2&task=a", "task?did=redrive&job=2&n=1&task=a"},
		{"webhooks?do=retry&id=3", "webhooks?did=retry&job=3&n=1"},
		{"confirm?do=redrive&id=4&every=5", "job?did=redrive&every=5&id=4&n=1"},
		{"confirm?do=delete&id=5&list=task%3Da%26every%3D5", "jobs?did=delete&every=5&n=1&task=a"},
		{"confirm?do=delete&of=status%3Dfailed", "jobs?did=delete&n=1&status=failed"},
		{"?do=pause&task=a", "?did=pause&name=a"},
	} {
		values := shownAt(s.now())
		values.Set("counted", "6")
		message := s.post(c[0], values).message()
		require.Equal(t, prefix+c[1], s.last)
		require.Equal(t, "This button was already pressed, so nothing more was changed. The first press reported: "+message, s.post(c[0], values).message())
		require.Equal(t, prefix+c[1], strings.Replace(s.last, "again=1&", "", 1))
	}
}

func TestAnActionKeepsThePageAndTheRefreshOfItsList(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.dead("a", "boom", 52)
	second := s.get(s.get("jobs?status=failed&every=5").links("cursor=")[0])
	page := s.send(s.form(s.get(second.links(jobPath(1))[0]), "Run again", nil))
	require.Equal(t, []string{jobPath(1), jobPath(2)}, []string{strings.Split(page.jobs()[0], "&")[0], strings.Split(page.jobs()[1], "&")[0]}, "the link of the message, and the rest of the page")
	require.Equal(t, "5", page.refresh)

	page = s.send(s.form(s.get("?every=5"), "Pause", nil))
	require.Equal(t, "Task “a” was paused.", page.message())
	require.NotEmpty(t, page.refresh)
	require.Empty(t, page.links("did="), "no link keeps the message")
}

func TestTheSecondClickOfAnEnqueueLeadsToItsJob(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.serve("a")
	page := s.get(s.get("task?task=a").links("enqueue?")[0])
	require.Regexp(t, "^expires_in: ", s.send(s.form(page, "Enqueue", url.Values{"payload": {"7"}, "expires_in": {"soon"}})).fault())
	f := s.form(page, "Enqueue", url.Values{"payload": {"7"}, "lane": {"acme"}, "expires_in": {"1h"}})
	for range 2 {
		page = s.send(f)
		require.Contains(t, page.message(), "The job was enqueued. This is its page.")
		require.Contains(t, page.heading(), "Job 1 ")
		require.Contains(t, page.links(""), "task?task=a")
	}
	require.Equal(t, []int{1, 1}, []int{s.Count("true"), s.Count(`task = 'a' and payload = '7' and lane = 'acme' and expires_at is not null`)})
}

func TestAPreviewKeepsTheListThatItHasGot(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.dead("a", "boom", 2)
	for preview, want := range map[string][]string{
		"confirm?do=delete&of=status%3Dfailed&list=task%3Da": {"task=a"},
		"confirm?do=delete&of=status%3Dfailed&from=dead":     nil,
		"confirm?do=delete&id=1+2":                           nil,
	} {
		address, err := url.Parse(s.form(s.get(preview), "Delete 2 jobs", nil).address)
		require.NoError(t, err)
		require.Equal(t, want, address.Query()["list"], preview)
	}
}

func TestEachButtonOfTheDeadLettersOfATaskLeadsBackToThem(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.dead("a", "boom", 11)
	s.dead("a", "refused", 1)
	page := s.get("dead?task=a")
	page = s.send(s.form(s.get(page.links("confirm?")[0]), "Only the first 10", nil))
	require.Contains(t, page.text(), "Redrive the others…")
	for _, preview := range page.links("confirm?") {
		require.Contains(t, s.get(preview).links(""), "dead?task=a", preview)
	}
}

func TestARestartReturnsToTheListOfRunningJobs(t *testing.T) {
	t.Parallel()
	s := newSite(t, ann())
	s.Claimed(s.Enqueue("a", nil))
	const list = "jobs?status=running&task=a"
	question := s.get(s.get(list).links("do=restart")[0])
	require.Contains(t, question.body, `<a href="jobs?status=running&amp;task=a">Go back`)
	require.Contains(t, s.send(s.form(question, "Restart", nil)).text(), "The job was restarted.")
	require.Equal(t, prefix+"jobs?did=restart&job=1&status=running&task=a", s.last)
}

func TestEachActionOnAJobKeepsTheListFromWhichTheOperatorCame(t *testing.T) {
	pgtest.InCheck(t)
	t.Parallel()
	const list = "jobs?task=a"
	for _, name := range []string{
		"run a dead letter again", "run a success again", "run now", "restart", "mark", "cancel", "delete", "end a sleep",
		"send an awaited signal", "send another signal", "forget a step", "copy",
	} {
		s := newSite(t, ann())
		c := formCases()[name]
		c.prepare(s)
		page := s.get(s.get(list).links(jobPath(1))[0])
		require.Contains(t, page.links(""), list, name)
		if c.page != jobPath(1) {
			page = s.get(page.links(c.page)[0])
		}
		page = s.send(s.form(page, c.button, c.typed))
		require.Contains(t, page.body, `class="did"`, name)
		require.Regexp(t, `/jobs\?did=.*&task=a$|/job\?did=.*&list=task%3Da$`, s.last, name)
	}
}
