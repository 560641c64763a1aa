package health

import (
	"context"

	"github.com/rebasejobs/rebase/internal/display/selection"
)

// Verdict returns the heading for statistics, and the findings as text. It reads nothing else.
func Verdict(s *Stats) (heading string, findings []string) {
	st := stateOf(context.Background(), &selection.Reader{Now: s.At}, s)
	st.err = context.Canceled // it reads nothing
	list := st.find()
	r := new(Report)
	r.conclude(list)
	for _, f := range r.Findings {
		findings = append(findings, f.Sentence+" "+f.Command)
	}
	return r.Heading, findings
}

// Runbooks contains the heading of the runbook for each kind.
var Runbooks = runbooks
