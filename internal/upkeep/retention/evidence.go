package retention

// Redrive judges a dead letter by other jobs, and these usually expire 27 days before it. So they stay with it:
//
//   - a later success with its key, without which Redrive would run an old payload;
//   - the ancestors of a child of Workflow.Start, whose steps show whether they have replaced its work.
//
// A sweep postpones the successes that have keys, and then reads the dead letters once for all of them; see package
// evidence. Of the successes with one key, only the newest stays.
// Concurrent sweeps agree, because each deletes a needed success only if it has read a newer one.

import (
	"maps"
	"slices"
	"time"

	"github.com/rebasejobs/rebase/internal/pg"
	"github.com/rebasejobs/rebase/internal/store/evidence"
)

// ancestorSQL returns the query for a dead letter that the job j has started, directly or through jobs that have ended
// without success. It also finds a child that has failed and is unfinished, because a redriven child can fail again. A
// dead letter that is older than the interval deadKeep does not count: its parent may keep it, and then neither would
// ever be deleted. The query relies on details_parent.
func ancestorSQL(deadKeep string) string {
	return `(
  with recursive descendants (id, ended, judged) as (
    select j.id, true, false
    union all
    select k.id, x.finished_at is not null,
      case when x.finished_at is null then x.last_error is not null else x.dead and x.finished_at >= now() - ` + deadKeep + ` end
    from descendants a
    cross join lateral (select p.id from rebase.details p where a.ended and p.parent = a.id and p.started is not null offset 0) k
    cross join lateral (select p.status, p.dead, p.finished_at, p.last_error from rebase.jobs p where p.id = k.id limit 1) x
    where k.id > a.id and x.status <> 'succeeded'
  )
  select a.id from descendants a where a.judged limit 1)`
}

// maxPostponed is the number of postponed successes at which a search begins. They need about 3 MB.
const maxPostponed = 100_000

// An oldJob is a job of a page.
type oldJob struct {
	id     int64
	digest int64 // see evidence.SuccessDigestSQL
}

// A keySearch finds the successes that dead letters need. The zero value has none.
type keySearch struct {
	postponed map[int64]int64 // by digest, the newest success
	after     time.Time       // the end of the last dead letter that was read; zero unless the search is under way
}

// sift returns the jobs that no dead letter needs for its key, and postpones the others. The result can contain jobs
// of earlier calls.
func (k *keySearch) sift(page []oldJob) (free []int64) {
	if k.postponed == nil {
		k.postponed = map[int64]int64{}
	}
	for _, j := range page {
		if j.digest == 0 {
			free = append(free, j.id)
			continue
		}
		other := k.postponed[j.digest]
		k.postponed[j.digest] = max(j.id, other)
		if other != 0 && other != j.id {
			free = append(free, min(j.id, other))
		}
	}
	return free
}

// empty reports whether no job is postponed.
func (k *keySearch) empty() bool { return len(k.postponed) == 0 }

// due reports whether advance must precede the next page. With flush, no job may stay postponed.
func (k *keySearch) due(flush bool) bool {
	underWay := !k.after.IsZero()
	return underWay || len(k.postponed) >= maxPostponed || flush && !k.empty()
}

// advance reads the next dead letters, and forgets the successes that they need. After the last dead letter, it returns
// the other successes.
func (k *keySearch) advance(read func(pg.Statement) error) (free []int64, err error) {
	next, err := evidence.ReadDead(read, k.after, func(id, digest int64) {
		if k.postponed[digest] > id {
			delete(k.postponed, digest)
		}
	})
	if err != nil {
		return nil, err
	}
	if !next.IsZero() && !k.empty() {
		k.after = next
		return nil, nil
	}
	free = slices.Sorted(maps.Values(k.postponed))
	*k = keySearch{}
	return free, nil
}
