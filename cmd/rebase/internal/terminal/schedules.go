package terminal

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
	"github.com/rebasejobs/rebase/internal/upkeep/schedules"
)

// Schedules: a row in a list, and the JSON of a row.

// ScheduleTable returns a table of schedules.
func (p *Printer) ScheduleTable() *Table {
	return p.table("ID", "TASK", "CRON", "ZONE", "NEXT", "LAST SLOT", ">MISSED", "FROM", "STATE")
}

// Schedule adds a schedule. With JSON, it prints the schedule immediately. now is the time of the database.
func (t *Table) Schedule(s *rebase.ScheduleState, run schedules.Failure, now time.Time) error {
	if t.p.JSON {
		return t.p.PrintJSON(scheduleOf(s, run))
	}
	next := onlyIf(!s.NextRunAt.IsZero(), Since(now, s.NextRunAt))
	last := cmp.Or(onlyIf(!s.LastSlot.IsZero(), Instant(s.LastSlot)), "never")
	from := "run time"
	if s.Declared {
		from = "code"
	}
	state := cell{}
	switch {
	case s.Error != "":
		state = cell{"broken: " + firstLine(s.Error), red}
	case s.Paused:
		state = cell{"paused", yellow}
	case s.Orphaned:
		state = cell{"no worker declares it", yellow}
		next = ""
	case run.Dead:
		state = cell{fmt.Sprintf("last run failed: job %d", run.Job), red}
	case run.Job != 0:
		state = cell{fmt.Sprintf("last run failed: job %d will run again", run.Job), yellow}
	}
	t.addToList(Label(s.ID), Label(s.Task), slotsOf(s), Clean(cmp.Or(s.Zone, "UTC")), next, last, warn(format.Number(s.Missed), s.Missed > 0, yellow), from, state)
	return nil
}

// slotsOf returns the cron expression, or the interval without rounding: "every 1m30s".
func slotsOf(s *rebase.ScheduleState) string {
	if s.Every == 0 {
		return Clean(s.Cron)
	}
	var text strings.Builder
	text.WriteString("every ")
	left := s.Every
	for _, name := range []string{"d", "h", "min", "s"} {
		if n := left / periods[name]; n > 0 {
			fmt.Fprintf(&text, "%d%c", n, name[0])
			left %= periods[name]
		}
	}
	return text.String()
}

// A scheduleRecord is a row of rebase.schedules. Every, ExpiresIn and Spread are in seconds.
type scheduleRecord struct {
	ID          string            `json:"id"`
	Task        string            `json:"task"`
	Cron        string            `json:"cron"`
	Every       *float64          `json:"every"`
	Zone        string            `json:"zone"`
	NextRunAt   *time.Time        `json:"next_run_at"`
	LastSlot    *time.Time        `json:"last_slot"`
	Lane        string            `json:"lane"`
	MaxAttempts int               `json:"max_attempts"`
	ExpiresIn   *float64          `json:"expires_in"`
	Spread      float64           `json:"spread"`
	CatchUp     string            `json:"catch_up"`
	NoOverlap   bool              `json:"no_overlap"`
	Paused      bool              `json:"paused"`
	Missed      int64             `json:"missed"`
	Error       *string           `json:"error"`
	Declared    bool              `json:"declared"`
	Orphaned    bool              `json:"orphaned,omitempty"`
	LastFailed  bool              `json:"last_run_failed,omitempty"`
	Meta        map[string]string `json:"meta"`
	Payload     json.RawMessage   `json:"payload"`
}

func scheduleOf(s *rebase.ScheduleState, run schedules.Failure) scheduleRecord {
	catchUp := fmt.Sprintf("all %d", int(s.CatchUp))
	switch s.CatchUp {
	case rebase.CatchUpOne:
		catchUp = "one"
	case rebase.CatchUpSkip:
		catchUp = "skip"
	}
	payload, _ := s.Payload.(json.RawMessage) // always a json.RawMessage; nil is printed as null
	return scheduleRecord{
		ID: s.ID, Task: s.Task, Cron: s.Cron, Every: OrNull(s.Every.Seconds()), Zone: cmp.Or(s.Zone, "UTC"), NextRunAt: OrNull(s.NextRunAt), LastSlot: OrNull(s.LastSlot), Lane: s.Lane,
		MaxAttempts: s.MaxAttempts, Spread: s.Window.Seconds(), CatchUp: catchUp, NoOverlap: s.NoOverlap, Paused: s.Paused, Missed: s.Missed,
		Error: OrNull(s.Error), Declared: s.Declared, Orphaned: s.Orphaned, Meta: s.Meta, Payload: payload,
		LastFailed: run.Job != 0, ExpiresIn: OrNull(s.ExpiresIn.Seconds()),
	}
}

// RunTable returns a table of the jobs of one schedule.
func (p *Printer) RunTable(l Listing) *JobTable {
	return &JobTable{p.table("SLOT", ">ID", "STATUS", ">ATTEMPTS", "WHEN", ">TOOK", "LAST ERROR"), l}
}

// Run adds a job to a RunTable. With JSON, it prints the job immediately.
func (t *JobTable) Run(j *rebase.Job) error {
	if t.p.JSON {
		return t.p.PrintJSON(recordOf(j, t.Waits))
	}
	took := format.Style{Age: Age}.RunTime(j)
	t.addToList(Instant(j.Slot), j.ID, statusCell(j.Status), fmt.Sprintf("%d/%d", j.Attempts, j.MaxAttempts), t.Waits.when(j, t.Now), took, firstLine(j.LastError))
	return nil
}
