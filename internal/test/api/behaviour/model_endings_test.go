package behaviour_test

// How jobs end in the model: CompleteTx, leases that end, and what operators do.

import (
	"errors"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

func isSnooze(err error) bool    { return strings.HasPrefix(err.Error(), "rebase: snoozed") }
func isPermanent(err error) bool { return err.Error() == "no use" }

func isSetback(err error) bool {
	_, ok := errors.AsType[*pgconn.PgError](err)
	return ok
}

// complete uses CompleteTx and commits or rolls back; then the handler returns nil or an
// error.
func (m *model) complete(rt *rapid.T) {
	w, h, ok := m.drawHold(rt, func(h stepper.Hold) bool { return !h.Waiting() })
	if !ok {
		return
	}
	var returned error
	if rapid.Bool().Draw(rt, "returns an error") {
		returned = errors.New("boom")
	}
	tx, err := m.roles.worker.Begin(m.t.Context())
	require.NoError(rt, err)
	defer func() { _ = tx.Rollback(m.t.Context()) }()
	err = h.Job().CompleteTx(m.t.Context(), tx)
	if !m.valid(h) {
		require.ErrorIs(rt, err, rebase.ErrLeaseLost)
		m.finishStale(rt, w, h, returned)
		return
	}
	require.NoError(rt, err)
	j := m.jobs[h.Job().ID]
	if rapid.Bool().Draw(rt, "commit") {
		require.NoError(rt, tx.Commit(m.t.Context()))
		if j.history > 0 {
			j.note()
		}
		j.status, j.fence, j.crashes, j.setbacks, j.started = rebase.StatusSucceeded, -j.fence, 0, 0, true
		if rapid.Bool().Draw(rt, "renewed meanwhile") {
			require.NoError(rt, m.workers[w].Renew())
			m.forgetLost(w)
		}
	} else {
		require.NoError(rt, tx.Rollback(m.t.Context()))
		outcome := errors.New("not committed, or what the handler says")
		if returned == nil && m.cut[w] {
			outcome = new(pgconn.PgError) // the commit may have been lost with the connection: a setback
		}
		m.end(j, outcome)
	}
	lost := m.workers[w].LostLeases()
	m.workers[w].Finish(h, returned)
	require.NoError(rt, m.workers[w].Record())
	require.True(rt, h.Settled())
	require.Equal(rt, lost, m.workers[w].LostLeases())
	m.drop(w, h)
}

// finishStale: an attempt that has lost its job changes nothing.
func (m *model) finishStale(rt *rapid.T, w int, h stepper.Hold, returned error) {
	m.workers[w].Finish(h, returned)
	require.NoError(rt, m.workers[w].Record())
	require.True(rt, h.Settled())
	m.drop(w, h)
}

// forgetLost drops what a renewal has settled.
func (m *model) forgetLost(w int) {
	for _, h := range m.holds[w] {
		if j := m.jobs[h.Job().ID]; !h.Settled() && !h.Waiting() && m.valid(h) && j.status == rebase.StatusRunning {
			j.started = true
		}
	}
	m.holds[w] = slices.DeleteFunc(m.holds[w], stepper.Hold.Settled)
}

// giveBack is the first step of a shutdown: what waits goes back, its attempt unused.
func (m *model) giveBack(rt *rapid.T) { m.release(rt, rapid.IntRange(0, 1).Draw(rt, "worker")) }

func (m *model) release(rt *rapid.T, w int) {
	for _, h := range m.holds[w] {
		if j := m.jobs[h.Job().ID]; h.Waiting() && m.valid(h) {
			j.status, j.fence, j.started = rebase.StatusPending, 0, false
			j.attempts--
		}
	}
	m.workers[w].Release()
	require.NoError(rt, m.workers[w].Record())
	m.holds[w] = slices.DeleteFunc(m.holds[w], stepper.Hold.Settled)
}

// reap lets the leases of one worker run out; the other, or itself, takes its jobs back
// . The dead one doesn't know: its attempts are zombies from here on.
func (m *model) reap(rt *rapid.T) {
	dead, by := rapid.IntRange(0, 1).Draw(rt, "dead"), rapid.IntRange(0, 1).Draw(rt, "by")
	var tokens []int64
	for _, h := range m.holds[dead] {
		tokens = append(tokens, h.Job().Fence)
	}
	m.exec("update rebase.jobs set locked_until = now() - interval '1 s' where fence = any($1)", tokens)
	m.exec("update rebase.claims set locked_until = now() - interval '1 s' where token = any($1)", tokens)
	m.exec("update rebase.jobs set locked_until = now() - interval '1 s', run_at = "+wantedStart+" where id = any($1)", m.awaiting(dead))
	m.takeBack(rt, dead, by)
}

// takeBack runs the reaper after the leases of a worker have ended.
func (m *model) takeBack(rt *rapid.T, dead, by int) {
	for _, id := range m.awaiting(dead) {
		m.jobs[id].awaits = 0
	}
	var backed []int64
	for _, h := range m.holds[dead] {
		j := m.jobs[h.Job().ID]
		if !m.valid(h) {
			continue
		}
		j.fence = 0
		j.note()
		free := !j.crashed
		if j.crashed = true; !free {
			j.crashes = max(j.crashes+1, 2)
		}
		switch {
		case j.started && j.attempts >= j.max:
			j.status = rebase.StatusFailed
		case j.started:
			j.status, j.due = rebase.StatusPending, false
			backed = append(backed, j.id)
			if free {
				j.attempts--
			}
		default:
			j.status = rebase.StatusPending
			j.attempts--
		}
	}
	require.NoError(rt, m.workers[by].Reap())
	// The backoff would end while the test is at work.
	m.exec("update rebase.jobs set run_at = run_at + interval '1 hour' where id = any($1)", backed)
}

func (m *model) cancel(rt *rapid.T) {
	j := m.drawJob(rt)
	if j == nil {
		return
	}
	err := m.q.Cancel(m.t.Context(), j.id, "why")
	switch {
	case j.status == rebase.StatusCancelled:
		require.NoError(rt, err)
	case j.finished():
		require.ErrorAs(rt, err, new(*rebase.StateError))
	default:
		require.NoError(rt, err)
		m.cancelled([]int64{j.id}, false)
	}
}

func (m *model) retry(rt *rapid.T) {
	j := m.drawJob(rt)
	if j == nil {
		return
	}
	err := m.q.Retry(m.t.Context(), j.id)
	holder := m.holder(j.task, j.key)
	switch {
	case !j.finished():
		require.ErrorAs(rt, err, new(*rebase.StateError))
	case holder != nil:
		taken, ok := errors.AsType[*rebase.KeyTakenError](err)
		require.True(rt, ok, "%v", err)
		require.Equal(rt, holder.id, taken.ID)
	default:
		require.NoError(rt, err)
		m.retried(j.id)
	}
}

func (m *model) delete(rt *rapid.T) {
	j := m.drawJob(rt)
	if j == nil {
		return
	}
	err := m.q.Delete(m.t.Context(), j.id)
	if j.status == rebase.StatusRunning || m.isNeeded(j) {
		require.ErrorAs(rt, err, new(*rebase.StateError))
		return
	}
	require.NoError(rt, err)
	m.deleted(j.id)
}

// isNeeded reports whether the job has succeeded, and has a parent that has not.
func (m *model) isNeeded(j *modelJob) bool {
	p := m.jobs[m.parents[j.id]]
	return j.status == rebase.StatusSucceeded && p != nil && p.status != rebase.StatusSucceeded
}

// purge deletes all that has ended, except the jobs that others need.
func (m *model) purge(rt *rapid.T) {
	m.exec("update rebase.jobs set finished_at = finished_at - interval '1 s' where finished_at is not null")
	for range 4 { // each generation can outlast its parent by one sweep, and so can a success its dead letter
		require.NoError(rt, m.workers[0].Purge())
		m.deleted(m.anyIDs(func(j *modelJob) bool {
			p := m.jobs[m.parents[j.id]]
			parentNeedsIt := p != nil && p.status != rebase.StatusSucceeded
			return j.finished() && !parentNeedsIt && !m.holdsUpSequence(j) && !m.supersedes(j)
		})...)
	}
}

// supersedes reports whether the job is the newest success of its key, and is newer than a dead letter with that key.
func (m *model) supersedes(j *modelJob) bool {
	withKey := func(status rebase.Status) []int64 {
		return m.anyIDs(func(o *modelJob) bool { return o.status == status && o.task == j.task && o.key == j.key })
	}
	if j.key == "" || j.status != rebase.StatusSucceeded {
		return false
	}
	successes, dead := withKey(rebase.StatusSucceeded), withKey(rebase.StatusFailed)
	return j.id == successes[len(successes)-1] && len(dead) > 0 && dead[0] < j.id
}

// timePasses makes everything due that waits.
func (m *model) timePasses(*rapid.T) {
	m.exec("update rebase.jobs set run_at = least(run_at, now() - interval '1 s') where status = 'pending' and id = any($1)",
		m.anyIDs(func(j *modelJob) bool { return !m.parked[j.id] }))
	for _, j := range m.jobs {
		j.due = !m.parked[j.id]
	}
}
