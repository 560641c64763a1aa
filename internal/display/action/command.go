package action

import (
	"net/url"
	"regexp"
	"strings"

	"github.com/rebasejobs/rebase/internal/display/selection"
)

// Command returns the command that does the same in a terminal, or "" if there is none.
func Command(verb string, q url.Values) string {
	if q.Has("state") {
		return ""
	}
	var line strings.Builder
	line.WriteString("rebase " + verb)
	for _, ids := range q["id"] {
		line.WriteString(" " + ids)
	}
	for _, c := range selection.Fields {
		if s := q.Get(c.Param); s != "" && c.Param != "id" {
			line.WriteString(" \\\n  --" + c.Flag + " " + quote(s))
		}
	}
	return line.String()
}

// plainWord matches a word that a shell reads unchanged.
var plainWord = regexp.MustCompile(`^[\w./:=-]+$`)

// quote returns a word for a shell.
func quote(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
