package claimer

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/rebasejobs/rebase/internal/payload"
	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/worker/claimer/planner"
	"github.com/rebasejobs/rebase/internal/worker/claimer/rejected"
)

// One claim statement changes many rows, so the database rejects all of it because of a single job: a constraint or a
// trigger of the application objects, or a unique index over running jobs. The claimer then claims each task alone, in
// small portions. If a portion is rejected, it lists the jobs that the portion would take, and claims them in parts
// until the rejected jobs are alone. It sets these aside (package rejected), and claims leave them out.
//
// If the database rejects maxRejected parts in a row and accepts none, the reason is not a single job. The whole task
// is then suspended.

const (
	maxRejected = 40
	// portion is the size of the claims of one task. The claim of a part locks all jobs of its portion, so a large
	// portion makes each part slow. A portion has more jobs than can be set aside, so that it also includes others.
	portion = rejected.Limit + 28
	// siftSlice is the time after which the other tasks may claim again.
	siftSlice = 50 * time.Millisecond
)

// rejectsJobs reports whether a claim failed with an error that a single job can cause. Timeouts, deadlocks, a
// server that is read-only and one without resources are not such errors.
func rejectsJobs(err error) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.IsRejected(err) && len(pgErr.Code) == 5 && !slices.Contains([]string{"25", "40", "53", "55", "57"}, pgErr.Code[:2])
}

// A sifter finds the jobs because of which the database has rejected one claim.
type sifter struct {
	k        *Claimer
	setAside int // the number of jobs that it has found
}

// claimAroundRejected repeats a claim that the database has rejected, without the jobs that are the reason. It returns
// the error if there are no such jobs.
func (k *Claimer) claimAroundRejected(c *planner.Claim, cause error) error {
	s := &sifter{k: k}
	before := s.claimedJobs()
	if room, task := c.IsolatedRoom(); room != nil {
		if _, err := s.claimOrSift(task, room); err != nil {
			return err
		}
	}
	if err := s.inPortions(c); err != nil {
		return err
	}
	if s.setAside == 0 && s.claimedJobs() == before {
		return cause
	}
	k.d.Wake()
	return nil
}

// inPortions repeats a claim in portions, with at least one for each task. It sifts a rejected portion immediately: the
// other tasks would take all free slots, and sifting needs one.
func (s *sifter) inPortions(c *planner.Claim) error {
	left := c.Room()
	for _, ask := range c.Asks() {
		for {
			room := s.roomOf(func(task string) bool { return task == ask.Task }, portion)
			if room == nil {
				break
			}
			before := s.claimedJobs()
			sifted, err := s.claimOrSift(ask.Task, room)
			if err != nil {
				return err
			}
			if sifted {
				left = 0
			}
			if s.claimedJobs() == before {
				break
			}
			left -= room.Jobs()
			ask.Jobs -= room.Jobs()
			if left <= 0 || ask.Jobs <= 0 {
				break
			}
		}
	}
	return nil
}

// claimOrSift claims jobs of one task, and sifts them if the database rejects the claim.
func (s *sifter) claimOrSift(task string, room *planner.Room) (sifted bool, err error) {
	err = s.k.claim(s.claimOf(room))
	if !rejectsJobs(err) {
		return false, err
	}
	found, err := s.sift(task, room)
	s.setAside += len(found)
	s.k.setAside(found)
	return true, err
}

// sift claims the jobs of one task in parts, and returns those that the database rejects. If the whole task must be
// suspended, its entry is the first.
func (s *sifter) sift(task string, room *planner.Room) (found []rejected.Job, err error) {
	parts, err := s.candidates(room)
	if err != nil {
		return nil, err
	}
	// A rejection is expensive, because pgx then prepares the statements again. So a part is halved without a claim if
	// it must contain the reason: it is the whole portion, or the other half was accepted. guilty is the number of
	// parts that are left when such a part is the first.
	guilty := 0
	if len(parts) == 1 {
		guilty = 1
	}
	claimedAny := false
	sliceBegan := time.Now()
	for len(parts) > 0 {
		if len(parts) == guilty && len(parts[0]) > 1 {
			parts.Rejected()
		}
		if time.Since(sliceBegan) > siftSlice {
			if s.stopping() {
				return found, nil
			}
			if err := s.claimOthers(task); err != nil {
				return found, err
			}
			sliceBegan = time.Now() // not before the claim, which can take longer than a slice
			continue
		}
		cause := s.claimPart(room, parts[0])
		if cause == nil {
			parts.Done()
			claimedAny = true
			delete(s.k.rejections, task)
			continue
		}
		if !rejectsJobs(cause) {
			return found, cause
		}
		text := payload.Storable(s.k.Connectivity.Schema.Advise(cause).Error(), 300)
		guilty = len(parts)
		job, alone := parts.Rejected()
		if alone {
			found = append(found, rejected.Job{ID: job.ID, Task: job.Task, Error: text})
			guilty = 0
		}
		if job.Tries > 0 {
			continue // this rejection was expected, and proves nothing about the task
		}
		s.k.rejections[task]++
		if s.k.rejections[task] >= maxRejected && !claimedAny {
			delete(s.k.rejections, task)
			return slices.Insert(found, 0, rejected.Job{Task: task, Error: text}), nil
		}
	}
	return found, nil
}

// candidates lists the jobs that a claim would take. Those that were rejected before come last, each in a part of its
// own.
func (s *sifter) candidates(room *planner.Room) (parts pg.Parts[rejected.Job], err error) {
	v := s.k.variant()
	v.List = true
	fetches, statements := s.k.fetchesOf(v, s.claimOf(room))
	if err := s.k.round(statements...); err != nil {
		return nil, fmt.Errorf("claim: %w", err)
	}
	s.k.d.Lock()
	defer s.k.d.Unlock()
	var fresh []rejected.Job
	for _, f := range fetches {
		for _, j := range f.listed {
			j.Tries = s.k.rejected.Tries(j.ID)
			if j.Tries > 0 {
				parts = append(parts, []rejected.Job{j})
			} else {
				fresh = append(fresh, j)
			}
		}
	}
	if len(fresh) > 0 {
		parts = slices.Insert(parts, 0, fresh)
	}
	return parts, nil
}

// claimPart claims some of the jobs that candidates has listed.
func (s *sifter) claimPart(room *planner.Room, jobs []rejected.Job) error {
	v := s.k.variant()
	v.Only = make([]int64, len(jobs))
	for i, j := range jobs {
		v.Only[i] = j.ID
	}
	return s.k.commit(s.k.fetchesOf(v, s.claimOf(room)))
}

// claimOthers claims for all tasks but one. If the database also rejects that claim, these tasks are sifted later.
func (s *sifter) claimOthers(except string) error {
	room := s.roomOf(func(task string) bool { return task != except }, planner.MaxRoom)
	if room == nil {
		return nil
	}
	if err := s.k.claim(s.claimOf(room)); !rejectsJobs(err) {
		return err
	}
	return nil
}

// The following methods take the dispatcher's lock for one call.

func (s *sifter) roomOf(match func(task string) bool, limit int) *planner.Room {
	s.k.d.Lock()
	defer s.k.d.Unlock()
	return s.k.planner.RoomOf(match, limit, time.Now())
}

func (s *sifter) claimOf(room *planner.Room) *planner.Claim {
	s.k.d.Lock()
	defer s.k.d.Unlock()
	return s.k.planner.ClaimOf(room)
}

func (s *sifter) claimedJobs() int64 {
	s.k.d.Lock()
	defer s.k.d.Unlock()
	return s.k.d.Counts.Claimed
}

func (s *sifter) stopping() bool {
	s.k.d.Lock()
	defer s.k.d.Unlock()
	return s.k.d.StoppingLocked()
}
