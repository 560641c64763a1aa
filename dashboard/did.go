package dashboard

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/display/format"
)

// The message of an action. Its facts are in the address of the page that shows it, so every screen can show every
// message. The links of that page leave them out.

// reportParams are the parameters of a message. left.go has those about many jobs.
var reportParams = []string{"did", "name", "job", "again", "n", "missed", "outdated", "locked", "skipped", "entered", "least", "unordered", "left", "unlisted"}

// A did is a sentence about the action that led to the page, with its mark.
type did struct {
	Mark, Text string
	Link       *Link // a link to the effect or to the next step
}

// dids are the sentences of the actions that have their own function. NAME is the parameter "name".
var dids = map[string]string{
	"restart":   "The job was restarted.",
	"signal":    "The signal was sent.",
	"end-sleep": "The sleep was ended.",
	"edit":      "The job was edited.",
	"copy":      "The copy was enqueued. This is its page.",
	"enqueue":   "The job was enqueued. This is its page.",
	"mark":      "The job was marked as succeeded.",
	"mark-late": "The job " + format.RanBeforeTheMark + ".",
	"reclaim":   "You have reclaimed JOBS of NAME.",

	"pause":             "Task “NAME” was paused.",
	"resume":            "Task “NAME” was resumed.",
	"unsubscribe":       "Task “NAME” was unsubscribed.",
	"limits":            "The limits were saved.",
	"remove-limits":     "The limit was removed.",
	"pause-lane":        "The lane was paused.",
	"pause-unused-lane": "The lane was paused, but " + action.UnusedLane + ".",
	"resume-lane":       "The lane was resumed.",
	"end-hold":          "The hold was removed.",

	"fire":            "Schedule “NAME” has fired.",
	"pause-schedule":  "Schedule “NAME” was paused.",
	"resume-schedule": "Schedule “NAME” was resumed.",
	"delete-schedule": "Schedule “NAME” was deleted.",

	"ping":    "The endpoint NAME has answered the ping.",
	"disable": "The endpoint NAME was disabled.",
	"enable":  "The endpoint is enabled. Deliveries that were cancelled while it was disabled stay cancelled.",
}

// Did returns nil if no action led to the page.
func (v *view) Did() *did {
	name := v.Query.Get("did")
	d := v.changed()
	if text := dids[name]; text != "" {
		n, _ := strconv.Atoi(v.Query.Get("n"))
		d = &did{Mark: "succeeded", Text: strings.NewReplacer("NAME", format.Short(60, v.Query.Get("name")), "JOBS", format.Plural(n, "job")).Replace(text)}
	}
	if d == nil {
		return nil
	}
	if id, _ := strconv.ParseInt(v.Query.Get("job"), 10, 64); id > 0 {
		d.Link = &Link{fmt.Sprint("See job ", id), v.Via(fmt.Sprint("job?id=", id))}
	}
	switch name {
	case "enable":
		d.Link = v.resend(v.Query.Get("name"))
	case "mark-late", "pause-unused-lane":
		d.Mark = "watch"
	}
	if v.Query.Has("again") {
		d.Text = errPressed.Text + ". The first press reported: " + d.Text
	}
	return d
}

// changed describes an action on selected jobs.
func (v *view) changed() *did {
	verb := verbs[v.Query.Get("did")]
	n, err := strconv.Atoi(v.Query.Get("n"))
	if verb == nil || err != nil || n < 0 {
		return nil
	}
	d := &did{Mark: "succeeded", Text: format.Either(n, "job was ", "jobs were ") + verb.done + "."}
	if n == 0 {
		d = &did{Mark: "watch", Text: "No job was " + verb.done + "."}
	}
	if verb.does == action.RunNow && d.Mark == "succeeded" && v.Screen != "job" { // the page of a job shows its wait
		d.Text += " " + waitsAgain
	}
	warn := func(param, text string) {
		if n, _ := strconv.Atoi(v.Query.Get(param)); n > 0 {
			jobs := format.Plural(format.AtLeast(n, param == "entered" && v.Query.Has("least")), "job")
			d = &did{Mark: "watch", Text: d.Text + " " + strings.Replace(text, "JOBS", jobs, 1)}
		}
	}
	warn("missed", "The action left JOBS that "+verb.does.Missed+".")
	warn("outdated", "The action left out JOBS that had changed since you opened the page.")
	warn("locked", "Another session has locked JOBS, which did not change. Repeat the action later.")
	warn("skipped", "The action had to skip JOBS.")
	warn("entered", "The filter also selects JOBS that the preview had not counted.")
	warn("unordered", unordered)
	return d
}
