package format

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/bridge"
	"github.com/rebasejobs/rebase/internal/store/listing"
)

// The words for what a job waits for. The dashboard and the command line use the same ones, and differ only in a Style.

// Waited completes the sentence "These jobs wait for …", by the kind of the wait.
var Waited = map[string]string{
	listing.ForTime: "their time", listing.ForRetry: "the end of a backoff", listing.ForTurn: "their turn",
	listing.ForJobs: "other jobs", listing.ForChildren: "their children", listing.ForSleep: "the end of a sleep", listing.ForSignal: "a signal",
}

// A Style formats the values in a text.
type Style struct {
	Age  func(time.Duration) string
	Name func(string) string
}

// When returns the most important time of a job, in words, or what the job waits for. If w is zero, it uses only the
// job.
func (s Style) When(now time.Time, j *rebase.Job, w listing.Wait) string {
	switch {
	case j.FinishedAt != nil:
		return s.Age(max(now.Sub(*j.FinishedAt), 0)) + " ago" // the job may have ended after now was read
	case j.Status == rebase.StatusRunning && j.StartedAt == nil && now.Sub(j.UpdatedAt) >= time.Minute:
		// its worker has probably died
		return "claimed " + s.Age(now.Sub(j.UpdatedAt)) + " ago"
	case j.Status == rebase.StatusRunning && j.StartedAt == nil:
		return "claimed ahead"
	case j.Status == rebase.StatusRunning:
		return "for " + s.Age(max(now.Sub(*j.StartedAt), 0))
	case HasExpired(now, j):
		return "expired " + s.Age(now.Sub(*j.ExpiresAt)) + " ago"
	case !j.RunAt.After(now):
		return "due for " + s.Age(now.Sub(j.RunAt))
	}
	in := "in " + s.Age(j.RunAt.Sub(now))
	event := s.event(j, w)
	endless := Endless(now, j) && w.Kind != listing.ForSleep
	awaitsAllChildren := w.Kind == listing.ForChildren && w.Children == nil
	switch {
	case ExpiresFirst(j) && event != "":
		return event + ", or expires in " + s.Age(j.ExpiresAt.Sub(now))
	case ExpiresFirst(j):
		return "expires in " + s.Age(j.ExpiresAt.Sub(now))
	case j.Parked(), endless, awaitsAllChildren:
		return cmp.Or(event, "when its wait ends")
	case event != "":
		return event + ", or " + in
	case w.Kind == listing.ForSleep:
		return "after sleep " + s.Name(*w.Name) + ", " + in
	case w.Kind == listing.ForRetry && w.Stopped:
		return "stopped, tries again " + in
	case w.Kind == listing.ForRetry:
		return "retry " + in
	}
	return "due " + in
}

// event returns the words for a wait that something other than the clock ends, and otherwise "".
func (s Style) event(j *rebase.Job, w listing.Wait) string {
	switch {
	case w.Children != nil:
		return "after " + s.Events(w.Signals, w.Children)
	case w.Kind == listing.ForSignal:
		return "after signal " + s.Name(*w.Name)
	case w.Kind == listing.ForChildren, w.Kind == "" && j.WaitsForChildren():
		return "after its children"
	case !j.Parked():
		return ""
	case w.Kind == listing.ForTurn, w.Kind == "" && j.After == nil:
		return "in its turn"
	case len(j.After) == 0: // Redact has removed them
		return "after other jobs"
	case len(j.After) == 1:
		return fmt.Sprint("after job ", j.After[0])
	}
	return "after jobs " + IDs(j.After, 2)
}

// namedEvents is the number of events that Events names.
const namedEvents = 4

// Events names the events of Child.Await or Job.Select: "signal paid or child 17".
func (s Style) Events(signals []string, children []int64) string {
	var events []string
	for _, name := range signals {
		events = append(events, "signal "+s.Name(name))
	}
	for _, id := range children {
		events = append(events, fmt.Sprint("child ", id))
	}
	if more := len(events) - namedEvents; more > 1 {
		events = append(events[:namedEvents], "one of "+Number(more)+" more")
	}
	return strings.Join(events, " or ")
}

// Started describes the step of a Workflow.Start.
func Started(s rebase.StepInfo) string { return fmt.Sprint("started job ", s.Started) }

// Status returns the status of a job in one word. For a pending job, it uses the wait w.
func Status(j *rebase.Job, w listing.Wait) string {
	forTime := w.Kind == "" || w.Kind == listing.ForTime
	switch {
	case j.Status != rebase.StatusPending, forTime && !j.Parked():
		return string(j.Status)
	case w.Kind == listing.ForRetry && w.Stopped:
		return "stopped"
	case w.Kind == listing.ForRetry:
		return "retrying"
	case w.Kind == listing.ForSleep:
		return "sleeping"
	}
	return "waiting"
}

// WaitOf returns the wait that the handler of an explained job has begun, or the zero value.
func WaitOf(x *rebase.Explanation) listing.Wait { return bridge.WaitOf(x) }

// Unreceived returns the warning for a job that was sent a signal that it does not await, or "".
func (s Style) Unreceived(w listing.Wait) string {
	if w.Unreceived == "" {
		return ""
	}
	return "was sent " + s.Name(w.Unreceived)
}

// Page is the style of the dashboard.
var Page = Style{Age: Age, Name: func(name string) string { return "“" + Short(40, name) + "”" }}

// When is Style.When for a page.
func When(now time.Time, j *rebase.Job, w listing.Wait) Moment {
	text := Page.When(now, j, w)
	switch {
	case j.FinishedAt != nil:
		return ago(now, *j.FinishedAt)
	case j.Status == rebase.StatusRunning && j.StartedAt != nil:
		return momentOf(*j.StartedAt, text)
	case HasExpired(now, j), ExpiresFirst(j):
		return momentOf(*j.ExpiresAt, text)
	case j.Status == rebase.StatusRunning, j.Parked(), Endless(now, j):
		return Moment{Text: text}
	}
	return momentOf(j.RunAt, text)
}
