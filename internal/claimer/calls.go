package claimer

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/claimer/wakeup"
	"github.com/rebasejobs/rebase/internal/pg"
)

// Notified is called when a job of the task has become pending. One of the workers claims immediately. The others wait for its
// answer, and claim if none arrives.
func (k *Claimer) Notified(task string) {
	k.d.Lock()
	defer k.d.Unlock()
	now, s := time.Now(), &k.sleep
	wait, ok := k.calls.Call(task, k.Workers(), k.d.FreeLocked() <= 0)
	if !ok {
		return
	}
	k.byName[task].called = true
	s.recent = append(s.recent, now)
	if len(s.recent) > fastWakes {
		s.recent = slices.Delete(s.recent, 0, 1)
	}
	if len(s.recent) == fastWakes && now.Sub(s.recent[0]) < fastWindow {
		s.fast = true
		s.recent = s.recent[:0]
		k.awake()
	}
	if wait == 0 {
		k.d.Alarm.Wake()
	} else {
		k.d.Alarm.CallBy(now.Add(wait))
	}
}

// called plans what follows a call that no other worker has answered. The caller holds the dispatcher's lock.
func (k *Claimer) called() {
	if k.d.FreeLocked() > 0 {
		k.d.Alarm.Wake()
	} else {
		k.d.Alarm.PollAt = time.Time{}
	}
}

// Answered is called when another worker, or this one, has sent an answer.
func (k *Claimer) Answered(text string) {
	k.d.Lock()
	defer k.d.Unlock()
	next, ok := k.calls.Read(text)
	if ok && next > 0 {
		k.d.Alarm.By(time.Now().Add(next))
	}
	k.closeCalls()
}

func (k *Claimer) closeCalls() {
	if !k.calls.Open() {
		k.d.Alarm.CallAt = time.Time{}
	}
}

// settled returns the answers of a poll that has found no due job. The caller holds the dispatcher's lock.
func (k *Claimer) settled(p *plan, found *findings) []string {
	defer k.closeCalls()
	next := found.next
	for _, t := range p.tasks { // this worker may have no free slot when a lane has tokens again
		if at := t.resting.next(); !at.IsZero() {
			next = min(cmp.Or(next, pg.MaxDelay), max(time.Until(at), 1))
		}
	}
	return k.calls.Polled(p.position, taskNames(p.tasks), k.Workers(), next)
}

const answerSQL = `select pg_notify('` + pg.Channel + `', 'd:' || a.text) from unnest($1::text[]) a (text)`

// answer sends answers. If the server refuses them, the other workers claim.
func (k *Claimer) answer(answers []string) error {
	if len(answers) == 0 {
		return nil
	}
	err := k.session.Round(k.Base, k.Lease.Round(), pg.Statement{SQL: answerSQL, Args: []any{answers}})
	if err != nil && !pg.IsRejected(err) {
		return fmt.Errorf("answer: %w", err)
	}
	return nil
}

// Enqueued is called when this process has enqueued a job of the task. notified reports that sleeping workers are notified, and
// committed that the transaction has ended. It reports whether this worker serves the task.
func (k *Claimer) Enqueued(task string, notified, committed bool) bool {
	k.d.Lock()
	defer k.d.Unlock()
	a, now, calls := &k.d.Alarm, time.Now(), k.sleep.recent
	switch {
	case k.byName[task] == nil:
		return false
	case notified && k.sleep.locked && k.sleep.proven:
		// The notification usually arrives before the reply to the commit. If it does not arrive at all, the connection has
		// broken unnoticed.
		if heard := len(calls) > 0 && now.Sub(calls[len(calls)-1]) < wakeup.Longest; committed && !heard {
			a.CallBy(now.Add(wakeup.Longest))
		}
	case committed:
		a.Wake()
	default: // a series of quick polls finds the job when it is committed
		a.Soon(now)
	}
	return true
}
