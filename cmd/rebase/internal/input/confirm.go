package input

import (
	"bufio"
	"context"
	"fmt"
	"strings"

	"github.com/rebasejobs/rebase/cmd/rebase/internal/terminal"
)

// The question before a change of many rows. The answer is no if there is no terminal.

// A NotConfirmedError reports a change that was not confirmed.
type NotConfirmedError struct{ reason string }

func (e *NotConfirmedError) Error() string { return "not confirmed: " + e.reason }

// Outdated returns the error for an answer that has come after a change, such as "the job has changed".
func Outdated(change string) error {
	return &NotConfirmedError{change + " since the question, so nothing was changed"}
}

// Confirm asks the question. Only the whole word "yes" confirms. After any other answer, the error is a
// *NotConfirmedError.
func Confirm(ctx context.Context, p *terminal.Printer, question string) error {
	if !p.InTTY {
		return &NotConfirmedError{question + " Standard input is not a terminal; to confirm, pass --yes"}
	}
	if err := p.Out.Flush(); err != nil {
		return err
	}
	fmt.Fprintf(p.Err, "%s Type yes to continue: ", question)
	answer := make(chan string, 1)
	go func() { // a read cannot be interrupted; the process ends soon after ctx
		line, _ := bufio.NewReader(p.In).ReadString('\n') // if the input ends without a line, the answer is no
		answer <- line
	}()
	select {
	case <-ctx.Done():
		fmt.Fprintln(p.Err)
		return context.Cause(ctx)
	case line := <-answer:
		if strings.TrimSpace(line) != "yes" {
			return &NotConfirmedError{"nothing was changed"}
		}
		return nil
	}
}
