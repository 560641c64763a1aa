//go:build unix

// The rules about rows: which jobs exist, how a row may change, when it may go. They need
// the audit and what enqueuers and operators have noted, and no handler.

package rules

import (
	"fmt"
	"time"

	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
)

// committed: every committed job is there, no job that was rolled back ever was, and there are
// no other jobs. A duplicate's job is one of the same task and key.
func (e *evidence) committed() {
	made := map[int64]*record.State{} // by n
	for _, id := range e.ids {
		s := e.jobs[id].states[0]
		switch {
		case s.Op != "I":
			e.wrong("committed", id, "its audit begins with %q", s.Op)
		case s.N == 0 && s.Slot == 0:
			e.wrong("committed", id, "it was made without a call")
		case s.N != 0 && made[s.N] != nil:
			e.wrong("committed", id, "it was made twice: n %d is job %d too", s.N, made[s.N].ID)
		case s.N != 0:
			made[s.N] = s
		}
	}
	for _, f := range e.Effects {
		if f.Child {
			e.child(f, made)
		}
	}
	for _, n := range e.notes {
		if n.Kind == record.Enqueue {
			e.enqueued(n, made)
		}
	}
	for n, s := range made {
		e.wrong("committed", s.ID, "it was made without a call: n %d", n)
	}
	e.report.Jobs = len(e.ids)
}

// enqueued holds one note against the rows, and takes its job from those that are left.
func (e *evidence) enqueued(n record.Note, made map[int64]*record.State) {
	e.looked("committed")
	s := made[n.N]
	delete(made, n.N)
	switch n.What {
	case record.Committed:
		if s == nil && (e.cut != 0 || e.lostJob(n)) {
			return // the old primary may have been killed before this commit
		}
		if s == nil || s.ID != n.Job {
			e.wrong("committed", n.Job, "n %d was committed and is not there", n.N)
		} else if s.Task != n.Task || s.Key != n.Key {
			e.wrong("committed", n.Job, "it is another job: task %q, key %q instead of %q, %q", s.Task, s.Key, n.Task, n.Key)
		}
	case record.RolledBack, "duplicate":
		if s != nil {
			e.wrong("committed", s.ID, "n %d was %s, and is there", n.N, n.What)
		}
		if n.What == "duplicate" && n.Job != 0 && e.cut == 0 { // it may be of the new primary's
			e.duplicate(n)
		}
	}
}

func (e *evidence) duplicate(n record.Note) {
	h := e.jobs[n.Job]
	if e.loss != nil && (h == nil || h.states[0].Task != n.Task || h.states[0].Key != n.Key) {
		h = e.loss.old.jobs[n.Job] // lost, and the id is perhaps another's
	}
	if h == nil || h.states[0].Task != n.Task || h.states[0].Key != n.Key {
		e.wrong("committed", n.Job, "n %d was called its duplicate: task %q, key %q", n.N, n.Task, n.Key)
	}
}

// child: a job that a handler made together with an effect is there if and only if the effect is.
func (e *evidence) child(f record.Effect, made map[int64]*record.State) {
	e.looked("committed")
	n := record.ChildOf(f.Job, f.Fence)
	s := made[n]
	delete(made, n)
	if s == nil || s.XID != f.XID {
		e.wrong("committed", f.Job, "the job that was made with its effect is not there")
	}
}

// rows: a row changes as the queue's states allow, and in no other way.
func (e *evidence) rows() {
	fences := map[int64]string{} // whose a token is
	for _, id := range e.ids {
		h := e.jobs[id]
		for i, s := range h.states[1:] {
			e.looked("rows")
			if text := e.change(h.states[i], s, h.states[0].MaxAttempts); text != "" {
				e.wrong("rows", id, "%s: %s, fence %d, attempts %d → %s, fence %d, attempts %d", text,
					h.states[i].Status, h.states[i].Fence, h.states[i].Attempts, s.Status, s.Fence, s.Attempts)
			}
		}
		seen := map[int64]bool{}
		for _, s := range h.spells {
			f := s.claim.Fence
			if owner := fences[f]; seen[f] || owner != "" && owner != s.claim.Worker {
				e.wrong("rows", id, "the token %d was used before", f)
			}
			seen[f], fences[f] = true, s.claim.Worker
		}
		if last := h.states[len(h.states)-1]; e.cut == 0 && last.Op != "D" && !last.Finished() {
			e.wrong("rows", id, "it is %s at the end", last.Status)
		}
	}
	if e.Claims > 0 && e.cut == 0 {
		e.wrong("rows", 0, "%d claims are left in the ledger", e.Claims)
	}
}

// change returns the fault of a step, or "" if there is none.
func (e *evidence) change(a, b *record.State, most int) string {
	switch {
	case a.Op == "D":
		return "after its deletion"
	case b.Op == "D" && !a.Finished():
		return "deleted before its end"
	case b.Op == "D":
		return ""
	case b.Op != "U":
		return "made again"
	case b.Finished() != (b.FinishedAt != 0), b.Attempts < 0, b.Attempts > most:
		return "a row that should not be"
	case a.Finished() && b.Status == "pending":
		return unless(b.Attempts == 0 && b.Crashes == 0 && b.Fence == 0, "a retry that is none")
	case a.Finished():
		return "changed after its end"
	case a.Status == "pending" && b.Status == "running":
		return claimed(a, b)
	case a.Status == "pending" && b.Status == "cancelled":
		return unless(b.Fence == 0 && b.Attempts == a.Attempts, "a cancel that is none")
	case a.Status == "pending":
		return "changed while it was pending"
	case b.Status == "running":
		return unless(b.Fence == a.Fence && b.Attempts == a.Attempts && b.Runs == a.Runs && b.Worker == a.Worker && b.LockedUntil >= a.LockedUntil, "a renewal that is none")
	}
	return left(a, b)
}

func claimed(a, b *record.State) string {
	switch {
	case b.Fence <= 0 || b.Worker == "" || b.LockedUntil <= b.At-time.Minute.Microseconds():
		return "a claim that is none"
	case b.Attempts != a.Attempts+1 || b.Runs != a.Runs+1:
		return "a claim that was not counted"
	case a.RunAt > b.At:
		return fmt.Sprintf("claimed %s before it was due", seconds(a.RunAt-b.At))
	}
	return ""
}

// left checks how a job left the status running. Other rules check whether that was right.
func left(a, b *record.State) string {
	how := record.Leaving(a, b)
	kept, given := b.Attempts == a.Attempts, b.Attempts == a.Attempts-1
	switch how {
	case "":
		return "taken out of running in no way that there is"
	case record.LeftSnoozed, record.LeftSetback, record.LeftReleased:
		return unless(given && b.Status == "pending", how+", and the attempt was not given back")
	case record.LeftReaped:
		if !a.Begun {
			return unless(given && b.Status == "pending", "reaped before it began, and the attempt was not given back")
		}
		if b.Crashes == 1 && b.Status == "pending" {
			return unless(given, "reaped for the first time, and the attempt was not given back")
		}
	}
	return unless(kept, how+", and the attempts changed")
}

func unless(ok bool, text string) string {
	if ok {
		return ""
	}
	return text
}

// deletions: only retention deletes, only what has ended long enough ago, and it hands over
// what it deletes.
func (e *evidence) deletions() {
	for _, id := range e.ids {
		h := e.jobs[id]
		last := h.states[len(h.states)-1]
		if last.Op != "D" {
			continue
		}
		e.looked("deletions")
		before := h.states[len(h.states)-2]
		keep := KeepFor
		if before.Status == "failed" {
			keep = KeepDeadFor
		}
		if early := before.FinishedAt + keep.Microseconds() - last.At; early > 0 {
			e.wrong("deletions", id, "deleted %s too early", seconds(early))
		}
		key := [2]int64{id, last.XID}
		if e.Archived[key] != 1 {
			e.wrong("deletions", id, "deleted, and archived %d times", e.Archived[key])
		}
		delete(e.Archived, key)
	}
	for key := range e.Archived {
		e.wrong("deletions", key[0], "archived, and not deleted")
	}
}
