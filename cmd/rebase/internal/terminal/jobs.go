package terminal

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/history"
	"github.com/rebasejobs/rebase/internal/schema"
	"github.com/rebasejobs/rebase/internal/store/listing"
	"github.com/rebasejobs/rebase/webhook"
)

// Jobs: a row in a list, the JSON of a row, and a page with all fields of one job.

// A Listing contains what a table shows in addition to the rows of jobs.
type Listing struct {
	Now      time.Time // the time of the database
	Waits    Waits
	Payloads bool   // show a part of each payload
	Sought   string // the text that this part should contain
}

// A JobTable is a table of jobs.
type JobTable struct {
	*Table
	Listing
}

// JobTable returns a table of jobs.
func (p *Printer) JobTable(l Listing) *JobTable {
	return &JobTable{p.table(">ID", "STATUS", "TASK", "LANE", "SEQUENCE?", ">ATTEMPTS", "WHEN", "PAYLOAD?", "LAST ERROR"), l}
}

// Job adds a job. With JSON, it prints the job immediately.
func (t *JobTable) Job(j *rebase.Job) error {
	if t.p.JSON {
		return t.p.PrintJSON(recordOf(j, t.Waits))
	}
	t.addToList(j.ID, statusCell(j.Status), t.task(j.Task), Label(j.Lane), Label(j.Sequence), fmt.Sprintf("%d/%d", j.Attempts, j.MaxAttempts),
		t.Waits.when(j, t.Now), t.excerpt(string(j.Payload)), firstLine(j.LastError))
	return nil
}

// task formats the name of a task. On a terminal, a long one must leave room for the other columns.
func (t *JobTable) task(name string) string {
	if t.p.OutTTY {
		return widths.Truncate(Label(name), 40, "…")
	}
	return Label(name)
}

// excerpt returns the part of a payload that the table shows. On a terminal, it leaves room for the error.
func (t *JobTable) excerpt(payload string) string {
	if !t.Payloads || payload == "null" {
		return ""
	}
	room := 48
	if t.p.OutTTY {
		width, _ := t.p.Size()
		room = max(width/4, 16)
	}
	if at := strings.Index(payload, t.Sought); at > room/4 && at+len(t.Sought) >= room {
		payload = "…" + strings.ToValidUTF8(payload[at-room/4:], "")
	}
	if most := 16 * room; len(payload) > most { // it may have a megabyte
		payload = strings.ToValidUTF8(payload[:most], "") + "…"
	}
	return widths.Truncate(Clean(payload), room, "…")
}

func statusCell(s rebase.Status) cell {
	styles := map[rebase.Status]style{"running": cyan, "succeeded": green, "failed": red, "cancelled": dim}
	return cell{Clean(string(s)), styles[s]}
}

// A jobRecord is a row of rebase.jobs, without the fence, with its rows in rebase.details and rebase.conditions.
type jobRecord struct {
	ID             int64             `json:"id"`
	Task           string            `json:"task"`
	Lane           string            `json:"lane"`
	Status         rebase.Status     `json:"status"`
	RunAt          *time.Time        `json:"run_at"`
	ExpiresAt      *time.Time        `json:"expires_at"`
	Attempts       int               `json:"attempts"`
	MaxAttempts    int               `json:"max_attempts"`
	Runs           int               `json:"runs"`
	IdempotencyKey *string           `json:"idempotency_key"`
	LockedBy       *string           `json:"locked_by"`
	LockedUntil    *time.Time        `json:"locked_until"`
	StartedAt      *time.Time        `json:"started_at"`
	FinishedAt     *time.Time        `json:"finished_at"`
	LastError      *string           `json:"last_error"`
	Slot           *time.Time        `json:"slot"`
	CreatedAt      time.Time         `json:"created_at"`
	UpdatedAt      time.Time         `json:"updated_at"`
	Meta           map[string]string `json:"meta"`
	History        []attemptRecord   `json:"history"`
	Payload        json.RawMessage   `json:"payload"`
	Parent         *int64            `json:"parent"`
	Progress       *rebase.Progress  `json:"progress"`
	Result         json.RawMessage   `json:"result"`
	Sequence       *string           `json:"sequence"`
	After          []int64           `json:"after"`
	Parked         bool              `json:"parked"`
	Awaits         *string           `json:"awaits"`
}

type attemptRecord struct {
	Attempt   int        `json:"attempt"`
	Run       int        `json:"run"`
	StartedAt *time.Time `json:"started_at"`
	EndedAt   time.Time  `json:"ended_at"`
	Worker    string     `json:"worker"`
	Outcome   string     `json:"outcome"`
	Error     string     `json:"error"`
	Step      string     `json:"step,omitzero"`
}

func recordOf(j *rebase.Job, waits Waits) jobRecord {
	r := jobRecord{
		ID: j.ID, Task: j.Task, Lane: j.Lane, Status: j.Status, RunAt: &j.RunAt, Attempts: j.Attempts, MaxAttempts: j.MaxAttempts, Runs: j.Runs,
		IdempotencyKey: OrNull(j.IdempotencyKey), LockedBy: OrNull(j.LockedBy), LockedUntil: j.LockedUntil, StartedAt: j.StartedAt,
		FinishedAt: j.FinishedAt, LastError: OrNull(j.LastError), Slot: OrNull(j.Slot), CreatedAt: j.CreatedAt, UpdatedAt: j.UpdatedAt,
		Meta: j.Meta, Payload: j.Payload, Parent: OrNull(j.Parent), Progress: OrNull(j.Progress), Result: j.Result,
		Sequence: OrNull(j.Sequence), After: j.After, Parked: j.Parked(), Awaits: waits[j.ID].Name, ExpiresAt: j.ExpiresAt,
	}
	hasConditions := j.Sequence != "" || j.After != nil
	if hasConditions && j.RunAt.Equal(schema.LastTime) {
		r.RunAt = nil // a parent keeps the time of its row, because scripts expect a time
	}
	for _, h := range j.History {
		r.History = append(r.History, attemptRecord{h.Attempt, h.Run, OrNull(h.StartedAt), h.EndedAt, h.Worker, h.Outcome, h.Error, h.Step})
	}
	return r
}

// pairs formats a map, ordered by key.
func pairs(m map[string]string) string {
	var list []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		list = append(list, Label(k)+"="+Label(m[k]))
	}
	return strings.Join(list, " ")
}

// A descendantRecord describes the job on which a waiting parent depends.
type descendantRecord struct {
	jobRecord
	Reason      rebase.Reason `json:"reason"`
	Explanation string        `json:"explanation"`
}

func descendantOf(x *rebase.Explanation) *descendantRecord {
	d := x.Descendant
	if d == nil {
		return nil
	}
	return &descendantRecord{recordOf(d.Job, waitOf(d)), d.Reason, d.String()}
}

// PrintExplanation prints a job with all its fields, its history, and the reason for its state. With --json, it
// calls read for each value of a step that x lacks.
func (p *Printer) PrintExplanation(x *rebase.Explanation, children listing.Children, read ValueReader) error {
	if p.JSON {
		return p.printWithSteps(x, read, struct {
			jobRecord
			Reason      rebase.Reason     `json:"reason"`
			Explanation string            `json:"explanation"`
			WaitsFor    []int64           `json:"waits_for,omitempty"`
			Descendant  *descendantRecord `json:"descendant,omitempty"`
			Source      int64             `json:"source,omitempty"`
			Subscribers []int64           `json:"subscribers,omitempty"`
			Children    map[string]int    `json:"children,omitempty"`
			Capped      bool              `json:"children_capped,omitempty"`
			Version     int               `json:"version,omitempty"`
			Needed      int               `json:"needed_version,omitempty"`
		}{recordOf(x.Job, waitOf(x)), x.Reason, x.String(), x.WaitsFor, descendantOf(x), x.Job.Source, x.Subscribers, children.Counts, children.Capped,
			x.Job.Version, x.NeededVersion})
	}
	j := x.Job
	fmt.Fprintf(p.Out, "%s\n\n", p.wrap(Clean(x.String()), ""))
	at := func(t *time.Time) string {
		if t == nil || t.IsZero() {
			return ""
		}
		return Instant(*t) + "  " + p.paint(dim, Since(x.At, *t))
	}
	runAt := at(&j.RunAt)
	waitsIndefinitely := x.Awaits != nil && x.Awaits.Deadline.IsZero()
	if j.Parked() || waitsIndefinitely {
		runAt = waitOf(x).when(j, x.At)
	} else if j.FinishedAt != nil && j.RunAt.Equal(schema.LastTime) {
		runAt = "" // it was cancelled while it waited
	} else if format.ExpiresFirst(j) {
		runAt += ", which is after its expiry"
	}
	p.fields(
		"id", fmt.Sprint(j.ID),
		"task", Label(j.Task),
		"lane", Label(j.Lane),
		"status", p.paint(statusCell(j.Status).style, string(j.Status)),
		"attempts", fmt.Sprintf("%d of %d, %s", j.Attempts, j.MaxAttempts, format.Plural(j.Runs, "run")),
		"version", versionOf(x),
		"key", Label(j.IdempotencyKey),
		"meta", pairs(j.Meta),
		"sequence", Label(j.Sequence),
		"after", format.IDs(j.After, len(j.After)),
		"waits for", format.IDs(x.WaitsFor, len(x.WaitsFor)),
		"parent", onlyIf(j.Parent != 0, fmt.Sprint(j.Parent)),
		"source", onlyIf(j.Source != 0, fmt.Sprint(j.Source)),
		"subscribers", format.IDs(x.Subscribers, 10),
		"children", children.Describe(format.Number),
		"progress", progress(j.Progress),
		"slot", at(&j.Slot),
		"created", at(&j.CreatedAt),
		"run at", runAt,
		"expiry", at(j.ExpiresAt),
		"started", at(j.StartedAt),
		"finished", at(j.FinishedAt),
		"locked by", Clean(j.LockedBy),
		"locked until", at(j.LockedUntil),
	)
	p.block("last error", j.LastError)
	p.steps(x)
	p.history(j)
	p.block("payload", format.Indent(j.Payload))
	p.block("body", bodyOf(j))
	p.block("result", format.Indent(j.Result))
	return nil
}

// versionOf returns the version of a job, or "" if any worker may run it.
func versionOf(x *rebase.Explanation) string {
	if x.NeededVersion > x.Job.Version {
		return fmt.Sprintf("%d; a patch needs a worker with at least Version %d", x.Job.Version, x.NeededVersion)
	}
	return onlyIf(x.Job.Version > 0, fmt.Sprint(x.Job.Version))
}

// bodyOf returns the body of a webhook, which the payload contains in base64. It returns "" for other jobs.
func bodyOf(j *rebase.Job) string {
	var delivery struct{ Body []byte }
	if j.Task != webhook.Task || json.Unmarshal(j.Payload, &delivery) != nil {
		return ""
	}
	return string(delivery.Body)
}

// progress formats a job's progress: "300 of 500 (60 %), rendering".
func progress(p rebase.Progress) string {
	var parts []string
	switch {
	case p.Total > 0:
		parts = append(parts, fmt.Sprintf("%s of %s (%s)", format.Number(p.Done), format.Number(p.Total), percent(float64(p.Done)/float64(p.Total))))
	case p.Done != 0:
		parts = append(parts, format.Number(p.Done))
	}
	if p.Note != "" {
		parts = append(parts, Clean(p.Note))
	}
	return strings.Join(parts, ", ")
}

// block prints a title and a text. If the text is empty, it prints nothing.
func (p *Printer) block(title, text string) {
	lines := cleanLines(text)
	if len(lines) == 1 && lines[0] == "" {
		return
	}
	fmt.Fprintf(p.Out, "\n%s\n", p.paint(bold, title))
	for _, line := range lines {
		fmt.Fprintln(p.Out, "  "+line)
	}
}

func (p *Printer) history(j *rebase.Job) {
	if len(j.History) == 0 {
		return
	}
	fmt.Fprintf(p.Out, "\n%s\n", p.paint(bold, "history"))
	t := p.table(">  RUN", ">ATTEMPT", "ENDED", "OUTCOME", ">TOOK", "WORKER", "STEP?", "ERROR")
	for _, h := range j.History {
		took := onlyIf(!h.StartedAt.IsZero(), Age(h.EndedAt.Sub(h.StartedAt)))
		t.add(h.Run, h.Attempt, Instant(h.EndedAt), outcomeCell(h.Outcome), took, Clean(h.Worker), Clean(h.Step), firstLine(format.Cause(h)))
	}
	t.flush(p.Out)
}

func outcomeCell(outcome string) cell {
	styles := map[history.Outcome]style{
		history.Succeeded: green, history.Marked: green,
		history.Failed: red, history.Dead: red, history.Crashed: red,
		history.Setback: yellow, history.Stopped: yellow, history.Tried: yellow, history.Snoozed: yellow, history.Restarted: yellow,
	}
	return cell{Clean(outcome), styles[history.Outcome(outcome)]}
}

// wrap breaks a sentence into lines that fit the terminal. The further lines begin with indent, and the first one
// follows such a text.
func (p *Printer) wrap(s, indent string) string {
	if !p.OutTTY {
		return s
	}
	width, _ := p.Size()
	var b strings.Builder
	at := len(indent)
	for i, word := range strings.Split(s, " ") {
		n := widths.StringWidth(word)
		switch {
		case i > 0 && at+1+n > width:
			b.WriteString("\n" + indent)
			at = len(indent)
		case i > 0:
			b.WriteByte(' ')
			at++
		}
		b.WriteString(word)
		at += n
	}
	return b.String()
}

// PrintExamples prints the first jobs of a total on standard error, where the question follows.
func (p *Printer) PrintExamples(jobs []*rebase.Job, total int, l Listing) {
	if total == 0 {
		return
	}
	streams := p.Streams
	streams.Out = p.Err
	streams.OutTTY = p.ErrTTY
	stderr := NewPrinter(streams)
	t := stderr.JobTable(l)
	for _, j := range jobs {
		_ = t.Job(j) // only JSON is printed immediately
	}
	t.Flush()
	if more := total - len(jobs); more > 0 {
		fmt.Fprintf(stderr.Out, "… %s\n", format.Plural(more, "more job"))
	}
	_ = stderr.Out.Flush() // like the errors of all messages, this one cannot be reported
}
