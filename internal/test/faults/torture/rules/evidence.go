//go:build unix

// The evidence contains all records of a run, in the form that the
// rules need: each job's states from the audit, cut into spells (one for each claim),
// each spell with the handler's run from the record, and the faults with their victims and times.

package rules

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/verdict"
)

type evidence struct {
	Run
	*record.Audit
	notes     []record.Note
	faults    []record.Note // those of the notes
	jobs      map[int64]*history
	ids       []int64 // of all jobs, sorted
	processes map[string]*process
	report    *verdict.Report
	loss      *loss // nil without a failover
	cut       int64 // µs; when the server was killed for good whose evidence this is; 0: never
}

// A history is all that is known of a job.
type history struct {
	id     int64
	states []*record.State
	spells []*spell
	runs   []*handlerRun // in the order of their begin
}

// A spell is the time from a claim to the change that ended the job's status running.
type spell struct {
	before *record.State // the claim
	claim  *record.State
	last   *record.State // the claim or the last renewal
	left   *record.State // nil: never
	how    string        // it was left
	run    *handlerRun
}

// A handlerRun is one run of a handler by the record.
type handlerRun struct {
	begin record.Note
	end   *record.Note // nil: none was noted
}

// A process is a worker process by the record. Times are µs, 0 for never.
type process struct {
	name, slot  string
	start, gone int64
	exit        string
	killed      int64 // SIGKILL was sent
	term        int64 // SIGTERM was sent
	died        bool  // by a job that kills its process
	harm        []window
}

// A window is a time in which something was wrong.
type window struct {
	from, to int64
	what     string
}

// gather loads everything.
func (r Run) gather(ctx context.Context) (*evidence, error) {
	notes, err := record.Read(r.Dir)
	if err != nil {
		return nil, err
	}
	audit, err := record.ReadAudit(ctx, r.Server)
	if err != nil {
		return nil, fmt.Errorf("check: %w", err)
	}
	e := newEvidence(r, audit)
	e.notes = notes
	if r.Old != nil {
		audit, commits, err := r.witness(ctx)
		if err != nil {
			return nil, fmt.Errorf("check: the old primary: %w", err)
		}
		if err := audit.WriteStates(filepath.Join(r.Dir, "audit.old")); err != nil {
			return nil, err
		}
		e.compare(newEvidence(r, audit), commits)
	}
	e.sort()
	return e, e.WriteStates(filepath.Join(r.Dir, "audit"))
}

func newEvidence(r Run, audit *record.Audit) *evidence {
	return &evidence{Run: r, Audit: audit, report: verdict.NewReport(), jobs: map[int64]*history{}, processes: map[string]*process{}}
}

// sort builds histories, spells and processes.
func (e *evidence) sort() {
	e.sortStates()
	e.sortNotes()
	e.pair()
	if e.loss != nil {
		e.loss.old.pair()
		e.loss.old.processes, e.loss.old.faults = e.processes, e.faults
	}
}

// sortStates builds histories and spells.
func (e *evidence) sortStates() {
	for _, s := range e.States {
		h := e.jobs[s.ID]
		if h == nil {
			h = &history{id: s.ID}
			e.jobs[s.ID] = h
			e.ids = append(e.ids, s.ID)
		}
		h.states = append(h.states, s)
	}
	slices.Sort(e.ids)
	for _, h := range e.jobs {
		h.cut()
	}
}

// pair finds the handler's run of each spell.
func (e *evidence) pair() {
	for _, h := range e.jobs {
		for _, s := range h.spells {
			for _, r := range h.runs {
				if r.begin.Fence == s.claim.Fence && s.run == nil {
					s.run = r
				}
			}
		}
	}
}

// spell finds a job's spell by its fence, nil for none.
func (e *evidence) spell(job, fence int64) *spell {
	if h := e.jobs[job]; h != nil {
		for _, s := range h.spells {
			if s.claim.Fence == fence {
				return s
			}
		}
	}
	return nil
}

func (e *evidence) sortNotes() {
	open := map[[2]int64]*handlerRun{}
	for i := range e.notes {
		n := &e.notes[i]
		switch n.Kind {
		case record.Begin:
			r := &handlerRun{begin: *n}
			open[[2]int64{n.Job, n.Fence}] = r
			if e.loss.takes(r) {
				continue
			}
			if h := e.jobs[n.Job]; h != nil {
				h.runs = append(h.runs, r)
			} else {
				e.wrong("results", n.Job, "a job ran that is not in the audit: n %d, by %s", n.N, n.Process)
			}
		case record.End:
			if r := open[[2]int64{n.Job, n.Fence}]; r != nil {
				r.end = n
			}
			if n.What == record.CameDead {
				e.process(n.Process).died = true
			}
		case record.Start:
			p := e.process(n.On)
			p.start, p.slot = n.At, n.What
		case record.Dud:
			e.report.Facts["duds: "+n.What]++
		case record.Exit:
			p := e.process(n.On)
			p.gone, p.exit = n.At, n.What
		}
	}
	for _, n := range e.notes {
		if n.Kind == record.Fault {
			e.faults = append(e.faults, n)
			e.report.Faults[n.What]++
		}
	}
	for _, n := range e.notes {
		e.sortHarm(n)
	}
}

// process finds the process of a name, or of a worker's id, which begins with it.
func (e *evidence) process(name string) *process {
	name, _, _ = strings.Cut(name, "-")
	p := e.processes[name]
	if p == nil {
		p = &process{name: name}
		e.processes[name] = p
	}
	return p
}

// cut finds the spells.
func (h *history) cut() {
	var now *spell
	var before *record.State
	for _, s := range h.states {
		switch {
		case s.Op == "U" && s.Status == "running" && before != nil && before.Status != "running":
			now = &spell{before: before, claim: s, last: s}
			h.spells = append(h.spells, now)
		case now == nil:
		case s.Op == "U" && s.Status == "running":
			now.last = s
		default:
			now.left, now.how = s, record.Leaving(now.last, s)
			now = nil
		}
		before = s
	}
}

// timedOut reports whether a spell was ended by the attempt's timeout. It is a setback where the
// worker had lost its connection.
func (s *spell) timedOut() bool {
	return (s.how == record.LeftFailed || s.how == record.LeftDead || s.how == record.LeftSetback) && strings.HasPrefix(s.left.Error, "attempt timed out")
}

func seconds(µs int64) string { return fmt.Sprintf("%.3f s", time.Duration(µs*1000).Seconds()) }
