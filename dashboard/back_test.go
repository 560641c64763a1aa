package dashboard_test

import (
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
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
