package cli_test

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

var equivalentCommand = regexp.MustCompile(`(?s)<pre class="line"[^>]*>rebase (.*?)</pre>`)

func TestTheCommandLineAcceptsEachCommandOfTheDashboard(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.ended(1, "t", rebase.StatusFailed, time.Hour)
	d.ended(1, "t", rebase.StatusCancelled, time.Hour)
	d.enqueue("t", &rebase.EnqueueOptions{Delay: time.Hour})
	d.ended(1, "done", rebase.StatusSucceeded, time.Hour)
	site := d.dashboard()
	everyField := "task=t&lane=l&key=k&error=e&meta=a=b&parent=1&family=1&sequence=s&event=e&payload=p&after=1h30m&before=1s&ended-after=2w&ended-before=1s"
	for _, c := range []struct{ do, of, want string }{
		{"redrive", "task=t", "would redrive 1 dead letter"},
		{"redrive", "status=cancelled", "would redrive 1 job"},
		{"redrive", "id=1+2", "would redrive 2 jobs"},
		{"redrive", "id=1+2&status=failed&task=t", "would redrive 1 dead letter"},
		{"redrive", "id=1+2&task=t", "would redrive 2 jobs"},
		{"redrive", "id=1+2&status=cancelled", "would redrive 1 job"},
		{"delete", "id=1+2&status=failed", "would delete 1 job"},
		{"delete", "task=t", "would delete 3 jobs"},
		{"delete", everyField, "would delete 0 jobs"},
		{"cancel", "id=3", "would cancel job 3"},
		{"cancel", "waits=signal&signal=s&unreceived=u", "would cancel 0 jobs"},
		{"run", "status=pending&task=t", "would bring forward 1 job"},
		{"run", "status=failed&task=t", ""},
		{"cancel", "status=failed", ""},
		{"retry", "task=t", ""},
		{"retry", "id=1", "would redrive 1 dead letter"},
		{"retry", "id=2", "would redrive 1 job"},
		{"retry", "id=4", ""},
	} {
		code, page := ask(t, http.MethodGet, site+"confirm?wait=longer&do="+c.do+"&of="+url.QueryEscape(c.of), "")
		require.Equal(t, http.StatusOK, code, c)
		m := equivalentCommand.FindStringSubmatch(page)
		if c.want == "" {
			require.Nil(t, m, "no command does the same as %v", c)
			continue
		}
		require.NotNil(t, m, c)
		args := strings.Fields(strings.NewReplacer(`\`, "", "'", "").Replace(html.UnescapeString(m[1])))
		require.Contains(t, d.ok(append(args, "--dry-run")...), c.want, args)
	}
}
