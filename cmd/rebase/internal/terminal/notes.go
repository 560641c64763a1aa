package terminal

import (
	"fmt"
	"io"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/format"
)

// Rates, limits, topics, blocked sequences, and jobs that the database rejects. The commands stats and watch print them
// in tables below the tasks, and only if there are any.

// notesMax is the maximum number of rows in such a table. There can be a limit for each customer.
const notesMax = 20

func (p *Printer) notes(w io.Writer, s *rebase.Stats) {
	limits := p.limitTable()
	topics := p.table("TASK", "TOPICS")
	for _, t := range s.Tasks {
		for _, l := range inForce(&t) {
			limits.limit(&t, l)
		}
		if len(t.Topics) > 0 {
			topics.add(Label(t.Task), labels(t.Topics))
		}
	}
	rejected := p.table(">REJECTED JOB", "TASK", "ERROR OF THE DATABASE")
	for _, j := range s.SetAside {
		id := "all"
		if j.ID > 0 {
			id = fmt.Sprint(j.ID)
		}
		rejected.add(cell{id, red}, Label(j.Task), firstLine(j.Error))
	}
	blocked := p.table("BLOCKED SEQUENCE", "TASK", ">WAITING", "SINCE", "REPAIR")
	for _, b := range s.Blocked {
		blocked.add(cell{Label(b.Sequence), red}, Label(b.Task), format.AtLeast(b.Waiting, b.Waiting >= rebase.BlockedCap), Since(s.At, b.Since),
			p.Command(Redrive(b.ID, rebase.StatusFailed)))
	}
	for _, t := range []*Table{limits, topics, blocked, rejected} {
		if len(t.rows) == 0 {
			continue
		}
		more := len(t.rows) - notesMax
		t.rows = t.rows[:min(len(t.rows), notesMax)]
		fmt.Fprintln(w)
		t.flush(w)
		if more > 0 {
			fmt.Fprintf(w, "… %s; --json prints all\n", format.Plural(more, "more row"))
		}
	}
}

// jobless reports whether a task has no jobs. Stats contains such a task because of its limits or topics, and does not
// count its workers.
func jobless(t *rebase.TaskStats) bool {
	return t.Ready+t.Scheduled+t.Running+t.ClaimedAhead+t.DeadLetters+t.Replacements == 0 && t.OldestReady == 0
}

// taskNotes are the fields of a task that stats --json and watch --json have in common.
type taskNotes struct {
	Rate         *rateRecord   `json:"rate"`
	Limits       []limitRecord `json:"limits"`
	Topics       []string      `json:"topics"`
	Replacements int           `json:"replacements"`
	LaneRate     *rateRecord   `json:"lane_rate"`
	Parked       int           `json:"parked"`
	Blocked      int           `json:"blocked_sequences"`
}

type blockedRecord struct {
	Sequence string    `json:"sequence"`
	ID       int64     `json:"id"`
	Task     string    `json:"task"`
	Since    time.Time `json:"since"`
	Waiting  int       `json:"waiting"`
}

func blockedOf(s *rebase.Stats) []blockedRecord {
	list := []blockedRecord{}
	for _, b := range s.Blocked {
		list = append(list, blockedRecord(b))
	}
	return list
}

type setAsideRecord struct {
	ID    *int64 `json:"id"`
	Task  string `json:"task"`
	Error string `json:"error"`
}

func notesOf(t *rebase.TaskStats) taskNotes {
	return taskNotes{rateOf(t.Rate), limitsOf(t, t.Limits), append([]string{}, t.Topics...), t.Replacements, rateOf(t.LaneRate), t.Parked, t.BlockedSequences}
}

func setAsideOf(s *rebase.Stats) []setAsideRecord {
	list := []setAsideRecord{}
	for _, j := range s.SetAside {
		list = append(list, setAsideRecord{OrNull(j.ID), j.Task, j.Error})
	}
	return list
}
