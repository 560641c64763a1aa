package dashboard_test

import (
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

func TestAnActionReturnsToTheListThatTheOperatorCameFrom(t *testing.T) {
	t.Parallel()
	of := "&of=" + url.QueryEscape("status=failed&task=a")
	for _, c := range []struct{ list, preview, button string }{
		{"jobs?status=failed&task=a", "confirm?do=redrive&which=all" + of, "Redrive 3 jobs"},
		{"jobs?status=failed&task=a", "confirm?do=redrive&which=picked&id=1" + of, "Redrive"},
		{"jobs?status=failed&task=a", "confirm?do=delete&which=picked&id=1&id=2" + of, "Delete 2 jobs"},
		{"jobs?status=failed&task=a", "confirm?do=delete&which=picked&id=1" + of, "Delete"},
		{"jobs", "confirm?do=redrive&which=picked&id=1&id=2&of=", "Redrive 2 jobs"},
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
		for _, report := range []string{"did", "n", "tried", "of"} {
			filter.Del(report)
		}
		arrived.RawQuery = filter.Encode()
		require.Equal(t, prefix+c.list, arrived.String(), c.preview)
		require.Contains(t, s.send(f).links(""), c.list, "after a double click")
	}
}

func TestRunNowStatesThatASleepingJobSleepsAgain(t *testing.T) {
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

var presentState = regexp.MustCompile(`<a [^>]*>See the present state</a>`)

func TestAnActionAndItsSecondClickLeadToTheScreenOfTheButton(t *testing.T) {
	t.Parallel()
	s, _ := hookSite(t)
	s.dead("a", "boom", 6)
	for _, c := range []struct{ action, first, second string }{
		{"job?do=redrive&id=1", "job?did=redrive&id=1&n=1", "job?id=1"},
		{"task?do=redrive&id=2&task=a", "task?did=redrive&n=1&task=a", "task?task=a"},
		{"webhooks?do=retry&id=3", "webhooks?did=retry&n=1", "webhooks"},
		{"confirm?do=redrive&id=4", "job?did=redrive&id=4&n=1", "jobs?id=4"},
		{"confirm?do=delete&id=5&list=task%3Da%26cursor%3D9", "jobs?did=delete&n=1&task=a", "jobs?task=a"},
		{"confirm?do=delete&of=status%3Dfailed", "jobs?did=delete&n=1&status=failed", "jobs?status=failed"},
		{"?do=pause&task=a", "", ""},
	} {
		values := shownAt(s.now())
		values.Set("counted", "6")
		a := s.post(c.action, values)
		require.Equal(t, prefix+c.first, s.last)
		require.Equal(t, c.first != "", strings.Contains(a.body, `class="did"`), c.action)
		link := answer{body: presentState.FindString(s.post(c.action, values).body)}
		require.Equal(t, c.second, strings.Join(link.links(""), " "), c.action)
	}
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
	require.Equal(t, prefix+"jobs?did=restart&status=running&task=a", s.last)
}

func TestEachActionOnAJobKeepsTheListFromWhichTheOperatorCame(t *testing.T) {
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
