package behaviour_test

// Repairs in the model: Restart, Reclaim, Edit and the forced mark. The model applies what each call has reported, and the check after
// the step requires that it is true of the rows.

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/rebasejobs/rebase"
	"github.com/rebasejobs/rebase/internal/display/action"
	"github.com/rebasejobs/rebase/internal/test/stepper"
)

// A modelAttempt is a job and the token of its claim.
type modelAttempt struct{ id, token int64 }

// drawRunning usually starts a job with a key, and leaves a replacement that waits for it, because other operations rarely reach that
// state. It returns nil if there is no job.
func (m *model) drawRunning(rt *rapid.T) *modelJob {
	if rapid.IntRange(0, 2).Draw(rt, "as it is") == 2 {
		return m.drawLikely(rt, (*modelJob).running)
	}
	task := rapid.SampledFrom(modelTasks).Draw(rt, "task")
	m.replaceOf(rt, task, true)
	m.settle()
	m.claimOf(rt, task, false, false)
	m.replaceOf(rt, task, rapid.Bool().Draw(rt, "replace"))
	m.settle()
	return m.drawLikely(rt, func(j *modelJob) bool { return j.running() && j.key == "a" })
}

// drawLikely usually chooses a job that matches. It returns nil if there is no job.
func (m *model) drawLikely(rt *rapid.T, match func(*modelJob) bool) *modelJob {
	if ids := m.anyIDs(match); len(ids) > 0 && rapid.IntRange(0, 3).Draw(rt, "any job") < 3 {
		return m.jobs[rapid.SampledFrom(ids).Draw(rt, "job")]
	}
	return m.drawJob(rt)
}

func (j *modelJob) running() bool { return j.status == rebase.StatusRunning }

// restart may be followed by an enqueue, which a worker then applies together with the earlier ones.
func (m *model) restart(rt *rapid.T) {
	j := m.drawRunning(rt)
	if j == nil {
		return
	}
	delay := rapid.SampledFrom([]time.Duration{time.Hour, 0}).Draw(rt, "delay")
	err := m.q.Restart(m.t.Context(), j.id, delay)
	if !j.running() {
		require.ErrorAs(rt, err, new(*rebase.StateError))
		return
	}
	require.NoError(rt, err)
	m.restarted(j, delay)
	if rapid.Bool().Draw(rt, "enqueue follows") {
		m.replaceOf(rt, j.task, rapid.Bool().Draw(rt, "replace"))
	}
}

func (m *model) restarted(j *modelJob, delay time.Duration) {
	m.restarts[modelAttempt{j.id, j.fence}] = true
	j.awaits, j.fence = j.fence, 0
	j.status, j.due, j.crashes, j.setbacks = rebase.StatusPending, delay == 0, 0, 0
	j.attempts--
	j.note()
	if r := m.next[modelKey{j.task, j.key}]; r != nil {
		r.beforeRestart = true
	}
}

// letGo follows every step. A restarted job waits exactly as long as its worker has not ended the attempt. The second that
// the old handler then gets would end while the test is at work, so it ends here.
func (m *model) letGo() {
	for _, j := range m.jobs {
		holds := func(h stepper.Hold) bool { return h.Job().ID == j.id && h.Job().Fence == j.awaits }
		if j.finished() || !slices.ContainsFunc(slices.Concat(m.holds...), holds) {
			j.awaits = 0
		}
	}
	m.exec(`update rebase.jobs set run_at = now()
		where status = 'pending' and locked_until is null and run_at between now() and now() + interval '1 s' and history @> '[{"outcome": "restarted"}]'`)
}

// awaiting returns the restarted jobs that wait for an attempt of the worker.
func (m *model) awaiting(w int) []int64 {
	return m.anyIDs(func(j *modelJob) bool {
		return slices.ContainsFunc(m.holds[w], func(h stepper.Hold) bool { return h.Job().ID == j.id && h.Job().Fence == j.awaits })
	})
}

// reclaim takes all jobs from a worker, which may be alive and renew before the reaper comes. One job may be locked until the
// reaper's second turn.
func (m *model) reclaim(rt *rapid.T) {
	if rapid.Bool().Draw(rt, "after a restart") {
		m.restart(rt)
		m.settle()
	}
	w, by := rapid.IntRange(0, 1).Draw(rt, "worker"), rapid.IntRange(0, 1).Draw(rt, "by")
	restarted := m.awaiting(w)
	held := slices.Clone(restarted)
	for _, h := range m.holds[w] {
		if m.valid(h) {
			held = append(held, h.Job().ID)
		}
	}
	var locked int64
	if len(held) > 0 && rapid.Bool().Draw(rt, "locked") {
		locked = rapid.SampledFrom(held).Draw(rt, "job")
	}
	want := len(held)
	if slices.Contains(restarted, locked) {
		want--
	}
	release := m.lock(locked)
	defer release()
	n, err := m.q.Reclaim(m.t.Context(), m.workers[w].Recorder.Worker)
	require.NoError(rt, err)
	require.Equal(rt, want, n)
	if locked != 0 {
		require.NoError(rt, m.workers[by].Reap())
	}
	release()
	if locked == 0 && rapid.Bool().Draw(rt, "alive") {
		require.NoError(rt, m.workers[w].Renew())
		m.renewed(rt, w)
	}
	m.takeBack(rt, w, by)
}

// edit changes the payload, the time or the lane. A job that waits for others, and a dead letter, get their time later.
func (m *model) edit(rt *rapid.T) {
	j := m.drawLikely(rt, func(j *modelJob) bool { return j.awaits != 0 || m.parked[j.id] || j.status == rebase.StatusFailed })
	if j == nil {
		return
	}
	m.payloads++
	e := rebase.Edit{Payload: m.payloads}
	if rapid.Bool().Draw(rt, "lane") {
		e.Lane = new(rapid.SampledFrom(modelLanes[j.task]).Draw(rt, "new lane"))
	}
	shift := rapid.SampledFrom([]time.Duration{time.Hour, -time.Minute, 0}).Draw(rt, "time")
	if shift != 0 {
		e.RunAt = time.Now().Add(shift)
	}
	q, done := m.disturb(rt, j.task)
	err := q.Edit(m.t.Context(), j.id, e)
	done()
	if j.status != rebase.StatusPending && j.status != rebase.StatusFailed {
		require.ErrorAs(rt, err, new(*rebase.StateError))
		return
	}
	require.NoError(rt, err)
	j.payload, j.lane = e.Payload.(int), *cmp.Or(e.Lane, &j.lane)
	j.note()
	switch {
	case shift == 0:
	case m.parked[j.id] || j.finished():
		m.later[j.id] = shift > 0
	default:
		j.due = shift < 0
	}
}

// forceMark lets the workers act between the restart and the mark, which is when a waiting replacement could start.
func (m *model) forceMark(rt *rapid.T) {
	j := m.drawRunning(rt)
	if j == nil {
		return
	}
	wasRunning := j.running()
	q, done := m.disturb(rt, j.task)
	var errs []error
	var restarted, acted, due bool
	if wasRunning {
		done()
		q, m.tracer.before = m.traced, func(sql string) {
			if restarted && !acted {
				acted = true
				for _, w := range m.workers {
					errs = append(errs, w.Renew(), w.TakeOver())
				}
				errs = append(errs, m.pool.QueryRow(m.t.Context(), `select run_at < now() + interval '30 min' from rebase.jobs where id = $1`, j.id).Scan(&due))
			}
			restarted = restarted || strings.Contains(sql, "'outcome', 'restarted'")
		}
	}
	interrupted, err := action.ForceMark(m.t.Context(), q, j.id, "by hand")
	done()
	require.Equal(rt, []bool{wasRunning, wasRunning}, []bool{interrupted, acted})
	require.NoError(rt, cmp.Or(append(errs, nil)...))
	require.False(rt, due, "job %d could start before its mark", j.id)
	if j.status == rebase.StatusCancelled {
		require.ErrorAs(rt, err, new(*rebase.StateError))
		return
	}
	require.NoError(rt, err)
	if wasRunning {
		m.restarted(j, time.Hour)
		for w := range m.workers {
			m.renewed(rt, w)
		}
		m.applyTo(j)
	}
	if j.status != rebase.StatusSucceeded {
		j.status, j.fence, j.crashes, j.setbacks = rebase.StatusSucceeded, 0, 0, 0
		j.note()
	}
}
