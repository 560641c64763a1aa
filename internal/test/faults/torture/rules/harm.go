//go:build unix

// Harm excuses a lost lease. A fault of one process (a signal, its link, a machine that
// doesn't let it run) excuses it. A fault of the server, which affects all workers alike,
// does not: after an outage no job may be taken before all workers could renew.

package rules

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/rebasejobs/rebase/internal/test/faults/torture/record"
)

// after is how long harm continues when its cause is gone: until there is a new connection
// and the leases are renewed.
var after = (2500 * time.Millisecond).Microseconds()

// sortHarm takes a note of a fault or a stall in.
func (e *evidence) sortHarm(n record.Note) {
	w := window{n.From, n.At, n.What}
	switch {
	case n.Kind == record.Stall && n.Process == "harness":
		e.machine(window{n.From, n.At + after, "busy machine"})
	case n.Kind == record.Stall:
		p := e.process(n.Process)
		p.harm = append(p.harm, window{n.From, n.At + after, "stall"})
	case n.Kind != record.Fault:
	case n.What == "kill":
		e.process(n.On).killed = n.From
	case n.What == "term":
		e.process(n.On).term = n.From
	case n.What == "freeze", n.What == "blink":
		w.to += after
		p := e.process(n.On)
		p.harm = append(p.harm, w)
	case n.What == "slow server" && e.serverFault(w):
	case n.What == "slow server", n.What == "connections":
		w.to += after
		e.machine(w)
	case strings.HasPrefix(n.On, "slot"):
		w.to += after
		for _, p := range e.processes {
			if p.slot == n.On {
				p.harm = append(p.harm, w)
			}
		}
	}
}

// machine harms all processes.
func (e *evidence) machine(w window) {
	for _, p := range e.processes {
		p.harm = append(p.harm, w)
	}
}

// serverFault reports whether the server was harmed on purpose in a window.
func (e *evidence) serverFault(w window) bool {
	return slices.ContainsFunc(e.faults, func(n record.Note) bool {
		return n.What != "slow server" && (n.On == "server" || n.On == "tables" || isList(n.On)) && n.From <= w.to && w.from <= n.At+1_000_000
	})
}

// reason returns why the lease of a spell could run out, or "" if it should not have.
func (e *evidence) reason(h *history, s *spell) string {
	p := e.process(s.claim.Worker)
	until := s.left.At
	if p.killed != 0 && p.killed <= until {
		return "killed"
	}
	if p.gone != 0 && p.gone <= until {
		return "gone"
	}
	for _, w := range p.harm {
		if w.from <= until && s.last.At <= w.to {
			return w.what
		}
	}
	if s.run != nil && locksItself(s.run) {
		return "its own transaction"
	}
	id := strconv.FormatInt(h.id, 10)
	for _, n := range e.faults {
		if n.What == "row locks" && n.From <= until && s.last.At <= n.At+after && slices.Contains(strings.Fields(n.On), id) {
			return "row lock"
		}
	}
	if e.lostEnd(h.id, s, until) {
		return "its end is lost"
	}
	return ""
}

// locksItself: from CompleteTx to the end of its transaction a job's row is locked, and so
// neither renewed nor taken; if it is rolled back after the lease has run out, both may
// come first.
func locksItself(r *handlerRun) bool {
	return completes(r.begin.On) && (r.end == nil || r.end.At-r.begin.At > time.Second.Microseconds())
}

func completes(does string) bool {
	return does == record.DoesComplete || does == record.DoesUndo || does == record.DoesForget
}

func isList(s string) bool {
	_, err := strconv.ParseInt(strings.TrimSpace(strings.SplitN(s, " ", 2)[0]), 10, 64)
	return err == nil
}

// disturbed reports whether a process was harmed, or the server was, at a time.
func (e *evidence) disturbed(p *process, from, to int64) bool {
	for _, w := range p.harm {
		if w.from <= to && from <= w.to {
			return true
		}
	}
	return e.serverFault(window{from: from, to: to + after})
}
