package action

import (
	"net/url"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/display/selection"
)

// Command returns the command that applies the action to the jobs of an address, or "" if there is none. statuses is
// the result of Selected for these jobs.
func (a *Action) Command(q url.Values, statuses []string) string {
	ids := strings.Fields(strings.Join(q["id"], " "))
	var flags strings.Builder
	for _, c := range selection.Fields {
		if s := q.Get(c.Param); s != "" && c.Param != "id" && c.Param != "status" {
			flags.WriteString(flag(c.Flag, s))
		}
	}
	narrower := q.Has("status") && !slices.Equal(statuses, a.Statuses)
	wider := len(statuses) > len(a.Statuses)
	status := ""
	if narrower || wider {
		status = flag("status", strings.Join(statuses, ","))
	}
	onlyIDs := len(ids) > 0 && flags.Len() == 0 && !narrower
	switch {
	case q.Has("state"), len(statuses) == 0:
		return ""
	case a == Retry: // if it is pasted twice, it runs a job again that has just succeeded
		return ""
	case onlyIDs && a != Redrive: // redrive takes no arguments
		return "rebase " + a.Name + " " + strings.Join(ids, " ")
	case a.Many == nil:
		return ""
	case len(ids) > 0: // a command takes either arguments or flags
		return "rebase " + a.Name + flag("id", strings.Join(ids, ",")) + status + flags.String()
	}
	return "rebase " + a.Name + status + flags.String()
}

func flag(name, value string) string { return " \\\n  --" + name + " " + format.ShellWord(value) }
