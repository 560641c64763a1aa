package terminal

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/health"
)

// The verdict. Package health decides what is wrong and what to do. This file only translates each next step to
// commands.
//
// A printed command is safe to paste: it only reads, is undone by its opposite, asks first, or changes exactly the job
// that its sentence names. Other actions depend on a condition that only the operator can check, so no command performs
// them. No command forgets a step, or runs a job again that has succeeded in the meantime.

var levelStyles = map[health.Level]style{health.OK: green, health.Watch: yellow, health.Unknown: yellow, health.Act: red}

// PrintVerdict prints a verdict with its findings.
func (p *Printer) PrintVerdict(r *health.Report) error {
	if p.JSON {
		return p.PrintJSON(p.verdictOf(r))
	}
	fmt.Fprintln(p.Out, p.paint(levelStyles[r.Level], p.wrap(Clean(r.Heading), "")))
	const indent = "         "
	for _, f := range r.Findings {
		fmt.Fprintf(p.Out, "\n%s%s%s\n", p.paint(levelStyles[f.Level], string(f.Level)), indent[len(f.Level):], p.wrap(Clean(f.Sentence), indent))
		if f.Next != "" {
			fmt.Fprintln(p.Out, indent+p.wrap(Clean(f.Next), indent))
		}
		for _, command := range append(p.commandsOf(&f), Clean(f.Command)) {
			if command != "" {
				fmt.Fprintln(p.Out, indent+"  "+p.paint(cyan, command))
			}
		}
		if f.Runbook != "" { // not wrapped, so that a terminal can open it
			fmt.Fprintln(p.Out, indent+f.Runbook)
		}
	}
	return nil
}

// commandsOf returns the command that shows the subject of a finding, and that of its action.
func (p *Printer) commandsOf(f *health.Finding) []string {
	commands := []string{}
	switch {
	case f.Job != 0:
		commands = append(commands, fmt.Sprint("show ", f.Job))
	case f.Status != "":
		list := "list" + option("status", string(f.Status)) + option("task", f.Task) + option("lane", f.Lane) + option("waits-for", f.WaitsFor)
		if !f.Since.IsZero() {
			list += option("finished-after", f.Since.UTC().Format(time.RFC3339))
		}
		commands = append(commands, list)
	case f.Schedule != "":
		commands = append(commands, "schedules")
	case f.Kind == health.KindWorkersDied && f.Level == health.Act: // one death leaves no job with this error
		commands = append(commands, "list"+option("error", "times in a row"))
	}
	if f.Kind == health.KindScheduleFailed && f.Omitted == 0 {
		commands = append(commands, Line("schedules runs", f.Schedule))
	}
	if action := actionOf(f); action != "" {
		commands = append(commands, action)
	}
	for _, step := range f.Steps {
		commands = append(commands, step.Args)
	}
	for i := range commands {
		commands[i] = p.Command(commands[i])
	}
	return commands
}

func actionOf(f *health.Finding) string {
	switch f.Action {
	case health.RetryJob:
		return Redrive(f.Job, rebase.StatusFailed)
	case health.MarkSucceeded:
		return fmt.Sprint("mark-succeeded ", f.Job)
	case health.Reclaim:
		return Line("reclaim --dry-run", f.Worker)
	case health.RunRetries: // it asks first
		return "run-now" + option("task", f.Task) + option("lane", f.Lane) + option("waits-for", "retry")
	case health.PauseTask:
		return Line("pause", f.Task)
	case health.ResumeTask:
		return Line("resume", f.Task)
	case health.PauseLane:
		return LaneLine("pause", f.Task, f.Lane)
	case health.ResumeLane:
		return LaneLine("resume", f.Task, f.Lane)
	case health.DeleteSchedule: // a worker that declares it creates it again
		return Line("schedules delete", f.Schedule)
	case health.ResumeSchedule:
		return Line("schedules resume", f.Schedule)
	}
	return ""
}

// Redrive returns the line that runs a failed or cancelled job again. Unlike retry, it does nothing if it is pasted
// after the job has succeeded.
func Redrive(id int64, status rebase.Status) string {
	return fmt.Sprint("redrive --id ", id) + onlyIf(status == rebase.StatusCancelled, " --status cancelled")
}

// LaneLine is Line for a command that applies to a lane or, if it is "", to the task.
func LaneLine(words, task, lane string) string { return Line(words+option("lane", lane), task) }

// Line returns a line for a shell, without the program. The arguments may be any text, even one that looks like a flag.
func Line(words string, args ...string) string {
	if slices.ContainsFunc(args, func(s string) bool { return strings.HasPrefix(s, "-") }) {
		words += " --"
	}
	for _, arg := range args {
		words += " " + format.ShellWord(arg)
	}
	return words
}

// option returns a flag with its value, or "" if the value is empty.
func option(name, value string) string {
	return onlyIf(value != "", " --"+name+" "+format.ShellWord(value))
}

// kindsCell returns the kinds of a task's findings, except those for which stateCell has its own words. r may be nil.
func kindsCell(r *health.Report, task string) (c cell) {
	if r == nil {
		return c
	}
	named := []health.Kind{health.KindTaskPaused, health.KindNoWorker, health.KindUnserved, health.KindSequenceBlocked}
	for _, f := range r.Findings {
		if f.Task == task && !slices.Contains(named, f.Kind) {
			c = c.and(cell{strings.ReplaceAll(string(f.Kind), "-", " "), levelStyles[f.Level]})
			named = append(named, f.Kind)
		}
	}
	return c
}

// A verdictRecord is a report whose findings also have commands.
type verdictRecord struct {
	*health.Report
	Findings []findingRecord `json:"findings"`
}

type findingRecord struct {
	health.Finding
	Commands []string `json:"commands"`
}

func (p *Printer) verdictOf(r *health.Report) *verdictRecord {
	if r == nil {
		return nil
	}
	v := &verdictRecord{r, []findingRecord{}}
	for _, f := range r.Findings {
		v.Findings = append(v.Findings, findingRecord{f, p.commandsOf(&f)})
	}
	return v
}
