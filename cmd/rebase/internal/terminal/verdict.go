package terminal

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/health"
)

// The verdict. Package health decides what is wrong and what to do. This file only translates each next step to commands.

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
	}
	return nil
}

// commandsOf returns the command that shows the subject of a finding, and those of its action.
func (p *Printer) commandsOf(f *health.Finding) []string {
	commands := []string{}
	switch {
	case f.Job != 0:
		commands = append(commands, fmt.Sprint("show ", f.Job))
	case f.Status != "":
		commands = append(commands, command("list"+option("status", string(f.Status))+option("task", f.Task)+option("lane", f.Lane)))
	case f.Schedule != "":
		commands = append(commands, "schedules")
	}
	commands = append(commands, actionOf(f)...)
	for i := range commands {
		commands[i] = p.Command(commands[i])
	}
	return commands
}

func actionOf(f *health.Finding) []string {
	job := fmt.Sprint(f.Job)
	lane := option("lane", f.Lane)
	kept := limitOptions(f.Limits)
	switch f.Action {
	case health.RetryJob:
		return []string{command("retry", job)}
	case health.RetryInstead:
		return []string{command("delete", fmt.Sprint(f.Twin)), command("retry", job)}
	case health.MarkSucceeded:
		return []string{command("mark-succeeded", job)}
	case health.CancelJob:
		return []string{command("cancel", job)}
	case health.RestartJob:
		return []string{command("restart", job)}
	case health.Reclaim:
		return []string{command("reclaim", f.Worker)}
	case health.Redrive:
		return []string{command("redrive" + option("task", f.Task) + lane)}
	case health.PauseTask:
		if f.Status == rebase.StatusRunning {
			return []string{command("pause", f.Task), command("restart" + option("task", f.Task))}
		}
		return []string{command("pause", f.Task)}
	case health.ResumeTask:
		return []string{command("resume", f.Task)}
	case health.PauseLane:
		return []string{command("limit --pause"+kept+lane, f.Task)}
	case health.ResumeLane:
		return []string{command("limit"+cmp.Or(kept, " --remove")+lane, f.Task)}
	case health.RemoveHold:
		var commands []string
		if f.Job != 0 { // first, because the job may have ended a moment after the hold
			commands = append(commands, command("run-now", job))
		}
		commands = append(commands, command("limit --remove"+lane, f.Task))
		if kept != "" {
			commands = append(commands, command("limit"+kept+lane, f.Task))
		}
		return commands
	case health.Unsubscribe:
		return []string{command("unsubscribe", f.Topic, f.Task)}
	case health.DeleteSchedule:
		return []string{command("schedules delete", f.Schedule)}
	case health.ResumeSchedule:
		return []string{command("schedules resume", f.Schedule)}
	}
	return nil
}

// limitOptions returns the flags that keep the slots and the rate, because the command limit replaces all limits.
func limitOptions(l rebase.Limits) (flags string) {
	if l.Slots > 0 {
		flags += fmt.Sprint(" --slots ", l.Slots)
	}
	if l.Rate.Jobs > 0 {
		flags += fmt.Sprintf(" --rate %d/%s", l.Rate.Jobs, l.Rate.Per)
	}
	if l.Rate.Burst > 0 {
		flags += fmt.Sprint(" --burst ", l.Rate.Burst)
	}
	return flags
}

// command returns a line for a shell, without the program. The arguments may be any text, even one that looks like a flag.
func command(words string, args ...string) string {
	if slices.ContainsFunc(args, func(s string) bool { return strings.HasPrefix(s, "-") }) {
		words += " --"
	}
	for _, arg := range args {
		words += " " + ShellWord(arg)
	}
	return words
}

// option returns a flag with its value, or "" if the value is empty.
func option(name, value string) string {
	if value == "" {
		return ""
	}
	return " --" + name + " " + ShellWord(value)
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
