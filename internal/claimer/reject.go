package claimer

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase/internal/claimer/rejected"
	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
)

// One claim statement changes many rows, so the database rejects all of it because of a single job: a constraint
// or a trigger of the application objects, or a unique index over running jobs. The claimer then claims each task
// alone, in small steps. If a step is rejected, it lists the jobs that the step would take, and claims them in parts
// until the rejected jobs are alone. It sets these aside (package rejected), and claims leave them out.
//
// If the database rejects maxRejected parts in a row and accepts none, the reason is not a single job. The whole task
// then rests.

const (
	maxRejected = 40
	// step is the size of a search's claims. The claim of a part locks all jobs of its step, so a large step makes each part
	// slow. A step has more jobs than can be set aside, so that it also includes others.
	step = rejected.Limit + 28
	// siftTurn is the time after which the other tasks may claim again.
	siftTurn = 50 * time.Millisecond
)

// rejectsJobs reports whether a claim failed with an error that a single job can cause. Timeouts, deadlocks, a
// server that is read-only and one without resources are not such errors.
func rejectsJobs(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.IsRejected(err) && len(pgErr.Code) == 5 && !slices.Contains([]string{"25", "40", "53", "55", "57"}, pgErr.Code[:2])
}

// A sifter finds the jobs that the database rejects.
type sifter struct{ *Claimer }

// retry repeats a claim that the database has rejected, without the jobs that are the reason. It returns the
// error if there are no such jobs.
func (k sifter) retry(p *plan, cause error) error {
	before := k.progress()
	if p.isolated != nil {
		one := &plan{isolated: p.isolated, room: 1, free: 1, tasks: []*task{p.isolated}, wants: []int{1}}
		if err := k.claimOrSift(one, k.sift); err != nil {
			return err
		}
	}
	if err := k.inSteps(p); err != nil {
		return err
	}
	if k.progress() == before {
		return cause
	}
	k.d.Wake("")
	return nil
}

// inSteps repeats a claim in steps, with at least one for each task. It sifts a rejected step immediately: the
// other tasks would take all free slots, and the search needs one.
func (k sifter) inSteps(p *plan) error {
	room := p.room
	for i, t := range p.tasks {
		for want, one := p.wants[i], k.alone(t); one != nil; one = k.alone(t) {
			if err := k.claimOrSift(one, func(*plan) error { room = 0; return k.sift(one) }); err != nil {
				return err
			}
			if k.claims.few {
				break
			}
			if want, room = want-one.room, room-one.room; min(want, room) <= 0 {
				break
			}
		}
	}
	return nil
}

// progress changes when jobs are claimed or set aside.
func (k sifter) progress() [2]int64 {
	k.d.Lock()
	defer k.d.Unlock()
	return [2]int64{k.d.Counts.Claimed, k.rejections}
}

// planOf plans a claim of the tasks for which match returns true; nil if there is no room.
func (k sifter) planOf(match func(*task) bool) *plan {
	k.d.Lock()
	defer k.d.Unlock()
	p := k.wants()
	if p == nil || k.d.StoppingLocked() {
		return nil
	}
	one := &plan{free: p.free, named: p.named}
	for i, t := range p.tasks {
		if match(t) {
			one.tasks, one.wants = append(one.tasks, t), append(one.wants, p.wants[i])
			one.room = min(one.room+p.wants[i], p.room)
		}
	}
	if one.room <= 0 {
		return nil
	}
	return one
}

// alone plans a step of one task.
func (k sifter) alone(t *task) *plan {
	p := k.planOf(func(o *task) bool { return o == t })
	if p != nil {
		p.room = min(p.room, step)
	}
	return p
}

// claimOrSift claims, and calls sift if the database rejects the claim.
func (k sifter) claimOrSift(p *plan, sift func(*plan) error) error {
	if p == nil {
		return nil
	}
	err := k.claim(p)
	if err != nil && rejectsJobs(err) {
		return sift(p)
	}
	return err
}

// sift claims the jobs of a plan in parts, and sets those aside that the database rejects.
func (k sifter) sift(p *plan) error {
	left, err := k.candidates(p)
	if err != nil {
		return err
	}
	var alone []rejected.Job
	began, t, claimed := time.Now(), p.tasks[0], false
	// A rejection is expensive, because pgx then prepares the statements again. So a part is halved without a claim if it must
	// contain the reason: it is the whole step, or the other half was accepted.
	guilty := 1 // the number of parts that are left when such a part is the first
	if len(left) > 1 {
		guilty = 0
	}
	for len(left) > 0 && err == nil {
		if len(left) == guilty && len(left[0]) > 1 {
			left.Rejected()
		}
		if time.Since(began) > siftTurn {
			select {
			case <-k.Stop:
				k.setAside(alone)
				return nil
			default:
			}
			err = k.claimOrSift(k.planOf(func(o *task) bool { return o != t }), func(*plan) error { return nil })
			began = time.Now() // not before the claim, which can take longer than a turn
			continue
		}
		switch cause := k.claimPart(p, left[0]); {
		case cause == nil:
			left.Done()
			t.rejected, claimed = 0, true
		case !rejectsJobs(cause):
			err = cause
		default:
			text := payload.Storable(pg.Advise(cause).Error(), 300)
			guilty = len(left)
			j, one := left.Rejected()
			if one {
				alone, guilty = append(alone, rejected.Job{ID: j.ID, Task: j.Task, Error: text}), 0
			}
			if j.Tries > 0 {
				continue // this rejection was expected, and proves nothing about the task
			}
			if t.rejected++; t.rejected >= maxRejected && !claimed {
				left, t.rejected, alone = nil, 0, append([]rejected.Job{{Task: t.Name, Error: text}}, alone...)
			}
		}
	}
	k.setAside(alone)
	return err
}

// candidates lists the jobs that a plan would claim. Those that were rejected before come last, each in a part of its own.
func (k sifter) candidates(p *plan) (left pg.Parts[rejected.Job], err error) {
	var jobs []rejected.Job
	v := k.variant()
	v.List = true
	batches, statements := k.statements(v, p)
	if err := k.round(statements...); err != nil {
		return nil, fmt.Errorf("claim: %w", err)
	}
	for _, b := range batches {
		jobs = append(jobs, b.listed...)
	}
	k.d.Lock()
	defer k.d.Unlock()
	var fresh []rejected.Job
	for _, j := range jobs {
		if j.Tries = k.aside.Tries(j.ID); j.Tries > 0 {
			left = append(left, []rejected.Job{j})
		} else {
			fresh = append(fresh, j)
		}
	}
	if len(fresh) > 0 {
		left = slices.Insert(left, 0, fresh)
	}
	return left, nil
}

func readListed(jobs *[]rejected.Job) func(pgx.Rows) error {
	return func(rows pgx.Rows) error {
		for rows.Next() {
			if r := pg.NewRow(rows, 0); !r.IsNull() {
				*jobs = append(*jobs, rejected.Job{ID: r.Int(), Task: r.Text(nil)})
			}
		}
		return rows.Err()
	}
}

// claimPart claims some jobs of a plan.
func (k sifter) claimPart(p *plan, jobs []rejected.Job) error {
	v := k.variant()
	for _, j := range jobs {
		v.Only = append(v.Only, j.ID)
	}
	batches, statements := k.statements(v, p)
	return k.send(batches, statements)
}

// setAside makes the next claims leave out the jobs. The next heartbeat writes them into the worker's row, where
// Stats and Explain find them. If the whole task rests, it is the first entry, and the only one to be logged.
func (k *Claimer) setAside(jobs []rejected.Job) {
	var say []rejected.Job
	k.d.Lock()
	for _, j := range jobs {
		if j, isNew := k.aside.Add(j, time.Now()); isNew {
			say = append(say, j)
			k.report.Now()
		}
		k.rejections++
	}
	k.d.Changed.Set()
	k.d.Unlock()
	for _, j := range say {
		if j.ID == 0 {
			k.Log.Error("rebase: the database rejects the claims of a task; trying again", "task", j.Task, "error", j.Error, "worker", k.Worker)
			return
		}
		k.Log.Error("rebase: the database rejects the claim of a job; the other jobs run, and it is tried again", "job_id", j.ID, "task", j.Task, "error", j.Error, "worker", k.Worker)
	}
}

// RejectedJSONLocked returns the jobs that are set aside, as JSON for the worker's row. It returns nil if there are none.
func (k *Claimer) RejectedJSONLocked() []byte {
	if k.aside.Len() == 0 {
		return nil
	}
	raw, _ := k.aside.MarshalJSON() // strings and integers
	return raw
}

// RejectedTaskLocked returns the entry of a task whose claims the database rejects. It returns nil if there is none.
func (k *Claimer) RejectedTaskLocked() *rejected.Job { return k.aside.Task() }

// RejectedLocked returns the first job that is set aside and not due for another try. It returns nil if there is none.
func (k *Claimer) RejectedLocked(now time.Time) *rejected.Job {
	if jobs := k.aside.Waiting(now); len(jobs) > 0 {
		return &jobs[0]
	}
	return nil
}

// retries reports whether a rejected job waits for its second try: the reason may have been another job that was running.
func (k *Claimer) retries(now time.Time) bool {
	return slices.ContainsFunc(k.aside.Waiting(now), func(j rejected.Job) bool { return j.Tries == 1 })
}

// allRest reports whether the database rejects the claims of all tasks.
func (k *Claimer) allRest(now time.Time) bool {
	return !slices.ContainsFunc(k.tasks, func(t *task) bool { return !k.aside.Resting(t.Name, now) })
}
