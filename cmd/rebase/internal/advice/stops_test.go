package advice_test

// The steps for an invoice whose code changes while it waits.

import (
	"context"
	"errors"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/rebasejobs/rebase"
)

// pauses is the old code. Its wait has the name that the runbook uses.
func pauses(ctx context.Context, job *rebase.Job) error { return job.Sleep(ctx, "NAME", time.Minute) }

// checks is the changed code.
func checks(ctx context.Context, job *rebase.Job) error {
	_, err := rebase.Step(ctx, job, "check", func(context.Context) (bool, error) { return true, nil })
	return err
}

func patched(ctx context.Context, job *rebase.Job) error {
	isNew, err := job.Patched(ctx, "check")
	if err != nil {
		return err
	}
	if isNew {
		return checks(ctx, job)
	}
	return pauses(ctx, job)
}

func branches(ctx context.Context, job *rebase.Job) error {
	if job.Version >= 3 {
		return checks(ctx, job)
	}
	return pauses(ctx, job)
}

// awaitsApproval waits for a signal with the name that the runbook uses. If it is lost, the invoice waits again.
func awaitsApproval(ctx context.Context, job *rebase.Job) error {
	_, _, err := rebase.Signal[bool]("NAME").Await(ctx, job, time.Hour)
	return err
}

func checksFirst(ctx context.Context, job *rebase.Job) error {
	if err := checks(ctx, job); err != nil {
		return err
	}
	return awaitsApproval(ctx, job)
}

// deploys starts workers, in which the invoice runs the code before its work.
func deploys(code rebase.Handler) step { return deploysVersion(0, code) }

func deploysVersion(version int, code rebase.Handler) step {
	return step{run: func(s *shop) {
		handle := func(ctx context.Context, job *rebase.Job, d document) error {
			if d.Name == "invoice" {
				if err := code(ctx, job); err != nil {
					return err
				}
			}
			s.record(d.Name)
			return nil
		}
		s.handlers = func(w *rebase.Worker) {
			rebase.Handle(w, task, handle, &rebase.TaskOptions{Version: version})
			rebase.Handle(w, "other", handle, nil)
		}
		s.settle()
	}}
}

func worksAfter(interval string) step {
	return step{run: func(s *shop) {
		s.Later(interval)
		s.settle()
	}}
}

// stops returns the trouble of an invoice that stays stopped after these steps.
func stops(steps ...step) step {
	return step{run: func(s *shop) {
		for _, st := range append(steps, worksAfter("2 min"), worksAfter("16 min"), finds("stopped"), waits) {
			st.run(s)
		}
		s.Exec(`update rebase.jobs set run_at = now() + interval '5 min' where id = $1`, s.ids["ID"]) // the longest delay
	}}
}

var (
	staysStopped = stops(deploys(pauses), deploys(checks))
	rolledBack   = stops(deploysVersion(2, pauses), deploysVersion(1, pauses))
	continuesAll = recipe("runbooks.md", "--error 'does not fit'")
)

// approvedAndStopped changes the code of an invoice that has received its signal, and retries what follows.
func approvedAndStopped(changed rebase.Handler) step {
	failsLater := func(ctx context.Context, job *rebase.Job) error {
		if err := awaitsApproval(ctx, job); err != nil {
			return err
		}
		return rebase.Snooze(time.Minute)
	}
	return stops(deploys(failsLater), sql(`select rebase.signal(ID, 'NAME', 'true')`), worksAfter("0"), deploys(changed))
}

var allowsANewPath = recipe("runbooks.md", "rebase edit ID --new-path")

// pastesTheError runs the command at the end of the invoice's error.
var pastesTheError = step{run: func(s *shop) {
	_, command, _ := strings.Cut(s.Job(s.ids["ID"]).LastError, "run: ")
	s.shell(command)
	worksAfter("5 min").run(s)
}}

// stores has a step whose name needs quotes in a shell.
func stores[T any](value T, then rebase.Handler) rebase.Handler {
	return func(ctx context.Context, job *rebase.Job) error {
		if _, err := rebase.Step(ctx, job, "the $total", func(context.Context) (T, error) { return value, nil }); err != nil {
			return err
		}
		return then(ctx, job)
	}
}

var editsInVain = step{run: func(s *shop) {
	allowsANewPath.run(s)
	invoiceHas(`history -> -1 ->> 'outcome' = 'stopped'`).run(s)
}}

var (
	gotAWrongSignal = stops(deploys(awaitsApproval), sql(`select rebase.signal(ID, 'NAME', '"yes"')`), worksAfter("0"))
	dropClaim       = claim{"runbooks.md", "--drop-signal NUMBER"}
)

// dropsTheSignal requires that the job's error names the command of the runbook, and runs it.
var dropsTheSignal = step{claim: dropClaim, recipe: true, run: func(s *shop) {
	recipe := strings.TrimSpace(s.fill(find(s.t, dropClaim).code))
	command := regexp.MustCompile(strings.Replace(recipe, "NUMBER", `\d+`, 1)).FindString(s.Job(s.ids["ID"]).LastError)
	require.NotEmpty(s.t, command)
	s.shell(command)
}}

// needsApproval fails after the timeout. The name of its signal needs quotes in a shell.
func needsApproval(ctx context.Context, job *rebase.Job) error {
	_, ok, err := rebase.Signal[bool]("the $answer").Await(ctx, job, time.Minute)
	if err == nil && !ok {
		return rebase.Permanent(errors.New("no approval"))
	}
	return err
}

var approvedTooLate = step{run: func(s *shop) {
	deploys(needsApproval).run(s)
	s.Exec(`update rebase.steps set deadline = now()`)
	sh("rebase run-now ID\nrebase signal ID 'the $answer' true").run(s)
	invoiceHas(`status = 'failed'`).run(s)
	s.failures++
}}

// waitsAgain takes the step that the preview of the command, or the dashboard's question, names for a timeout.
func waitsAgain(command, query string) step {
	const note = `although the signal has arrived since.*?`
	return step{buttons: true, run: func(s *shop) {
		if !s.dashboard {
			s.command(s.fill(command))
			s.shell(s.match(s.printed, note+`(rebase edit [^\n]*)`))
			return
		}
		form := s.open("GET", s.match(s.open("GET", "confirm?"+s.fill(query)), note+`href="([^"]*)"`))
		ticked := s.match(form, `name="forget" value="([^"]*)" checked`)
		name, err := url.QueryUnescape(ticked)
		s.must(err)
		s.must(s.Q.Edit(s.t.Context(), s.ids["ID"], rebase.Edit{ForgetSteps: []string{name}}))
	}}
}
