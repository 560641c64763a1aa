//go:build unix

// The rules about runs: the outcome of a run in the row must be the one that its handler noted,
// and two runs of a job are active at the same time only if the first had lost its job.

package rules

import (
	"slices"
	"strings"
	"time"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
)

// results: each result in a row is that of the handler's run with that fence, which has
// noted it before, and of no other; and none is recorded twice.
func (e *evidence) results() {
	for _, id := range e.ids {
		h := e.jobs[id]
		e.report.Runs += len(h.runs)
		e.runsAreClaims(h)
		for _, s := range h.spells {
			if s.left != nil {
				e.looked("results")
				if text := e.result(h, s); text != "" {
					e.wrong("results", id, "run %d was recorded as %s: %s", s.claim.Runs, s.how, text)
				}
			}
		}
	}
}

// runsAreClaims: a handler begins once, and only under a claim that was committed.
func (e *evidence) runsAreClaims(h *history) {
	seen := map[int64]bool{}
	for _, r := range h.runs {
		i := slices.IndexFunc(h.spells, func(s *spell) bool { return s.claim.Fence == r.begin.Fence })
		switch {
		case seen[r.begin.Fence]:
			e.wrong("results", h.id, "run %d began twice", r.begin.Run)
		case i < 0:
			e.wrong("results", h.id, "run %d began without a claim, fence %d", r.begin.Run, r.begin.Fence)
		case r.begin.At < h.spells[i].claim.At:
			e.wrong("results", h.id, "run %d began before its claim", r.begin.Run)
		case h.spells[i].how == record.LeftReleased && r.begin.At > h.spells[i].left.At:
			e.wrong("results", h.id, "run %d was given back, and began after that", r.begin.Run)
		}
		seen[r.begin.Fence] = true
	}
}

// comes lists, for each outcome in a row, the notes that its handler may have written. No job succeeds with half of
// its work. A run that has returned nil may be released, but counted requires an interruption.
var comes = map[string][]string{
	record.LeftSucceeded: {record.CameNil, record.CameUnsure},
	record.LeftFailed:    {record.CameFail, record.CameContext, record.CameInfra, record.CameCut, record.CameUnsure, record.CameUncommitted},
	record.LeftDead:      {record.CameFail, record.CamePermanent, record.CameContext, record.CameInfra, record.CameCut, record.CameUnsure, record.CameUncommitted},
	record.LeftSnoozed:   {record.CameSnooze},
	record.LeftSetback:   {record.CameInfra, record.CameCut, record.CameUnsure, record.CameContext, record.CameUncommitted}, // the last one after an outage
	record.LeftOff:       {record.CameCancelled, record.CameContext},
	record.LeftReleased:  {record.CameNil, record.CameHalf, record.CameFail, record.CameContext, record.CameInfra, record.CameCut, record.CameUnsure, record.CameUncommitted},
}

// result returns the fault in the end of a spell, or "" if there is none.
func (e *evidence) result(h *history, s *spell) string {
	r := s.run
	switch {
	case s.how == record.LeftReaped || s.how == record.LeftCancelled:
		return "" // its result no longer counted
	case s.how == record.LeftReleased && r == nil:
		return "" // it had not begun
	case r == nil:
		return "it never began"
	case s.timedOut() || e.lostTimeout(h.id, s):
		limit := TimedOut
		if h.states[0].Task != TaskTimed {
			limit = Longest
		}
		return unless(s.left.At-r.begin.At >= (limit-50*time.Millisecond).Microseconds(), "after "+seconds(s.left.At-r.begin.At))
	case s.how == record.LeftSucceeded && completes(r.begin.On):
		return "" // by CompleteTx, before it ended; see effectsOnce
	case r.end == nil:
		return "its handler has not returned"
	case r.end.At > s.left.At:
		return "its handler returned " + seconds(r.end.At-s.left.At) + " later"
	case r.end.What == record.CameNil && completes(r.begin.On) && (s.how == record.LeftFailed || s.how == record.LeftDead || s.how == record.LeftSetback) && e.lostEnd(h.id, s, s.left.At):
		e.saw("commits of CompleteTx lost, and recorded as not committed")
		return "" // which is what its worker found on the new primary
	case s.how == record.LeftReleased && e.lostEnd(h.id, s, s.left.At):
		e.saw("jobs given back whose results were lost")
		return ""
	case !slices.Contains(comes[s.how], r.end.What):
		return "its handler came to " + r.end.What + " " + r.end.Text
	}
	return e.counted(h, s)
}

// counted: infrastructure costs no attempt, and nothing else comes for free.
func (e *evidence) counted(h *history, s *spell) string {
	r, last := s.run, s.last
	most := h.states[0].MaxAttempts
	switch {
	case r.end.What == record.CameInfra && (s.how == record.LeftFailed || s.how == record.LeftDead) && last.Setbacks < maxSetbacks:
		return "infrastructure trouble used an attempt: " + r.end.Text
	case s.how == record.LeftDead && r.end.What != record.CamePermanent && last.Attempts < most:
		return "attempts were left"
	case s.how == record.LeftFailed && last.Attempts >= most:
		return "no attempt was left"
	case s.how == record.LeftReleased && r.end.On == "" && e.process(s.claim.Worker).term == 0 && !e.disturbed(e.process(s.claim.Worker), last.At, s.left.At):
		return "nothing had interrupted it: " + r.end.Text
	}
	return ""
}

// attempts: the row's count is the budget, and it is never exceeded. A run that
// was not yet recorded when its process died (claimed ahead, just begun) uses no attempt. The
// report contains the number of these runs.
func (e *evidence) attempts() {
	for _, id := range e.ids {
		h := e.jobs[id]
		paid := 0
		for _, s := range h.spells {
			e.looked("attempts")
			if s.before.Attempts == 0 {
				paid = 0 // first, given back, or retried
			}
			if s.run != nil && !gaveBack(s) {
				paid++
			}
			if s.claim.Attempts > h.states[0].MaxAttempts || paid > h.states[0].MaxAttempts {
				e.wrong("attempts", id, "run %d is attempt %d, and %d were paid for, of %d", s.claim.Runs, s.claim.Attempts, paid, h.states[0].MaxAttempts)
			}
			if s.run != nil && s.how == record.LeftReaped && gaveBack(s) {
				e.report.Facts["begun, reaped, not paid for"]++
			}
			if s.how == record.LeftReaped && s.left.Status == "pending" && s.last.Begun && s.last.Attempts >= h.states[0].MaxAttempts {
				e.wrong("attempts", id, "run %d was the last, and it was put back", s.claim.Runs)
			}
			if s.how != "" {
				e.report.Facts["runs "+s.how]++
			}
		}
	}
}

// gaveBack reports whether the attempt was given back.
func gaveBack(s *spell) bool { return s.left != nil && s.left.Attempts < s.last.Attempts }

// overlaps: two runs of a job are active at the same time only if the first had lost its lease, had
// timed out or was cancelled, and that before the second began. The first is the
// one that was claimed first: it may begin when it is lost already, in a process that was frozen.
func (e *evidence) overlaps() {
	for _, id := range e.ids {
		h := e.jobs[id]
		for i, r := range h.runs {
			for _, later := range h.runs[i+1:] {
				e.looked("overlaps")
				if !e.atWork(r, later.begin.At) {
					continue
				}
				e.report.Facts["overlapping runs"]++
				s, next := e.spell(id, r.begin.Fence), e.spell(id, later.begin.Fence)
				if s == nil || next == nil || s.run == nil || next.run == nil {
					continue // wrong by another rule
				}
				if next.claim.Seq < s.claim.Seq {
					s, next = next, s
				}
				lost := s.how == record.LeftReaped || s.how == record.LeftCancelled || s.timedOut() || e.lostTimeout(id, s)
				if !lost || s.left.At > next.run.begin.At {
					e.wrong("overlaps", id, "runs %d and %d were active at the same time, and the first had not lost its job (%s)", s.claim.Runs, next.claim.Runs, s.how)
				}
			}
		}
	}
}

// atWork reports whether a run's handler had not returned at a time, for all that is known.
func (e *evidence) atWork(r *handlerRun, at int64) bool {
	if r.end != nil {
		return r.end.At > at
	}
	p := e.process(r.begin.Process)
	return p.gone == 0 || p.gone > at
}

// leases: a job is taken back only when its lease has run out or, with lock files, its process has ended, and the lease of one that
// lives runs out only if something was done to its process.
func (e *evidence) leases() {
	for _, id := range e.ids {
		h := e.jobs[id]
		for _, s := range h.spells {
			e.looked("leases")
			if s.how != record.LeftReaped {
				e.toldForAReason(h, s)
				continue
			}
			reason := e.reason(h, s)
			ended := reason == "killed" || reason == "gone"
			switch early := s.last.LockedUntil - s.left.At; {
			case early < 0:
			case ended && e.LockFiles:
				e.report.Facts["reaped early by a lock file"]++
			default:
				e.wrong("leases", id, "run %d was taken back %s before its lease was over", s.claim.Runs, seconds(early))
			}
			if reason == "" {
				e.wrong("leases", id, "run %d was taken from %s, to which nothing had been done since it last renewed, %s before",
					s.claim.Runs, s.claim.Worker, seconds(s.left.At-s.last.At))
			}
			e.report.Facts["reaped: "+strings.ReplaceAll(reason, "-", " ")]++
		}
	}
}

// toldForAReason: a handler whose job was not taken is notified of a lost lease only if
// its process could not renew. Here the server's troubles are a reason as well.
func (e *evidence) toldForAReason(h *history, s *spell) {
	if s.run == nil || s.run.end == nil || e.cut != 0 && s.run.end.At > e.cut || s.how == record.LeftCancelled || s.run.end.On != rebase.ErrLeaseLost.Error() {
		return
	}
	if p := e.process(s.claim.Worker); !e.disturbed(p, s.run.end.At-e.Visibility.Microseconds(), s.run.end.At) {
		e.wrong("leases", h.id, "run %d of %s was notified of a lost lease, although no fault had affected it", s.claim.Runs, s.claim.Worker)
	}
}
